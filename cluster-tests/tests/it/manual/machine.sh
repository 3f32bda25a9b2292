# Stand-ins for the machines that the manual assumes, so that its commands run without root or systemd.
#
# A machine is the directory $MACHINES/<name> with the loopback address $NETWORK.<n>. The test has already
# replaced the manual's addresses. `on` redirects the system directories in a command, and `systemctl` starts
# whatever the installed unit file says.

trireme() {
  # On a real machine, `ready` finds the node at 127.0.0.1.
  if [ "$1" = ready ] && [ -n "${ADDRESS-}" ]; then
    echo "bindAddress = $ADDRESS" > "$ROOT/run/ready.conf"
    [[ " $* " = *" -c "* ]] || set -- "$@" -c "$ROOT/run/ready.conf"
  fi
  "$TRIREME" "$@"
}
curl() { command curl --fail --noproxy '*' "$@"; }
fail() { echo "$*" >&2; return 1; }

address_of() {
  case $1 in
    n[0-5]) echo "$NETWORK.$((${1#n} + 1))";;
    spare) echo "$NETWORK.7";;
    ns[12]) echo "$NETWORK.1${1#ns}";;
    app1) echo "$NETWORK.21";;
    *) fail "unknown machine $1";;
  esac
}

# on MACHINE COMMANDS
on() (
  export NODE=$1 ROOT=$MACHINES/$1 ADDRESS
  ADDRESS=$(address_of "$1")
  mkdir -p "$ROOT"/{etc/systemd/system,var/lib,run}
  cd "$ROOT"
  local commands=${2//\/etc\//$ROOT/etc/}
  commands=${commands//\/var\/lib\//$ROOT/var/lib/}
  eval "${commands//127.0.0.1/$ADDRESS}"
)

ssh() { on "$1" "$(printf '%q ' "${@:2}")"; }

useradd() { echo "${!#}" >> "$ROOT/etc/passwd"; }
require_account() { grep -qx "$1" "$ROOT/etc/passwd" || fail "no account $1 on $NODE"; }

install() {
  local args=()
  while (($#)); do
    case $1 in
      -o | -g) require_account "$2"; shift;;
      *) args+=("$1");;
    esac
    shift
  done
  command install "${args[@]}"
}

chown() { require_account "${2%:}"; }

# The time that backup.md restores to.
AT=$(cat "$MACHINES/at" 2> /dev/null || true)

journalctl() { tail -n "${!#}" "$ROOT/run/$2.log"; }

systemctl() {
  local unit=${!#}
  case $1 in
    daemon-reload) cp "$ROOT"/etc/systemd/system/*.service "$ROOT/run/";;
    enable) [ "$2" != --now ] || start_unit "$unit";;
    start) start_unit "$unit";;
    stop) stop_unit "$unit";;
    restart) stop_unit "$unit"; start_unit "$unit";;
    *) fail "unsupported: systemctl $1";;
  esac
}

unit_setting() { sed -n "s/^$2=//p" "$ROOT/run/$1.service"; }

# The process holds the lock for as long as it runs.
is_running() { ! flock --nonblock "$ROOT/run/$1.lock" true; }

start_unit() {
  [ -f "$ROOT/run/$1.service" ] || fail "unit $1 is not installed on $NODE"
  if is_running "$1"; then return; fi
  require_account "$(unit_setting "$1" User)"
  local line command store
  line=$(unit_setting "$1" ExecStart)
  read -ra command <<< "${line//\/etc\//$ROOT/etc/}"
  [ "${command[0]}" = /usr/local/bin/trireme ] || fail "$1 runs ${command[0]}"
  # All machines share one network stack and one file system.
  command+=(--set "bindAddress=$ADDRESS")
  store=$(sed -n 's/^storePathRootDir = //p' "${command[3]}")
  if [ -n "$store" ]; then
    [ -d "$ROOT${store%/*}" ] || fail "the account cannot create $store on $NODE"
    command+=(--set "storePathRootDir=$ROOT$store")
    # No client needs the half minute for which a node that has led would drain.
    command+=(--set drainSecondsMax=1)
    # If the host's disk is nearly full, nodes would otherwise delete messages, and backups would refuse to share it.
    command+=(--set cleanFileForciblyEnable=false)
  fi
  (
    flock 9
    env -u NAMESRV_ADDR HOME="$ROOT/var/lib/trireme" "$TRIREME" "${command[@]:1}" &
    echo $! > "$ROOT/run/$1.pid"
  ) 9> "$ROOT/run/$1.lock" < /dev/null >> "$ROOT/run/$1.log" 2>&1
}

stop_unit() {
  if ! is_running "$1"; then return; fi
  kill "$(cat "$ROOT/run/$1.pid")"
  flock --wait "$(unit_setting "$1" TimeoutStopSec)" "$ROOT/run/$1.lock" true || fail "$1 did not stop on $NODE"
}

kill_all() {
  local lock
  for lock in "$MACHINES"/*/run/*.lock; do
    flock --nonblock "$lock" true || { kill -9 "$(cat "${lock%lock}pid")"; flock --wait 10 "$lock" true; }
  done
}

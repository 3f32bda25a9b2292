//! Shell scripts in private mount, network and PID namespaces, which need root.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::TRIREME;

/// Shell functions for the scripts. The bind mount makes the binary reachable for user 3000.
const PRELUDE: &str = r#"
set -eu
ip link set lo up
touch trireme && mount --bind "$1" trireme && mkdir volume
mount_volume() { mount -t tmpfs -o "$1" tmpfs volume; }
as_user() { setpriv --reuid 3000 --regid 3000 --clear-groups ./trireme "$@"; }
node() { as_user broker --set brokerName=a --set storePathRootDir=volume/store "$@"; }
fails() { if "$@"; then exit 1; fi; }
"#;

/// Runs a script in private namespaces, whose processes end with it. Returns everything that it printed.
pub(crate) fn run_isolated(script: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let namespaces = ["--mount", "--net", "--pid", "--mount-proc", "--kill-child"];
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "120", "unshare"]).args(namespaces);
    command.args(["sh", "-c", &format!("exec 2>&1{PRELUDE}{script}"), "sh", TRIREME]);
    let output = command.current_dir(dir.path()).env_remove("NAMESRV_ADDR").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    text
}

pub(crate) fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is missing in\n{output}");
    }
}

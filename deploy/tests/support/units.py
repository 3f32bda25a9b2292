"""A stand-in for systemd that runs a unit's commands with its mounts and privileges."""

import configparser
import pathlib
import shlex

APPLIED = {"User", "ExecCondition", "ExecStart", "ProtectSystem", "ReadWritePaths", "NoNewPrivileges", "CapabilityBoundingSet"}
# Only systemd-analyze checks these.
NOT_APPLIED = {"Restart", "RestartSec", "TimeoutStopSec", "LimitNOFILE", "LockPersonality", "MemoryDenyWriteExecute", "PrivateDevices",
               "ProtectControlGroups", "ProtectKernelModules", "ProtectKernelTunables", "RestrictAddressFamilies", "RestrictNamespaces",
               "RestrictRealtime", "SystemCallArchitectures"}
READ_ONLY = {"full": ["/usr", "/etc"], "strict": ["/"]}


def read_service(path: pathlib.Path) -> configparser.SectionProxy:
    """The [Service] section of a unit file; raises ValueError if it has a setting that the stand-in does not know."""
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(path.read_text())
    if unknown := set(parser["Service"]) - {name.lower() for name in APPLIED | NOT_APPLIED}:
        raise ValueError(f"{path} has the unknown settings {unknown}")
    return parser["Service"]


def command_line(service: configparser.SectionProxy, setting: str, root: pathlib.Path) -> list[str]:
    """Runs the command in `setting` under `root`: as the unit's user, in /, with that user's home and nothing else inherited."""
    modes = dict.fromkeys(READ_ONLY[service["ProtectSystem"]], "ro")
    modes |= {path.removeprefix("-"): "rw" for path in service.get("ReadWritePaths", "").split()}
    paths = {shlex.quote(f"{root}{path}"): mode for path, mode in modes.items()}
    mounts = "".join(f"mount --rbind {path} {path}; mount -o remount,bind,{mode} {path}; " for path, mode in paths.items())
    capabilities = "".join(f",+{name.removeprefix('CAP_').lower()}" for name in service["CapabilityBoundingSet"].split())
    return ["unshare", "--mount", "sh", "-ec", f'{mounts}exec "$@"', "sh", "chroot", str(root),
            "setpriv", f"--reuid={service['User']}", f"--regid={service['User']}", "--init-groups", "--reset-env",
            f"--bounding-set=-all{capabilities}", *(["--no-new-privs"] if service.getboolean("NoNewPrivileges") else []),
            *shlex.split(service[setting])]

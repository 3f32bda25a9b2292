"""The program under test."""

import os
import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
BUILD_TIMEOUT_S = 3600


def find_trireme(profile: str = "release") -> pathlib.Path:
    """The binary that $TRIREME names, or else a build of this workspace. Benchmarks ask for the profile `dist`."""
    given = os.environ.get("TRIREME")
    if given:
        return pathlib.Path(given).resolve()
    command = ["cargo", "build", "--profile", profile, "-p", "trireme"]
    if subprocess.call(command, cwd=ROOT, timeout=BUILD_TIMEOUT_S):
        raise SystemExit(f"{' '.join(command)} failed; set TRIREME to an existing binary")
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / profile / "trireme"


def prebuilt_example(name: str) -> pathlib.Path | None:
    """The example that Cargo has built next to $TRIREME, if any."""
    if not os.environ.get("TRIREME"):
        return None
    example = find_trireme().parent / "examples" / name
    return example if example.is_file() else None

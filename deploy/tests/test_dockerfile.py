"""The whole Dockerfile, including its compile stage.

The Rust base image is replaced by this machine's /usr. By default, `cargo` is replaced too, by a script that supplies the
binary under test. With TRIREME_COMPILE=1 the real toolchain compiles the sources, which takes as long as a `dist` build.
"""

import os
import pathlib
import shutil
import unittest

import pytest
from support.containers import Container
from support.image import Store
from support.network import Network
from support.tools import ROOT, VERSION, run, scratch, trireme

BASE_IMAGE = "localhost/toolchain"
PREBUILT_CARGO = """#!/bin/sh
[ "$*" = "build --profile dist --locked --package trireme" ] && [ -f Cargo.lock ] && [ -d trireme/conf/ ] && [ ! -e target ] &&
  install -D /opt/trireme target/dist/trireme
"""


def clean_checkout():
    """The files that a clone has, plus build output that .dockerignore must exclude."""
    checkout = scratch("checkout")
    for name in filter(None, run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", cwd=ROOT).split("\0")):
        if os.path.lexists(ROOT / name):
            (checkout / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, checkout / name, follow_symlinks=False)
    (checkout / "target").mkdir()
    (checkout / "target/stale").touch()
    return checkout


def add_base_image(store):
    """Creates the stand-in for the Rust image; returns the volumes that it needs."""
    container = store.buildah("from", "scratch").strip()
    root = pathlib.Path(store.buildah("mount", container).strip())
    for link in ("bin", "lib", "lib64", "sbin"):
        (root / link).symlink_to(f"usr/{link}")
    for directory in ("opt", "tmp"):
        (root / directory).mkdir()
    volumes = ["/usr:/usr:ro", "/etc/alternatives:/etc/alternatives:ro", "/etc/ssl/certs:/etc/ssl/certs:ro"]
    if os.environ.get("TRIREME_COMPILE"):
        cargo_home = os.environ.get("CARGO_HOME", pathlib.Path.home() / ".cargo")
        volumes += [f"{run('rustc', '--print', 'sysroot').strip()}:/toolchain:ro", f"{cargo_home}:/cargo"]
    else:
        shutil.copy(trireme(), root / "opt/trireme")
        (root / "opt/cargo").write_text(PREBUILT_CARGO)
        (root / "opt/cargo").chmod(0o755)
    store.buildah("config", "--env", "PATH=/opt:/toolchain/bin:/usr/bin", "--env", "CARGO_HOME=/cargo", "--env", "CARGO_NET_OFFLINE=true",
                  container)
    store.buildah("commit", "--quiet", "--rm", container, BASE_IMAGE)
    return volumes


class Dockerfile(unittest.TestCase):
    @pytest.mark.timeout(4000)
    def test_a_clean_checkout_builds_an_image_that_runs(self):
        store = Store()
        options = [f"--volume={volume}" for volume in add_base_image(store)] + [f"--build-arg=RUST_IMAGE={BASE_IMAGE}"]
        store.buildah("build", "--isolation", "chroot", "--pull-never", *options, "--tag", "built", clean_checkout(), timeout_s=3600)

        image = store.unpack("localhost/built")
        network = Network()
        self.addCleanup(network.close)
        container = Container(image, network.add_host(), [*image.entrypoint, "version"])
        self.assertEqual(container.wait(30), 0, container.logs())
        self.assertEqual(container.logs().split()[:2], ["trireme", VERSION])
        self.assertEqual((image.root / "var/lib/trireme").stat().st_uid, 3000)
        self.assertFalse((image.root / "src").exists())
        size = sum(path.lstat().st_size for path in image.root.rglob("*") if not path.is_dir())
        print(f"{size / 1e6:.1f} MB", end=" ")

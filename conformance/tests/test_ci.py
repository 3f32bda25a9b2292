"""`.ci/run`: selecting stages and reporting their results, in a scratch repository with stand-in stages."""

import os
import select
import shutil
import subprocess

import pytest
from suite.binary import ROOT

STAGES = """\
unit   always
web    rotation  web \\
                 pages
chart  rotation  chart
api    paths     api
"""


class Repository:
    def __init__(self, path):
        self.path = path
        self.git("init")
        self.write(".ci/stages", STAGES)
        self.write(".ci/passed", "")
        shutil.copy(ROOT / ".ci/run", path / ".ci/run")
        self.set_stage("echo '1 passed, 0 failed'")

    def git(self, *args):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *args], cwd=self.path, check=True, capture_output=True, timeout=60)

    def write(self, name, text):
        (self.path / name).parent.mkdir(exist_ok=True)
        (self.path / name).write_text(text)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message=change")

    def set_stage(self, script):
        self.write(".ci/stage", f"#!/bin/sh\n{script}\n")
        (self.path / ".ci/stage").chmod(0o755)
        self.commit()

    def run(self, *args):
        return subprocess.run([self.path / ".ci/run", *args], capture_output=True, text=True, check=False, timeout=60)

    def plan(self, *args):
        rows = (line.split(maxsplit=1) for line in self.run("--plan", *args).stdout.splitlines())
        return {stage: reason for stage, reason in rows if reason != "-"}


@pytest.fixture
def repository(tmp_path_factory, monkeypatch):
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setenv("TMPDIR", str(tmp_path_factory.mktemp("logs")))
    return Repository(tmp_path_factory.mktemp("repository"))


@pytest.mark.parametrize("args", [[], ["--since", "0" * 40]])
def test_every_stage_runs_if_the_base_is_unknown(repository, args):
    assert set(repository.plan(*args)) == {"unit", "web", "chart", "api"}


def test_a_change_selects_its_stage_until_a_pass_is_recorded(repository):
    assert repository.run("--all", "--record").returncode == 0
    repository.write("pages/new", "")
    assert repository.run("--record", "web").returncode == 2
    for _ in range(3):
        plan = repository.plan()
        assert plan.pop("web").startswith("pages/new changed")
        assert plan == {"unit": "always", "chart": "rotation"}
        repository.commit()
    repository.run("--record", "web")
    assert sorted(repository.plan().values()) == ["always", "rotation"]


def test_a_late_run_skips_only_the_rotation(repository, monkeypatch):
    monkeypatch.setenv("SECONDS", "3601")  # Bash counts from this value
    repository.write("pages/new", "")
    lines = repository.run("--since", "HEAD").stdout.splitlines()
    assert [line.split()[0] for line in lines if "SKIPPED" in line] == ["chart"]
    assert lines[-1] == "2 passed, 0 failed, 1 skipped"


def test_a_late_run_puts_off_a_changed_stage_that_the_next_run_selects_again(repository, monkeypatch):
    repository.run("--all", "--record")
    repository.write("pages/new", "")
    monkeypatch.setenv("SECONDS", "3601")
    assert any(line.startswith("web") and "SKIPPED" in line for line in repository.run().stdout.splitlines())
    assert "web" in repository.plan()


def test_unchanged_stages_take_turns(repository):
    first = set(repository.plan("--since", "HEAD"))
    repository.commit()
    assert first ^ set(repository.plan("--since", "HEAD")) == {"web", "chart"}


@pytest.mark.parametrize(("script", "status", "closing_line"), [
    ("echo 'test result: ok. 2 passed; 0 failed; 0 ignored'; echo '1 passed, 0 failed, 1 retried'", 0, "6 passed, 0 failed, 2 retried"),
    ("echo '1 passed, 0 failed'; exit 1", 1, "2 passed, 2 failed"),
    ("echo '1 passed, 3 failed'", 1, "2 passed, 6 failed"),
    ("kill -KILL $$", 1, "0 passed, 2 failed"),
])
def test_results_add_up_and_only_passes_are_recorded(repository, script, status, closing_line):
    repository.set_stage(script)
    result = repository.run("--record", "unit", "web")
    assert (result.returncode, result.stdout.splitlines()[-1]) == (status, closing_line)
    assert ("web" in (repository.path / ".ci/passed").read_text()) == (status == 0)


@pytest.mark.parametrize("status", [0, 1])
def test_a_background_stage_overlaps_later_ones_and_counts(repository, status):
    repository.write(".ci/stages", "lint& always\nunit always\n")
    repository.set_stage(f'if [ "$1" = unit ]; then echo met > pipe; else echo "$(cat pipe) at $(nice)"; exit {status}; fi')
    os.mkfifo(repository.path / "pipe")
    result = repository.run()
    assert "met at 19" in result.stdout
    assert (result.returncode, result.stdout.splitlines()[-1]) == (status, f"0 passed, {status} failed")


def test_a_failure_removes_an_earlier_pass(repository):
    repository.run("--all", "--record")
    repository.set_stage("exit 1")
    repository.run("--record", "api")
    assert "api" in repository.plan()


def test_an_empty_table_is_rejected(repository):
    repository.write(".ci/stages", "")
    assert repository.run("--all").returncode == 2


def test_an_interrupt_kills_a_process_that_ignores_sigterm(repository):
    repository.set_stage("(trap '' TERM; exec tail -f /dev/null > pipe) & wait")
    os.mkfifo(repository.path / "pipe")
    with subprocess.Popen([repository.path / ".ci/run", "unit"]) as run, (repository.path / "pipe").open() as pipe:
        run.terminate()
        assert run.wait(timeout=60) == 130
        assert select.select([pipe], [], [], 60)[0], "the process still holds the pipe"


def test_an_unknown_stage_is_rejected(repository):
    assert repository.run("wbe").returncode == 2


def test_every_covered_path_exists():
    rows = (ROOT / ".ci/stages").read_text().replace("\\\n", "").splitlines()
    paths = {path for row in rows if not row.startswith("#") for path in row.split()[2:]}
    assert paths
    assert [path for path in paths if not any(ROOT.glob(path))] == []


def test_the_cache_never_supplies_the_build_of_another_checkout(tmp_path, monkeypatch):
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    checkouts = {}
    for count in (1, 2):
        (tmp_path / str(count)).mkdir()
        checkout = checkouts[count] = Repository(tmp_path / str(count))
        shutil.copy(ROOT / ".ci/cache", checkout.path / ".ci/cache")
        checkout.write("Cargo.toml", '[package]\nname = "app"\nedition = "2024"\n[workspace]\n[profile.ci]\ninherits = "dev"\n')
        checkout.write("src/main.rs", f'fn main() {{ println!("{count} passed, 0 failed") }}')
        subprocess.run(["cargo", "generate-lockfile"], cwd=checkout.path, check=True, timeout=60)
        checkout.set_stage("cargo run --profile ci")
    for count, checkout in checkouts.items():
        assert checkout.run("unit").stdout.splitlines()[-1] == f"{count} passed, 0 failed"
        assert not (checkout.path / "target").exists()

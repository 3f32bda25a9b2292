"""The `run` commands count each case once, never pass without a test, and leave no process behind."""

import contextlib
import os
import re
import signal
import subprocess
import sys

import pytest
from runner.wrapper import flags, select, workers
from suite.binary import ROOT
from suite.waiting import wait_for

TIMEOUT_S = 60
WRAPPER = "import sys; from runner.wrapper import run_pytest; sys.exit(run_pytest('sample', sys.argv[1:], prepare=list))"
SAMPLE = """
import os, pathlib, subprocess, time
import pytest

@pytest.fixture
def bad_setup(): raise OSError
@pytest.fixture
def bad_teardown():
    yield
    raise OSError

@pytest.mark.client(name="java-5.5.0")
def test_passes(): pass
def test_retried(record_property): record_property("retried", "late")
def test_skipped(): pytest.skip()
def test_setup(bad_setup): pass
def test_teardown(bad_teardown): pass
def test_twice(bad_teardown): assert False
def test_steps(subtests):
    for number in range(3):
        with subtests.test(str(number)): assert number == 0
@pytest.mark.counts_subtests
def test_cases(subtests): test_steps(subtests)

@pytest.fixture(scope="module")
def client(): pass
@pytest.mark.parametrize("client,case", [(a, b) for a in ("go", "java") for b in ("plain", "kill")], indirect=["client"], scope="module")
def test_order(client, case): pass

@pytest.mark.parametrize("end", ["fail", "crash", "hang"])
def test_leak(end):
    pathlib.Path("pid").write_text(str(subprocess.Popen(["sleep", "300"], start_new_session=True).pid))
    {"fail": pytest.fail, "crash": lambda: os._exit(0), "hang": lambda: time.sleep(300)}[end]()
"""


@pytest.fixture
def start(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)

    def start_wrapper(*arguments):
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT / "conformance"), "TMPDIR": str(tmp_path)}
        process = subprocess.Popen([sys.executable, "-c", WRAPPER, "test_sample.py", f"--rootdir={tmp_path}", *arguments],
                                   cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True)
        cleanup.callback(process.terminate)
        return process

    with contextlib.ExitStack() as cleanup:
        yield start_wrapper


def ending(process):
    last_line = process.communicate(timeout=TIMEOUT_S)[0].splitlines()[-1]
    return process.returncode, last_line


@pytest.mark.parametrize(("arguments", "expected"), [
    (select(client=["java-5.5.0", "go"], case=None), (0, "1 passed, 0 failed")),
    (select(client=["java"]), (1, "0 passed, 1 failed")),
    (["-k", "skipped"], (1, "0 passed, 1 failed, 1 skipped")),
    (["-k", "not leak and not order"], (1, "3 passed, 6 failed, 1 skipped, 1 retried")),
    (["-k", "not leak and not order", *workers(2)], (1, "3 passed, 6 failed, 1 skipped, 1 retried")),
])
def test_the_closing_line_and_the_exit_status(start, arguments, expected):
    assert ending(start(*arguments)) == expected


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
@pytest.mark.parametrize(("end", "number"), [("fail", None), ("crash", None), ("hang", signal.SIGINT), ("hang", signal.SIGTERM)])
def test_no_process_outlives_the_run(start, tmp_path, end, number):
    process = start("-k", f"leak and {end}")
    pid = wait_for("the test's child", lambda: int((tmp_path / "pid").read_text()), TIMEOUT_S)
    if number:
        process.send_signal(number)
    assert ending(process) == (128 + number if number else 1, "0 passed, 1 failed")
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_zero_is_a_value_and_false_is_not():
    assert flags(port_offset=0, keep=False, json=None, short=True, set=["a", "b"]) == ["--port-offset=0", "--short", "--set=a", "--set=b"]


def test_the_cases_of_a_client_stay_together(start):
    output = start("-k", "order").communicate(timeout=TIMEOUT_S)[0]
    assert re.findall(r"test_order\[(.*?)\]", output) == ["go-plain", "go-kill", "java-plain", "java-kill"]


@pytest.mark.parametrize("command", ["run go --case tags --case kil", "run go --repeat 0", "quickstart/run Java Pyhton"])
def test_a_mistyped_selection_is_rejected(command):
    result = subprocess.run([sys.executable, *command.split()], cwd=ROOT / "conformance", check=False, timeout=TIMEOUT_S)
    assert result.returncode == 2

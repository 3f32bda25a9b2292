"""The options and fixtures of RocketMQ's own tests and tools. `run --help` describes the options."""

import pathlib

import pytest


def pytest_addoption(parser):
    parser.addoption("--module", type=pathlib.Path, default=None)
    parser.addoption("--only", action="append", default=[])
    parser.addoption("--junit-jobs", type=int, default=6)


@pytest.fixture
def module(pytestconfig):
    assert pytestconfig.option.module, "this test needs a compiled Maven module; name it with --module"
    return pytestconfig.option.module.resolve()


@pytest.fixture
def cluster(new_cluster, kind):
    with new_cluster(kind) as cluster:
        yield cluster

"""A pytest plugin with the fixture from which every suite gets its servers."""

import contextlib
import pathlib
import shutil
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from servers.cluster import Cluster
from suite.binary import find_trireme

# Leaves room for a second group, and for `trireme up` to move if a port is taken.
PORTS_PER_WORKER = 200


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--trireme", type=pathlib.Path, help="the binary to test; the default is $TRIREME, or else a release build")
    parser.addoption("--port-offset", type=int, default=1000, help="what `trireme up` adds to its ports (1000)")
    parser.addoption("--fresh", action="store_true", help="start groups on empty stores instead of aged ones")
    parser.addoption("--keep", action="store_true", help="keep the logs and stores of tests that pass")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Iterator[None]:
    """Keeps the order of definition. pytest would regroup tests by parameter, which interleaves the clients and their groups."""
    positions = {id(item): position for position, item in enumerate(items)}
    yield
    items.sort(key=lambda item: positions[id(item)])


@pytest.fixture(scope="session")
def trireme(pytestconfig: pytest.Config) -> pathlib.Path:
    """The binary under test."""
    return (pytestconfig.option.trireme or find_trireme()).resolve()


@pytest.fixture(scope="session")
def new_cluster(request: pytest.FixtureRequest, trireme: pathlib.Path, tmp_path_factory: pytest.TempPathFactory,
                worker_id: str) -> Callable[[str], contextlib.AbstractContextManager[Cluster]]:
    """`with new_cluster(name) as cluster` gives a test, or a fixture of any scope, an empty `Cluster` on this worker's ports.

    Leaving the block kills its processes. Stores are large, so its directory is deleted at once unless a test failed meanwhile.
    """
    options, session = request.config.option, request.session
    worker = 0 if worker_id == "master" else int(worker_id.removeprefix("gw"))

    @contextlib.contextmanager
    def open_cluster(name: str) -> Iterator[Cluster]:
        directory, failed_before = tmp_path_factory.mktemp(f"{name}-"), session.testsfailed
        with Cluster(trireme, directory, options.port_offset + worker * PORTS_PER_WORKER, is_aged=not options.fresh) as cluster:
            yield cluster
        if not options.keep and session.testsfailed == failed_before:
            shutil.rmtree(directory, ignore_errors=True)

    return open_cluster


def selected_parameters(request: pytest.FixtureRequest) -> list[dict[str, Any]]:
    """The parameters of the selected tests in the requesting module, for a fixture that serves all of them at once."""
    return [item.callspec.params for item in request.session.items if item.path == request.path and hasattr(item, "callspec")]

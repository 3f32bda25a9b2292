"""The S3 server, and a cluster that can use it."""

import os

import pytest

from .gateway import Gateway
from .seaweed import Seaweed
from .steps import write_profile


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    with Seaweed(tmp_path_factory.mktemp("seaweed")) as server:
        server.start()
        yield server


@pytest.fixture
def gateway(seaweed):
    with Gateway(seaweed.port) as gateway:
        yield gateway


@pytest.fixture
def cluster(new_cluster, monkeypatch, gateway):
    """Its nodes see none of the machine's own AWS settings."""
    with new_cluster("bucket") as cluster:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
            monkeypatch.setenv(name, str(write_profile(cluster, gateway.url)))
        yield cluster

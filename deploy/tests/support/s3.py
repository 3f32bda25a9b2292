"""An S3 server for the containers."""

import contextlib
import os
from collections.abc import Iterator

from bucket.gateway import Gateway
from bucket.seaweed import SECRET, Seaweed

from .network import GATEWAY
from .tools import scratch


@contextlib.contextmanager
def s3_server() -> Iterator[dict[str, str]]:
    """Yields the variables with which a host of the current network can use it."""
    # The server names its Unix sockets after its ports, so those must differ even between network namespaces.
    port = 23410 + 10 * int(os.environ.get("PYTEST_XDIST_WORKER", "0").removeprefix("gw"))
    with Seaweed(scratch("seaweed"), port) as server, Gateway(server.port, host=GATEWAY) as gateway:
        server.start()
        yield {"AWS_ACCESS_KEY_ID": "writer", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_ENDPOINT_URL": gateway.url}

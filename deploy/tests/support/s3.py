"""An S3 server for the containers."""

import contextlib
from collections.abc import Iterator

from bucket.gateway import Gateway
from bucket.seaweed import SECRET, Seaweed

from .network import GATEWAY
from .tools import scratch


@contextlib.contextmanager
def s3_server() -> Iterator[dict[str, str]]:
    """Yields the variables with which a host of the current network can use it."""
    with Seaweed(scratch("seaweed")) as server, Gateway(server.port, host=GATEWAY) as gateway:
        server.start()
        yield {"AWS_ACCESS_KEY_ID": "writer", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_ENDPOINT_URL": gateway.url}

"""The baseline for gRPC: a server that only answers the calls."""

from .binaries import GO_LOAD, Builds
from .generator import generate
from .model import Load, Sample
from .processes import HOST, Servers, free_ports, is_listening


def measure_grpc_floor(servers: Servers, builds: Builds, load: Load, seconds: float) -> Sample:
    """Each load gets a new server, whose queue is empty."""
    port = free_ports(1).start
    with Servers(servers.directory) as own:
        pid = own.start("floor", builds.current, "bench", "grpc-floor", f"{HOST}:{port}")
        own.wait_for("the baseline", lambda: is_listening(port))
        return generate([GO_LOAD, "--protocol=grpc", f"--addr={HOST}:{port}"], load, seconds, [pid])

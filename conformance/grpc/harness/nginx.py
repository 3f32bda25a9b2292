"""nginx as a gRPC gateway. It takes the nodes in turn, with a new connection for each call."""

import socket
import subprocess
from collections.abc import Sequence

from servers.process import TIMEOUT_S, Processes
from suite.waiting import wait_for


def start_nginx(processes: Processes, upstreams: Sequence[str], has_tls: bool) -> str:
    """Returns the address on which it listens."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        host, port = probe.getsockname()
    servers = " ".join(f"server {address};" for address in upstreams)
    paths = " ".join(f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    conf = processes.write("nginx.conf", f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {paths}
            upstream nodes {{ {servers} }}
            server {{
                listen {host}:{port} {"ssl" if has_tls else ""} http2;
                ssl_certificate cert.pem; ssl_certificate_key key.pem;
                location / {{ grpc_pass grpc://nodes; }}
            }}
        }}""")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=gateway", "-keyout", "key.pem",
                    "-out", "cert.pem"], cwd=processes.directory, capture_output=True, timeout=TIMEOUT_S, check=True)
    processes.spawn("nginx", ["nginx", "-p", processes.directory, "-e", "stderr", "-c", conf])
    wait_for("nginx", lambda: socket.create_connection((host, port)), TIMEOUT_S).close()
    return f"{host}:{port}"

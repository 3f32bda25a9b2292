"""The real control plane, on the loopback interface of the tests' private network namespace."""

import http.client
import json
import secrets
import ssl
import subprocess
from typing import Any

from suite.waiting import wait_for
from support.tools import run, scratch

# An API object, as JSON.
Object = dict[str, Any]

PORT = 6443
START_TIMEOUT_S = 120
MACHINES = ["machine-0", "machine-1", "machine-2"]
CONTROLLERS = ["deployment", "disruption", "endpointslice", "garbagecollector", "persistentvolume-binder", "pvc-protection", "replicaset",
               "serviceaccount", "statefulset"]


class ApiError(OSError):
    """The API server rejected a request."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status


class ControlPlane:
    """etcd, the API server, the controller manager and the scheduler, with three machines that nothing runs on."""

    def __init__(self) -> None:
        self.directory = scratch("kubernetes")
        self.token = secrets.token_hex(16)
        self.kubeconfig = self.directory / "kubeconfig"
        self.processes: list[subprocess.Popen[bytes]] = []
        try:
            self.start()
        except BaseException:
            self.close()
            raise

    def start(self) -> None:
        """Starts the processes, and waits until the API server is ready."""
        key, certificate, tokens = (self.directory / name for name in ("key.pem", "certificate.pem", "tokens.csv"))
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate, "-subj", "/CN=kubernetes",
            "-addext", "subjectAltName=IP:127.0.0.1")
        self.tls = ssl.create_default_context(cafile=certificate)
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }))
        self.spawn("etcd", f"--data-dir={self.directory}/etcd", "--unsafe-no-fsync", "--listen-client-urls=http://127.0.0.1:2379",
                   "--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380")
        self.spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--secure-port={PORT}",
                   "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", f"--tls-cert-file={certificate}",
                   f"--tls-private-key-file={key}", f"--token-auth-file={tokens}", "--service-account-issuer=test",
                   f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
                   "--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=TaintNodesByCondition")
        wait_for("the API server", lambda: self.request("GET", "/readyz") == "ok", START_TIMEOUT_S)
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.spawn("kube-controller-manager", *common, f"--controllers={','.join(CONTROLLERS)}",
                   f"--flex-volume-plugin-dir={self.directory}/plugins", "--pvclaimbinder-sync-period=1s")
        # A pod that misses the event of its claim being bound would otherwise wait for five minutes.
        self.spawn("kube-scheduler", *common, "--pod-max-in-unschedulable-pods-duration=1s")
        for name in MACHINES:
            room = {"cpu": "64", "memory": "64Gi", "pods": "110"}
            self.request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
                                                   "status": {"capacity": room, "allocatable": room}})

    def spawn(self, *command: str) -> None:
        """Starts a process, with its log in the directory."""
        with (self.directory / f"{command[0]}.log").open("wb") as log:
            self.processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def close(self) -> None:
        """Stops the processes."""
        for process in self.processes:
            process.kill()
            process.wait()

    def request(self, method: str, path: str, body: Object | None = None) -> Any:
        """Calls the API server; raises ApiError. A PATCH is a JSON merge patch."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self.tls, timeout=60)
        try:
            connection.request(method, path, None if body is None else json.dumps(body),
                               {"Authorization": f"Bearer {self.token}", "Content-Type": content_type})
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status >= 300:
            raise ApiError(response.status, text)
        return json.loads(text) if text.startswith("{") else text

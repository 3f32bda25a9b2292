"""A namespace that enforces the `restricted` Pod Security Standard, and the tools that act on it."""

import json
import pathlib

from suite.waiting import wait_for
from support.tools import ROOT, run, scratch

from .control_plane import START_TIMEOUT_S, ControlPlane, Object

CHART = ROOT / "deploy/helm/trireme"
API_GROUPS = {"deployments": "apis/apps/v1", "statefulsets": "apis/apps/v1", "endpointslices": "apis/discovery.k8s.io/v1",
              "poddisruptionbudgets": "apis/policy/v1", "networkpolicies": "apis/networking.k8s.io/v1"}


def values_file(values: Object) -> pathlib.Path:
    """Writes chart values to a new file."""
    path = scratch("values") / "values.yaml"
    path.write_text(json.dumps(values, ensure_ascii=False))
    return path


class Namespace:
    """A new namespace. `kind` is a resource name such as `pods`."""

    def __init__(self, control_plane: ControlPlane, name: str) -> None:
        self.control_plane = control_plane
        self.name = name
        control_plane.request("POST", "/api/v1/namespaces",
                              {"metadata": {"name": name, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        wait_for("the default service account", lambda: self.get("serviceaccounts", "default"), START_TIMEOUT_S)

    def path(self, kind: str, name: str = "") -> str:
        """The API path of a collection or an object."""
        return f"/{API_GROUPS.get(kind, 'api/v1')}/namespaces/{self.name}/{kind}/{name}".rstrip("/")

    def get(self, kind: str, name: str) -> Object:
        """One object; raises ApiError."""
        return self.control_plane.request("GET", self.path(kind, name))

    def all(self, kind: str) -> dict[str, Object]:
        """All objects of a kind, by name."""
        return {item["metadata"]["name"]: item for item in self.control_plane.request("GET", self.path(kind))["items"]}

    def kubectl(self, *args: object, stdin: str = "") -> str:
        """Runs kubectl; raises RuntimeError."""
        cache = self.control_plane.directory / "cache"
        return run("kubectl", "--kubeconfig", self.control_plane.kubeconfig, "--cache-dir", cache, "--namespace", self.name, *args,
                   stdin=stdin)

    def helm(self, *args: object) -> str:
        """Runs helm; raises RuntimeError."""
        home = str(self.control_plane.directory / "helm")
        return run("helm", "--kubeconfig", self.control_plane.kubeconfig, "--namespace", self.name, *args,
                   env=dict.fromkeys(("HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"), home))

    def deploy(self, values: Object, release: str = "trireme", chart: pathlib.Path = CHART) -> str:
        """Installs or upgrades a release, without waiting for its pods."""
        return self.helm("upgrade", "--install", release, chart, "--values", values_file(values))

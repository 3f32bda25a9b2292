"""Stand-ins for a storage provisioner and for the kubelet's volume plugins."""

import base64
import os
import pathlib

from support.tools import scratch

from .control_plane import Object
from .namespace import Namespace


def provision(namespace: Namespace) -> None:
    """Creates a volume for each claim that has none. Like a new file system, it belongs to root and has a lost+found."""
    request = namespace.control_plane.request
    unbound = [claim for claim in namespace.all("persistentvolumeclaims").values() if not claim["spec"].get("volumeName")]
    existing = {volume["metadata"]["name"] for volume in request("GET", "/api/v1/persistentvolumes")["items"]} if unbound else set()
    for claim in unbound:
        metadata, spec = claim["metadata"], claim["spec"]
        if metadata["uid"] not in existing:
            directory = scratch(metadata["name"])
            (directory / "lost+found").mkdir(0o700)
            request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": metadata["uid"]}, "spec": {
                "accessModes": spec["accessModes"],
                "capacity": spec["resources"]["requests"],
                "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                "hostPath": {"path": str(directory)},
                "storageClassName": spec.get("storageClassName", ""),
            }})


def set_up(namespace: Namespace, volume: Object, fs_group: int | None) -> pathlib.Path:
    """Returns the directory of one of a pod's volumes."""
    if source := volume.get("persistentVolumeClaim"):
        name = namespace.get("persistentvolumeclaims", source["claimName"])["spec"]["volumeName"]
        directory = pathlib.Path(namespace.control_plane.request("GET", f"/api/v1/persistentvolumes/{name}")["spec"]["hostPath"]["path"])
    elif source := volume.get("configMap"):
        data = namespace.get("configmaps", source["name"])["data"]
        return project({key: text.encode() for key, text in data.items()}, source, fs_group)
    elif source := volume.get("secret"):
        data = namespace.get("secrets", source["secretName"])["data"]
        return project({key: base64.b64decode(text) for key, text in data.items()}, source, fs_group)
    elif "emptyDir" in volume:
        directory = scratch("empty")
        directory.chmod(0o777)
    else:
        raise ValueError(f"unsupported volume {volume}")
    if fs_group is not None:
        os.chown(directory, 0, fs_group)
        directory.chmod(directory.stat().st_mode | 0o2070)
    return directory


def project(data: dict[str, bytes], source: Object, fs_group: int | None) -> pathlib.Path:
    """Writes the keys of a ConfigMap or a Secret as files."""
    directory = scratch("files")
    for item in source.get("items") or [{"key": key, "path": key} for key in data]:
        path = directory / item["path"]
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(data[item["key"]])
        path.chmod(source["defaultMode"])
        os.chown(path, 0, fs_group or 0)
    return directory

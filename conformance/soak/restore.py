"""Restores the continuous backups next to the running groups, as in docs/backup.md, and compares what both sides serve."""

import hashlib
import json
import subprocess
from collections.abc import Mapping

from servers.cluster import AdminError, Cluster
from servers.process import TIMEOUT_S
from suite.waiting import wait_for

from .deployment import Deployment, stop
from .group import Group
from .machines import HUB
from .streams import STREAMS, Stream
from .upgrade import ARCHIVE_URL

BACKUP_TIMEOUT_S = 600

# The first word of a key is the kind of item, such as "message" or "user".
Contents = dict[tuple[object, ...], object]


def backup(deployment: Deployment, group: Group, verb: str, *words: object) -> str:
    """Runs a verb of `trireme backup` on a group's backup."""
    command = [deployment.binary, "backup", verb, *deployment.backups[group.name], *words]
    done = subprocess.run(list(map(str, command)), env=deployment.environment, capture_output=True, text=True,
                          timeout=BACKUP_TIMEOUT_S, check=False)
    if done.returncode:
        raise AdminError(f"trireme backup {verb} of {group.name}: {done.stdout}{done.stderr}")
    return done.stdout


def finish_backup(deployment: Deployment, group: Group) -> None:
    """Stops a backup once it has everything that is committed, and verifies it."""
    committed = group.leader().status()["commitIndex"]
    wait_for(f"the backup of {group.name} to catch up",
             lambda: json.loads(backup(deployment, group, "list", "--json"))["chains"][-1]["lastIndex"] >= committed, TIMEOUT_S, every_s=1)
    stop(deployment.processes[f"backup-{group.name}"])
    backup(deployment, group, "verify")


def restore(deployment: Deployment) -> tuple[Cluster, dict[str, str]]:
    """Starts a standalone node for each group, at a name server of their own. Returns its operator, and their addresses by group."""
    offset, addresses = deployment.cluster.port_offset, {}
    deployment.start_namesrv("restored-namesrv", 19876 + offset)
    operator = deployment.operator_at(f"{HUB}:{19876 + offset}")
    for index, group in enumerate(deployment.groups):
        name, port = f"restored-{group.name}", 20911 + 10 * index + offset
        properties = {**deployment.broker_properties(group), "namesrvAddr": operator.namesrv, "brokerIP1": HUB, "listenPort": port,
                      "grpcServerPort": 0, "storePathRootDir": deployment.directory / name}
        finish_backup(deployment, group)
        # One archive goes to the node's disk, and the other straight to the bucket.
        backup(deployment, group, "restore", "-c", deployment.cluster.write_properties(name, properties),
               *(["--archive-url", ARCHIVE_URL] if index else []))
        deployment.serve(name, "broker", properties)
        addresses[group.name] = f"{HUB}:{port}"
    deployment.wait_until_registered(operator.namesrv)
    operator.admin("health", "--wait", str(TIMEOUT_S))
    return operator, addresses


def read_contents(operator: Cluster, addresses: Mapping[str, str]) -> Contents:
    """The topics, consumer groups, offsets, users, rules and messages, including retries and dead letters."""
    contents: Contents = {}
    for broker, address in addresses.items():
        operator.admin("exportMetadata", "-b", address, "-s", "-f", str(operator.directory / "export"))
        metadata = json.loads((operator.directory / "export/metadata.json").read_text())
        for kind, table in (("topic", "topicConfigTable"), ("group", "subscriptionGroupTable")):
            contents.update({(kind, broker, name): row for name, row in metadata[table].items()})
        for row in json.loads(operator.admin("listUser", "-b", address, "--json")):
            contents["user", broker, row["username"]] = row
        for row in json.loads(operator.admin("listAcl", "-b", address, "--json")):
            contents["rule", broker, row["subject"], row["resource"]] = row
        for row in operator.query("brokerConsumeStats", "-b", address)["queues"]:
            contents["offset", broker, row["group"], row["topic"], row["queueId"]] = (row["consumerOffset"], row["brokerOffset"])
    for topic in sorted({str(key[2]) for key in contents if key[0] == "topic" and "soak-" in str(key[2])}):
        for line in operator.admin("tail", "-t", topic, "--from-beginning", "-e", "--json").splitlines():
            message = json.loads(line)
            message["body"] = hashlib.sha256((message.pop("bodyBase64", None) or message["body"]).encode()).hexdigest()
            contents["message", message["brokerName"], topic, message["queueId"], message["queueOffset"]] = message
    for stream in STREAMS:
        if stream.is_lite:
            contents.update(read_lite_offsets(operator, stream))
    return contents


def read_lite_offsets(operator: Cluster, stream: Stream) -> Contents:
    """Each group's offset and lag in the lite topics that have messages. Unless given a name, a broker lists only those with lag."""
    contents: Contents = {}
    lines = operator.admin("tail", "-t", stream.topic, "--from-beginning", "-e", "--json").splitlines()
    for name in sorted({json.loads(line)["properties"]["__LITE_TOPIC"] for line in lines}):
        for group in map(stream.group, stream.readers):
            for row in operator.query("getLiteGroupInfo", "-p", stream.topic, "-g", group, "-l", name)["liteTopics"]:
                contents["lite offset", group, name] = (row["consumerOffset"], row["lag"])
    return contents


def differences(live: Contents, restored: Contents) -> list[str]:
    """One line for each item that is missing, added or altered."""
    return [f"{key}: {live.get(key)} was restored as {restored.get(key)}" for key in live | restored if live.get(key) != restored.get(key)]

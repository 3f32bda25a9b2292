"""The Dashboard, the exporter and mqadmin: how each starts, and the figures that it must show."""

import json
import pathlib
import re
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

from mqadmin.tool import Tool
from runner.installs import MAVEN, locked
from servers.cluster import Cluster
from suite.waiting import wait_for

from .jvm import class_path_of, java
from .workload import IDLE_PRODUCER, ONLINE_GROUP, STOPPED_GROUP, TOPIC, Workload

# Between the ports of `trireme up`.
HTTP_PORT = 9890
START_WITHIN_S = 300
ANSWER_WITHIN_S = 30
EXPORTER_TASKS = ("TopicOffset", "Producer", "ConsumerOffset", "BrokerStatsTopic", "BrokerStats", "BrokerRuntimeStats")


class Figure(NamedTuple):
    """Something that a tool shows, and its correct value."""

    name: str
    read: Callable[[], object]
    expected: object


class Nodes(NamedTuple):
    """The client addresses of the running nodes."""

    leader: str
    running: list[str]


def start_spring(cluster: Cluster, module: pathlib.Path, main: str, properties: dict[str, object]) -> str:
    """Starts a Spring Boot application on loopback; returns its URL once it has started."""
    port = HTTP_PORT + cluster.group.port_offset
    properties = {"server.address": "127.0.0.1", "server.port": port, **properties}
    cluster.spawn("viewer", [*java(cluster, class_path_of(module)), main, *(f"--{key}={value}" for key, value in properties.items())])
    log = cluster.directory / "viewer.log"
    # After a failure, client threads keep the JVM alive.
    outcome = wait_for(f"{main} to start", lambda: re.search(r"Started \w+ in|Application run failed", log.read_text(errors="replace")),
                       START_WITHIN_S)
    if "failed" in outcome.group():
        raise RuntimeError(f"{main} failed to start; see {log}")
    return f"http://127.0.0.1:{port}"


def fetch(url: str) -> str:
    """The body of a GET response."""
    with urllib.request.urlopen(url, timeout=ANSWER_WITHIN_S) as response:
        return str(response.read().decode())


class Dashboard:
    """The HTTP calls behind the Dashboard's pages."""

    def __init__(self, cluster: Cluster, module: pathlib.Path) -> None:
        self.url = start_spring(cluster, module, "org.apache.rocketmq.dashboard.App", {
            "rocketmq.config.namesrvAddrs": cluster.group.namesrv(), "rocketmq.config.dataPath": cluster.directory / "dashboard",
            "rocketmq.config.proxyAddr": "", "rocketmq.config.proxyAddrs": "",
            # Spring's telemetry fails to start with the OpenTelemetry version that RocketMQ's libraries bring.
            "spring.autoconfigure.exclude": ",".join(f"org.springframework.boot.actuate.autoconfigure.{name}AutoConfiguration"
                                                     for name in ("logging.OpenTelemetryLogging", "opentelemetry.OpenTelemetry"))})
        wait_for("the Dashboard", lambda: self.get("cluster/list"), START_WITHIN_S)

    def get(self, call: str, suffix: str = "query", **parameters: object) -> Any:
        """The data of one call; raises ValueError if the Dashboard reports an error."""
        response = json.loads(fetch(f"{self.url}/{call}.{suffix}?{urllib.parse.urlencode(parameters)}"))
        if response["status"] != 0:
            raise ValueError(response["errMsg"])
        return response["data"]

    def figures(self, load: Workload, nodes: Nodes) -> Iterator[Figure]:
        """The cluster, topic, consumer, producer and message pages."""
        def addresses() -> dict[str, str]:
            (group,) = self.get("cluster/list")["clusterInfo"]["brokerAddrTable"].values()
            return dict(group["brokerAddrs"])

        def summary(group: str) -> tuple[int, int]:
            shown = self.get("consumer/group", consumerGroup=group)
            return shown["count"], shown["diffTotal"]

        def group_page(call: str, group: str) -> Any:
            # These pages ask the leader that the group list has cached, so refresh the list as a user would after a failover.
            (row,) = (row for row in self.get("consumer/group.refresh", "all") if row["group"] == group)
            return self.get(f"consumer/{call}", consumerGroup=group, address=",".join(row["address"]))

        def message(number: int) -> Any:
            return self.get("message/viewMessage", topic=TOPIC, msgId=load.message_ids[number])

        def key_by_id(number: int) -> object:
            return message(number)["messageView"]["properties"]["KEYS"]

        def ids_by_key(number: int) -> list[str]:
            return [found["msgId"] for found in self.get("message/queryMessageByTopicAndKey", topic=TOPIC, key=f"key-{number}")]

        def track(number: int) -> dict[str, str]:
            return {row["consumerGroup"]: row["trackType"] for row in message(number)["messageTrackList"]}

        def owned_queues() -> int:
            queues = self.get("topic/queryConsumerByTopic", topic=TOPIC)[ONLINE_GROUP]["queueStatInfoList"]
            return sum(bool(queue["clientInfo"]) for queue in queues)

        last = load.sent - 1
        yield Figure("nodes", lambda: sorted(addresses().values()), nodes.running)
        yield Figure("leader", lambda: addresses()["0"], nodes.leader)
        yield Figure("messages in the topic", lambda: sum(
            queue["maxOffset"] for queue in self.get("topic/stats", topic=TOPIC)["offsetTable"].values()), load.sent)
        yield Figure("queues in the topic's configuration", lambda: [
            config["writeQueueNums"] for config in self.get("topic/examineTopicConfig", topic=TOPIC)], [4])
        yield Figure("consumers and lag of the online group", lambda: summary(ONLINE_GROUP), (1, 0))
        yield Figure("consumers and lag of the stopped group", lambda: summary(STOPPED_GROUP), (0, load.lag))
        yield Figure("lag on the group's page", lambda: [
            row["diffTotal"] for row in group_page("queryTopicByConsumer", STOPPED_GROUP) if row["topic"] == TOPIC], [load.lag])
        yield Figure("lag on the topic's page", lambda: self.get(
            "topic/queryConsumerByTopic", topic=TOPIC)[STOPPED_GROUP]["diffTotal"], load.lag)
        yield Figure("queues with a consumer", owned_queues, 4)
        yield Figure("consumer connections", lambda: len(group_page("consumerConnection", ONLINE_GROUP)["connectionSet"]), 1)
        yield Figure("producer connections", lambda: len(
            self.get("producer/producerConnection", producerGroup=IDLE_PRODUCER, topic=IDLE_PRODUCER)["connectionSet"]), 1)
        yield Figure("messages by time", lambda: len(
            self.get("message/queryMessageByTopic", topic=TOPIC, begin=0, end=int(time.time() * 1000))), load.sent)
        for number in (0, last):
            yield Figure(f"message {number} by id", partial(key_by_id, number), f"key-{number}")
            yield Figure(f"message {number} by key", partial(ids_by_key, number), [load.message_ids[number]])
        yield Figure("who consumed the last message", lambda: track(last), {ONLINE_GROUP: "CONSUMED", STOPPED_GROUP: "NOT_ONLINE"})


class Exporter:
    """The Prometheus exporter, collecting every five seconds."""

    def __init__(self, cluster: Cluster, module: pathlib.Path) -> None:
        self.url = start_spring(cluster, module, "org.apache.rocketmq.exporter.RocketMQExporterApplication", {
            "rocketmq.config.namesrvAddr": cluster.group.namesrv(), "rocketmq.config.outOfTimeSeconds": 15,
            # This keeps its OTLP receiver from starting, which would listen on every interface.
            "spring.main.lazy-initialization": "true",
            **{f"task.collect{task}.cron": "0/5 * * * * ?" for task in EXPORTER_TASKS}})
        wait_for("the exporter", lambda: "rocketmq_" in fetch(f"{self.url}/metrics"), START_WITHIN_S)

    def values(self, metric: str, **labels: str) -> list[float]:
        """The values of the series that have these labels."""
        series = re.findall(rf"^rocketmq_{metric}\{{(.*)\}} (\S+)$", fetch(f"{self.url}/metrics"), re.MULTILINE)
        return [float(value) for shown, value in series if all(f'{key}="{label}"' in shown for key, label in labels.items())]

    def figures(self, load: Workload, nodes: Nodes) -> Iterator[Figure]:
        """Offsets, lag, connections, rates and the nodes' own figures."""
        def is_positive(metric: str, **labels: str) -> Callable[[], object]:
            return lambda: [value > 0 for value in self.values(metric, **labels)]

        yield Figure("producer_tps is positive", is_positive("producer_tps", topic=TOPIC), [True])
        yield Figure("consumer_tps is positive", is_positive("consumer_tps", topic=TOPIC, group=ONLINE_GROUP), [True])
        yield Figure("broker_tps of the leader is positive", is_positive("broker_tps", brokerIP=nodes.leader), [True])
        yield Figure("producer_offset", lambda: self.values("producer_offset", topic=TOPIC), [load.sent])
        yield Figure("producer_count", lambda: self.values("producer_count", group=IDLE_PRODUCER), [1])
        for group, consumers, lag in ((ONLINE_GROUP, 1, 0), (STOPPED_GROUP, 0, load.lag)):
            read = partial(self.values, topic=TOPIC, group=group)
            yield Figure(f"consumer_offset of {group}", partial(read, "consumer_offset"), [load.sent - lag])
            yield Figure(f"group_diff of {group}", partial(read, "group_diff"), [lag])
            yield Figure(f"group_count of {group}", partial(self.values, "group_count", group=group), [consumers])
        yield Figure("the stopped group's latency is positive",
                     is_positive("group_get_latency_by_storetime", topic=TOPIC, group=STOPPED_GROUP), [True])
        yield Figure("failures that the consumer reports",
                     partial(self.values, "client_consume_fail_msg_count", topic=TOPIC, group=ONLINE_GROUP), [0])
        yield Figure("commitlog_diff of each follower", lambda: self.values("broker_commitlog_diff"), [0] * (len(nodes.running) - 1))
        yield Figure("the leader's commitlog is not empty", is_positive("brokeruntime_commitlog_maxoffset", brokerIP=nodes.leader), [True])


class Mqadmin:
    """The verbs of RocketMQ's mqadmin that combine topic routes with the cluster view."""

    def __init__(self, cluster: Cluster) -> None:
        self.tool = Tool("5.3.3", cluster.directory / "mqadmin")
        self.tool.namesrv = cluster.group.namesrv()
        with locked(MAVEN):
            self.tool.prepare()
        cluster.callback(self.tool.end)

    def find(self, pattern: str, command: str) -> list[str]:
        """The matches in a verb's output; raises ValueError if the verb fails."""
        output = self.tool.run(*command.split())
        if output.complaint():
            raise ValueError(output.complaint())
        return re.findall(pattern, output.text, re.MULTILINE)

    def figures(self, load: Workload, nodes: Nodes) -> Iterator[Figure]:
        """Nodes, offsets, lag, connections and message queries."""
        address, last = r"127\.0\.0\.1:\d+", load.sent - 1

        def by_offset_id() -> set[str]:
            # An offset id consists of the address of the node that stored the message, and its commitlog offset.
            offset, port = self.find(r"(?:CommitLog Offset: +|Store Host: +127.0.0.1:)(\d+)", by_unique_key(last))
            return set(self.find(r"key-\d+", f"queryMsgById -t {TOPIC} -i 7F000001{int(port):08X}{int(offset):016X}"))

        def by_unique_key(number: int) -> str:
            return f"queryMsgByUniqueKey -t {TOPIC} -i {load.message_ids[number]}"

        yield Figure("clusterList: nodes", lambda: sorted(self.find(address, "clusterList")), nodes.running)
        yield Figure("clusterList: leader", lambda: self.find(rf" 0 +({address})", "clusterList"), [nodes.leader])
        yield Figure("topicStatus", lambda: sum(map(int, self.find(r"^RaftNode00 +\d+ +\d+ +(\d+)", f"topicStatus -t {TOPIC}"))), load.sent)
        for group, lag in ((ONLINE_GROUP, 0), (STOPPED_GROUP, load.lag)):
            yield Figure(f"consumerProgress of {group}", partial(self.find, r"Diff Total: (\d+)", f"consumerProgress -g {group}"),
                         [str(lag)])
        yield Figure("statsAll", lambda: self.find(rf"^{TOPIC} +{STOPPED_GROUP} +(\d+)", f"statsAll -t {TOPIC}"), [str(load.lag)])
        yield Figure("consumerConnection", lambda: len(self.find(address, f"consumerConnection -g {ONLINE_GROUP}")), 1)
        yield Figure("producerConnection", lambda: len(self.find(address, f"producerConnection -g {IDLE_PRODUCER} -t {IDLE_PRODUCER}")), 1)
        for number in (0, last):
            yield Figure(f"queryMsgByUniqueKey of message {number}", partial(self.find, r"^Keys: +(\S+)", by_unique_key(number)),
                         [f"[key-{number}]"])
            yield Figure(f"queryMsgByKey of message {number}", partial(self.find, r"^\w{32,}", f"queryMsgByKey -t {TOPIC} -k key-{number}"),
                         [load.message_ids[number]])
        yield Figure(f"queryMsgById of message {last}", by_offset_id, {f"key-{last}"})
        yield Figure("who consumed the last message", lambda: self.find(
            rf"consumerGroup={ONLINE_GROUP}, trackType=(\w+)", by_unique_key(last)), ["CONSUMED"])

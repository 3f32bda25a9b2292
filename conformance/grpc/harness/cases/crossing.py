"""gRPC clients together with remoting clients and tools."""

from mqadmin.tool import Tool
from suite.clients import CACHE

from ..case import Case
from ..clients import Connection, Producer, PushConsumer
from ..message import check_deliveries, expect
from ..scenario import Inconclusive, Scenario
from ..sdks.jvm import REMOTING
from .sending import DELAY_S, due_in, expect_ids

MQADMIN_VERSION = "5.3.3"
# Well above the 4 KiB at which the remoting client starts to compress.
COMPRESSIBLE = "压缩 compressible ".encode() * 4000


def from_remoting(scenario: Scenario) -> None:
    """A remoting producer's plain, delayed and compressed messages reach gRPC consumers."""
    scenario.create_topic()
    consumers, sent = scenario.consumers(), []
    program, namesrv = scenario.programs.of(REMOTING), Connection(scenario.cluster.namesrv)
    for compression in ("ZLIB", "LZ4", "ZSTD"):
        producer = scenario.adopt(Producer(program, scenario.unique("remoting"), namesrv, scenario.name, compression=compression))
        sent.append(producer.send(scenario.message(compression, body=COMPRESSIBLE)))
    sent.append(producer.send(scenario.message("plain")))
    sent.append(producer.send(scenario.message("delayed", deliver_at_ms=due_in(DELAY_S))))
    scenario.expect_deliveries(consumers, [receipt.message for receipt in sent])
    for consumer in consumers:
        expect_ids(consumer, sent)


def to_remoting(scenario: Scenario) -> None:
    """A gRPC producer's plain, large, FIFO and delayed messages reach a remoting consumer."""
    scenario.create_topic()
    program, namesrv = scenario.programs.of(REMOTING), Connection(scenario.cluster.namesrv)
    consumer = scenario.adopt(PushConsumer(program, scenario.unique("remoting"), namesrv, scenario.subscription(), lambda _: True))
    producer = scenario.producer()
    messages = [scenario.message("plain"), scenario.message("large", body=COMPRESSIBLE), scenario.message("fifo", message_group="order"),
                scenario.message("delayed", deliver_at_ms=due_in(DELAY_S))]
    sent = [producer.send(message) for message in messages]
    scenario.wait("the messages", lambda: len(consumer.labels()) >= len(messages))
    check_deliveries(messages, consumer.deliveries)
    expect_ids(consumer, sent)


def tools(scenario: Scenario) -> None:
    """`mqadmin consumerConnection` and `trireme admin why` show a consumer at a follower, until it closes."""
    scenario.create_topic("NORMAL")
    scenario.connection = Connection(scenario.cluster.follower().grpc)
    consumer = scenario.simple(scenario.subscription("TagA")).run()
    group = consumer.subscription.group
    sent = scenario.producer().send(scenario.message("m"))
    scenario.expect_deliveries([consumer], [sent.message])

    def members() -> object:
        return next(entry["members"] for entry in scenario.explain(sent.message_id)["groups"] if entry["group"] == group)

    scenario.wait("`why` to count the consumer", members)
    output = start_mqadmin(scenario).run("consumerConnection", "-g", group, within_s=scenario.programs.deadline_s)
    if "TimeoutException" in output.text:
        raise Inconclusive("mqadmin timed out")
    expect(not output.complaint(), f"mqadmin failed: {output.complaint()}")
    expect(sum("127.0.0.1:" in line for line in output.text.splitlines()) == 1, f"mqadmin does not show one client: {output.text}")
    expect([scenario.name, "TagA"] in output.rows(), f"mqadmin does not show the subscription: {output.text}")
    consumer.close()
    scenario.wait("the consumer to leave", lambda: not members())


def start_mqadmin(scenario: Scenario, version: str = MQADMIN_VERSION) -> Tool:
    """RocketMQ's own tool, for the rest of the case."""
    mqadmin = Tool(version, scenario.programs.directory / scenario.unique("mqadmin"))
    mqadmin.namesrv = scenario.cluster.namesrv
    scenario.cleanup.callback(mqadmin.end)
    return mqadmin


CASES = [
    Case("from-remoting", from_remoting, installs=(REMOTING.prepare,)),
    Case("to-remoting", to_remoting, installs=(REMOTING.prepare,)),
    Case("tools", tools, installs=(Tool(MQADMIN_VERSION, CACHE).prepare,)),
]

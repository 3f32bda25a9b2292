"""The load: two processes per client library. Both consume, as members of the same groups, and the first also produces."""

import json
import pathlib

from suite import remoting
from suite.clients import Client, send_given_up_by_cpp
from suite.program import Program
from suite.waiting import wait_for

from .history import History

SET_MESSAGE_REQUEST_MODE = 401
START_TIMEOUT_S = 120
MEMBERS = 2
INTERVAL_MS = 100


def workloads_of(client: Client, groups: int) -> list[str]:
    """The workloads that the library has an API for."""
    if client.language == "node":
        # Its sharding key selects a queue id, but not a broker group.
        return ["plain", "keyed"] if groups == 1 else ["plain"]
    if client.language == "python":
        return ["plain", "orderly"]
    if client.language == "go" or client.version.startswith("4."):
        return ["plain", "orderly", "transaction"]
    return ["plain", "orderly", "transaction", "pop"]


class Load:
    """The processes of one library, and the history of each of its workloads."""

    def __init__(self, client: Client, groups: int) -> None:
        self.client = client
        self.prefix = client.name.replace(".", "_")
        self.groups = groups
        self.histories = {workload: History(workload, groups) for workload in workloads_of(client, groups)}
        self.programs: list[Program] = []
        self.events_read = [0] * MEMBERS

    def create_topics(self, namesrv: str) -> None:
        """Creates a topic for each workload. Its consumer group has the same name."""
        for workload in self.histories:
            topic = f"{self.prefix}-{workload}"
            self.create_topic(namesrv, topic)
            if workload == "pop":
                mode = {"topic": topic, "consumerGroup": topic, "mode": "POP", "popShareQueueNum": 0}
                for address in remoting.masters(namesrv):
                    remoting.call(address, SET_MESSAGE_REQUEST_MODE, body=json.dumps(mode).encode())

    def create_topic(self, namesrv: str, topic: str) -> None:
        """Creates a topic on every group, and waits for its route."""
        remoting.create_topic(namesrv, topic)
        wait_for(f"the route of {topic}", lambda: len(remoting.route(namesrv, topic)["queueDatas"]) >= self.groups, START_TIMEOUT_S)

    def start(self, namesrv: str, directory: pathlib.Path, retries: bool) -> None:
        """Starts the processes and waits for them. Without `retries`, Java and Go report every failed attempt."""
        for member in range(MEMBERS):
            options = {"namesrv": namesrv, "topic": self.prefix, "group": self.prefix, "workloads": ",".join(self.histories),
                       "interval-ms": 0 if member else INTERVAL_MS}
            if not retries and self.client.language in ("java", "go"):
                options["retries"] = 0
            home = directory / f"{self.client.name}-{member}"
            environment = self.client.environment(home)
            command = self.client.command("drill", options, home)
            self.programs.append(Program("drill", home.name, command, environment, home, home / "output.log"))
        for program in self.programs:
            if not program.wait_ready(START_TIMEOUT_S):
                raise RuntimeError(f"{program.label} failed to start; see {program.log}")

    def update(self) -> None:
        """Moves new output into the histories; raises RuntimeError if a process has exited."""
        for member, program in enumerate(self.programs):
            if program.ended:
                raise RuntimeError(f"{program.label} exited with status {program.process.returncode}; see {program.log}")
            events = program.events[self.events_read[member]:]
            self.events_read[member] += len(events)
            for event in events:
                # Lines without a message number concern the start of the process.
                if event.number >= 0:
                    self.histories[event.words[0]].record(event.at, event.kind, event.number, member, event.words[1:])

    def is_library_bug(self, failures: list[str]) -> bool:
        """Whether the C++ core failed these sends on its own connection lock, with no connection lost and nothing sent."""
        if self.client.language != "python" or not failures or not all("No route info" in failure for failure in failures):
            return False
        logs = [path for path in self.programs[0].log.parent.rglob("*") if path.is_file()]
        return bool(send_given_up_by_cpp("".join(path.read_text(errors="replace") for path in logs)))

    def kill(self) -> None:
        """Ends the processes."""
        for program in self.programs:
            program.kill()

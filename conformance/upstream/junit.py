"""RocketMQ's JUnit suites, unmodified, against Trireme.

A launcher takes the path of its result file, the excluded tests (comma-separated), and the tests to run: `Class` or
`Class#method`. It writes one line per test, with outcome, name and detail separated by tabs, and a last line `end`.
"""

import dataclasses
import os
import pathlib
import subprocess
import time

from servers.cluster import Cluster
from servers.process import TIMEOUT_S, Process
from suite.clients import tool
from suite.waiting import WaitedTooLong

from .exclusions import REASONS
from .jvm import class_path_of, java
from .routes import route_addresses

HERE = pathlib.Path(__file__).resolve().parent
# The other packages of the `test` module test RocketMQ's own replication, containers, gRPC proxy and static topics.
TEST_PACKAGES = ("client", "delay", "offset", "recall", "retry", "smoke")
RUN_WITHIN_S = 3600


@dataclasses.dataclass(frozen=True)
class Result:
    """The outcome of one test: passed, failed, disabled (by its authors) or excluded (by us)."""

    outcome: str
    name: str
    detail: str


class Suite:
    """One compiled upstream module: `e2e`, `grpc` or `test`. The first two use the same launcher."""

    def __init__(self, kind: str, module: pathlib.Path, cluster: Cluster) -> None:
        self.kind = "e2e" if kind == "grpc" else kind
        self.module = module
        self.cluster = cluster
        self.launches = 0
        launcher = cluster.directory / "launcher"
        # The SDK's shaded stubs must take precedence over those of `rocketmq-proto`.
        sdk = module.glob("target/dependency/rocketmq-client-java-[0-9]*.jar")
        self.class_path = ":".join(map(str, [launcher, *sdk, class_path_of(module)]))
        subprocess.run([tool("javac"), "-proc:none", "-cp", self.class_path, "-d", launcher, *(HERE / self.kind).glob("*.java")],
                       check=True, timeout=TIMEOUT_S)

    def classes(self) -> list[str]:
        """The names of the test classes."""
        root = self.module / "target" / "test-classes"
        patterns = ["**/*Test.class"] if self.kind == "e2e" else [f"**/test/{package}/**/*IT.class" for package in TEST_PACKAGES]
        return sorted(".".join(path.relative_to(root).with_suffix("").parts) for pattern in patterns for path in root.glob(pattern))

    def run(self, tests: list[str], jobs: int) -> list[Result]:
        """Runs `jobs` tests at a time: threads for `e2e`, and processes for `test`, whose classes share static state."""
        shares = [tests] if self.kind == "e2e" else [tests[job::jobs] for job in range(min(jobs, len(tests)))]
        launched = [self.launch(share, jobs) for share in shares]
        deadline = time.monotonic() + RUN_WITHIN_S
        results = []
        for process, path in launched:
            try:
                process.wait(max(0, deadline - time.monotonic()))
            except WaitedTooLong:
                process.kill()
            lines = path.read_text(encoding="utf-8").splitlines()
            results += [Result(*line.split("\t")) for line in lines if not line.startswith("end\t")]
            if not lines or not lines[-1].startswith("end\t"):
                results.append(Result("failed", path.stem, "the JVM did not finish its tests"))
        return results

    def launch(self, tests: list[str], threads: int) -> tuple[Process, pathlib.Path]:
        """Starts one JVM; returns it and its result file."""
        self.launches += 1
        name, namesrv = f"junit-{self.launches}", self.cluster.group.namesrv()
        path = self.cluster.directory / f"{name}.results"
        path.touch()
        groups = ",".join(f"{group}={address}" for group, address in route_addresses(self.cluster).items())
        properties = {
            "e2e": {"namesrvAddr": namesrv, "endPoint": self.cluster.address, "junit.jupiter.execution.parallel.config.strategy": "fixed",
                    "junit.jupiter.execution.parallel.config.fixed.parallelism": str(threads)},
            "test": {"trireme.namesrvPort": namesrv.rpartition(":")[2], "trireme.cluster": self.cluster.name, "trireme.groups": groups},
        }[self.kind]
        command = [*java(self.cluster, self.class_path), *(f"-D{key}={value}" for key, value in properties.items()),
                   "Launcher", path, ",".join(REASONS), *tests]
        # With these variables set, the clients would use another cluster.
        env = {key: value for key, value in os.environ.items() if key not in ("ALL_IP", "NAMESRV_ADDR")}
        return self.cluster.spawn(name, command, cwd=self.module, env=env | {"cluster": self.cluster.name}), path

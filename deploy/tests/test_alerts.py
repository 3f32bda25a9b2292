"""The alerting rules and the dashboard: on their own with promtool, and in a Prometheus that scrapes a real group."""

import json
import os
import pathlib
import re
import signal
import subprocess
import unittest
import urllib.parse
import urllib.request

from suite.waiting import wait_for
from support.load import StockLoad
from support.tools import ROOT, run, scratch, trireme

RULES_FILE = ROOT / "conf" / "alerts.yaml"
RULES = RULES_FILE.read_text()
DASHBOARD = (ROOT / "conf" / "grafana.json").read_text()
SCENARIO_FILES = sorted((ROOT / "deploy" / "tests").glob("alerts*.test.yaml"))
# Name, severity and anchor.
ALERTS = re.findall(r"- alert: (\w+)\n.*?severity: (\w+).*?runbook_url: docs/troubleshooting\.md#(\S+)", RULES, re.DOTALL)

TIMEOUT_S = 60
PROMETHEUS = "127.0.0.1:9090"
NAMESRV = "127.0.0.1:9876"
NODES = {"n0": "127.0.0.1:30913", "n1": "127.0.0.1:30923", "n2": "127.0.0.1:30933"}
PROXY = "127.0.0.1:30903"
TARGETS = [*NODES.values(), "127.0.0.1:9879", PROXY]
# Two jobs scrape the same processes. The second adds labels as a Kubernetes setup does, including its own `cluster`.
JOBS = {"plain": {}, "shop/trireme": {"namespace": "shop", "cluster": "eu-west"}}
# The catch-all is pending until another alert explains it, and failed sends count for minutes.
LINGERING = {"NodeAlarm", "SendsFailing"}


def get(address, path):
    with urllib.request.urlopen(f"http://{address}{path}", timeout=10) as response:
        return response.read().decode()


def api(path, **parameters):
    return json.loads(get(PROMETHEUS, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]


def query(expression):
    return api("query", query=expression)["result"]


def active_alerts():
    """The pending and firing alerts, as (job, name, node). The node is None for an alert about a whole group."""
    labels = [alert["labels"] for alert in api("alerts")["alerts"]]
    return {(each.get("job"), each["alertname"].removeprefix("Trireme"), each.get("peer_id")) for each in labels}


def panel_queries(**variables):
    """Every query of the dashboard by panel title and letter, with the variables expanded as Grafana does."""
    variables = {"__rate_interval": "1m", "namespace": ".*", "job": ".*", "cluster": ".*", "group": ".*", "topic": ".*",
                 "consumer_group": ".*"} | variables
    return [
        (f"{panel['title']} {target['refId']}", re.sub(r"\$(\w+)", lambda match: variables[match[1]], target["expr"]))
        for panel in json.loads(DASHBOARD)["panels"] for target in panel.get("targets", [])
    ]


class Files(unittest.TestCase):
    def test_the_binary_prints_both_files(self):
        self.assertEqual(run(trireme(), "conf", "alerts"), RULES)
        self.assertEqual(run(trireme(), "conf", "grafana"), DASHBOARD)

    def test_promtool_accepts_the_rules(self):
        self.assertIn(f"SUCCESS: {len(ALERTS)} rules found", run("promtool", "check", "rules", "--lint-fatal", RULES_FILE))

    def test_every_alert_fires_and_stays_quiet_in_the_scenarios(self):
        run("promtool", "test", "rules", *SCENARIO_FILES)
        scenarios = "".join(path.read_text() for path in SCENARIO_FILES)
        names = {name for name, _, _ in ALERTS}
        firing = re.findall(r"""labels: '\{alertname="(\w+)""", scenarios) + re.findall(r"alertname: (\w+)\s+exp_alerts", scenarios)
        self.assertEqual(set(firing), names, "each needs a firing case")
        self.assertEqual(set(re.findall(r"alertname: (\w+)\}", scenarios)), names, "each needs a quiet case")

    def test_every_alert_links_to_an_entry_that_names_it(self):
        sections = (ROOT / "docs" / "troubleshooting.md").read_text().split("\n## ")[1:]
        entries = {re.sub(r"[^\w -]", "", text.split("\n")[0].lower()).replace(" ", "-"): text for text in sections}
        for name, _, anchor in ALERTS:
            self.assertIn(f"`{name}`", entries.get(anchor, ""), f"#{anchor}")
        self.assertEqual(RULES.count("docs/"), len(ALERTS), "replacing the base must change nothing but the links")

    def test_panels_have_units_and_do_not_overlap(self):
        panels = json.loads(DASHBOARD)["panels"]
        self.assertEqual(len({panel["id"] for panel in panels}), len(panels))
        boxes = [panel["gridPos"] for panel in panels]
        cells = [(box["x"] + x, box["y"] + y) for box in boxes for x in range(box["w"]) for y in range(box["h"])]
        self.assertEqual(len(set(cells)), len(cells))
        self.assertLess(max(cells)[0], 24)
        for panel in (panel for panel in panels if panel["type"] != "row"):
            self.assertEqual(panel["datasource"]["uid"], "${datasource}", panel["title"])
            self.assertIn("unit", panel["fieldConfig"]["defaults"], panel["title"])


class ScrapedGroup(unittest.TestCase):
    """`trireme up` on a small file system of its own, so that the state of the machine's disk raises no alert."""

    def setUp(self):
        self.directory = scratch("alerts")
        self.disk = self.directory / "disk"
        run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=256m", "tmpfs", self.disk)
        self.addCleanup(run, "umount", "--lazy", self.disk)
        self.write_certificate(days=90)
        jobs = [{"job_name": job, "static_configs": [{"targets": TARGETS, "labels": labels}]} for job, labels in JOBS.items()]
        config = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": [str(RULES_FILE)], "scrape_configs": jobs}
        (self.directory / "prometheus.yml").write_text(json.dumps(config))
        self.start("prometheus", "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                   f"--web.listen-address={PROMETHEUS}")
        # Long election timeouts keep a busy machine from changing the leader.
        properties = ["mappedFileSizeCommitLog=8388608", "raftElectionTimeoutMsMin=1000", "raftElectionTimeoutMsMax=1500",
                      f"tls.server.certPath={self.directory}/node.pem", f"tls.server.keyPath={self.directory}/node.key"]
        up = self.start("up", trireme(), "up", "--no-restart", "--dir", self.disk / "data", *(f"--set={each}" for each in properties))
        wait_for("the proxy to be ready", lambda: get(PROXY, "/readyz"), TIMEOUT_S)
        self.admin("health", "--wait", TIMEOUT_S)
        state = wait_for("up.json", lambda: json.loads((self.disk / "data" / "up.json").read_text()), TIMEOUT_S)
        self.group = state["group"]
        self.pids = {node["id"]: node["pid"] for node in state["nodes"]} | {"proxy": state["proxy"]["pid"]}
        children = pathlib.Path(f"/proc/{up.pid}/task/{up.pid}/children").read_text().split()
        (self.pids["namesrv"],) = {int(pid) for pid in children} - set(self.pids.values())

    def start(self, name, *command):
        with open(self.directory / f"{name}.log", "w") as log:
            process = subprocess.Popen([str(word) for word in command], cwd=self.directory, stdout=log, stderr=log)
        self.addCleanup(process.wait, TIMEOUT_S)
        self.addCleanup(process.terminate)
        return process

    def admin(self, *arguments):
        return run(trireme(), "admin", *arguments, "-n", NAMESRV)

    def write_certificate(self, days):
        key = self.directory / "node.key"
        if not key.exists():
            run("openssl", "genpkey", "-algorithm", "ed25519", "-out", key)
        run("openssl", "req", "-x509", "-key", key, "-subj", "/CN=node", "-days", days, "-out", self.directory / "node.pem")

    def kill(self, name):
        os.kill(self.pids[name], signal.SIGKILL)

    def wait_until_scraped(self):
        """Waits until every target has been scraped, and every rule evaluated after that."""
        wait_for("all targets", lambda: len(query("up == 1")) == len(JOBS) * len(TARGETS), TIMEOUT_S)
        evaluated = lambda: {group["lastEvaluation"] for group in api("rules")["groups"]}
        before = evaluated()
        wait_for("the rules to be evaluated", lambda: not evaluated() & before, TIMEOUT_S)

    def expect_alerts(self, *expected):
        """Waits until exactly these alerts are active in both jobs. After a fault, LINGERING ones may be active too."""
        wanted = {(job, name, node) for job in JOBS for name, node in expected}

        def compare():
            active = {alert for alert in active_alerts() if alert[1] not in LINGERING or not expected}
            if active != wanted:
                raise ValueError(f"missing {wanted - active}, unexpected {active - wanted}")
            return True

        wait_for(f"the alerts {expected}", compare, TIMEOUT_S)
        for group in api("rules")["groups"]:
            for rule in group["rules"]:
                self.assertEqual(rule["health"], "ok", rule)
                for alert in rule["alerts"]:
                    self.assertNotRegex(alert["annotations"]["summary"], r"<|  | \.", "a template failed, or a label is missing")

    def expect_failures_survived(self, count):
        expression = dict(panel_queries())["Failures survived A"]
        wait_for(f"the panel to show {count}", lambda: [each["value"][1] for each in query(expression)] == [count] * len(JOBS), TIMEOUT_S)

    def test_a_healthy_group_fills_the_dashboard_and_raises_no_alert(self):
        load = StockLoad(["go"], ("plain",))
        for topic in [*load.topics(), "%DLQ%billing"]:
            self.admin("updateTopic", "-c", "RaftCluster", "-t", topic, "-w", "8", "-a", "+quota.send.bytes=1G")
        self.admin("sendMessage", "-t", "%DLQ%billing", "-p", "undeliverable")
        self.addCleanup(load.kill)
        load.start(NAMESRV)
        run(trireme(), "backup", "to", self.directory / "backup", "-a", NODES["n0"])
        self.wait_until_scraped()

        for variables in ({}, {"job": "plain", "cluster": "RaftCluster", "group": self.group}, {"namespace": "shop", "cluster": "eu-west"}):
            for title, expression in panel_queries(**variables):
                if title != "Leader B":  # shows the groups that have none
                    has_data = lambda expression=expression: any(series["value"][1] != "NaN" for series in query(expression))
                    wait_for(f"data in the panel {title} with {variables}", has_data, TIMEOUT_S)
        for title, expression in panel_queries(group="another"):
            self.assertEqual(query(expression), [], title)
        for variable, titles in (("topic", ["Messages in A", "Lag A"]), ("consumer_group", ["Lag A", "Dead letters A"])):
            for title in titles:
                self.assertEqual(query(dict(panel_queries(**{variable: "another"}))[title]), [], title)
        self.expect_failures_survived("1")
        for variable in json.loads(DASHBOARD)["templating"]["list"][1:]:
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", re.sub(r"\$\w+", ".*", variable["query"])).groups()
            self.assertTrue(api(f"label/{label}/values", **{"match[]": selector}), variable["name"])
        self.expect_alerts()

        # The linter objects to milliseconds, which RocketMQ's names prescribe.
        for target in TARGETS:
            lint = subprocess.run(["promtool", "check", "metrics"], input=get(target, "/metrics"), text=True, check=False,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            self.assertEqual([line for line in lint.stdout.splitlines() if 'instead of "milliseconds"' not in line], [], target)

        # A family without series, such as that of deleted messages, still has its TYPE line.
        exposition = "".join(get(target, "/metrics") for target in TARGETS)
        exported = set(re.findall(r"^(?:# TYPE )?(rocketmq_\w+)", exposition, re.MULTILINE))
        manual = (ROOT / "docs" / "monitoring.md").read_text().replace("`rocketmq_processor_watermark` has no equivalent", "")
        self.assertEqual(set(re.findall(r"rocketmq_\w+", RULES + DASHBOARD + manual)) - exported, set())

    def test_each_fault_raises_its_own_alerts(self):
        self.admin("updateTopic", "-c", "RaftCluster", "-t", "orders")
        self.wait_until_scraped()
        self.expect_alerts()

        self.admin("wipeWritePerm", "-b", self.group)
        self.expect_alerts(("GroupClosed", None))
        self.admin("addWritePerm", "-b", self.group)

        self.write_certificate(days=7)
        self.expect_alerts(*(("CertificateExpiring", node) for node in NODES))
        self.write_certificate(days=90)
        with open(self.disk / "filler", "wb") as filler:
            space = os.statvfs(self.disk)
            os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - (8 << 20))
        self.expect_alerts(*((name, node) for name in ("DiskFilling", "DiskFull") for node in NODES), ("MajorityAtRisk", None))

        def rejected_sends_raise_an_alert():
            with self.assertRaisesRegex(RuntimeError, "disk is full"):
                self.admin("sendMessage", "-t", "orders", "-p", "rejected")
            return {(job, "SendsFailing", None) for job in JOBS} <= active_alerts()

        wait_for("an alert for rejected sends", rejected_sends_raise_an_alert, TIMEOUT_S)
        (self.disk / "filler").unlink()

        leader = wait_for("a leader", lambda: query("rocketmq_raft_ready == 1"), TIMEOUT_S)[0]["metric"]["peer_id"]
        self.kill(leader)
        degraded = [("NodeDown", leader), ("MajorityAtRisk", None)]
        self.expect_alerts(*degraded)
        self.expect_failures_survived("0")

        self.kill("proxy")
        self.kill("namesrv")
        outside = [("ProxyDown", None), ("AllProxiesDown", None), ("NameServerDown", None)]
        self.expect_alerts(*degraded, *outside, ("GroupUnregistered", None))

        second, last = (node for node in NODES if node != leader)
        self.kill(second)
        self.expect_alerts(("NoLeader", None), ("NodeDown", leader), ("NodeDown", second), *outside)
        self.assertEqual(len(query(dict(panel_queries())["Leader B"])), len(JOBS))

        self.kill(last)
        gone = {(job, "GroupDown", None) for job in JOBS} | {(None, "MetricsMissing", None)}
        wait_for("the alerts for a group that is gone", lambda: gone <= active_alerts(), TIMEOUT_S)
        self.expect_failures_survived("-1")

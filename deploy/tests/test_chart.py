"""The Helm chart against a real control plane. No pod runs here; test_chart_pods.py does that."""

import base64
import json
import re
import unittest

from kubernetes import volumes
from kubernetes.control_plane import MACHINES, ControlPlane
from kubernetes.kubelet import environment
from kubernetes.namespace import CHART, Namespace, values_file
from suite.waiting import wait_for
from support.tools import ROOT, VERSION, run, scratch, trireme

TIMEOUT_S = 60
SCHEDULING = {
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}],
    "podLabels": {"team": "007"},
    "podAnnotations": {"note": "true"},
    "resources": {"limits": {"memory": "1Gi"}},
}
EVERY_OPTION = {
    "image": {"repository": "registry.example.com/trireme", "tag": "1.0", "pullSecrets": ["registry"]},
    "clusterDomain": "example.internal",
    "antiAffinity": "preferred",
    "groups": [{"name": "RaftNode_00", "storage": {"size": "2G"}}, {"name": "g" * 20, "properties": {"fileReservedTime": 1}}],
    "broker": {**SCHEDULING, "storage": {"className": "fast", "segmentSize": "128Mi"}, "priorityClassName": "system-cluster-critical"},
    "nameServer": {**SCHEDULING, "replicas": 3, "storage": {"size": "1Gi", "className": "fast"}},
    "proxy": {**SCHEDULING, "enabled": True, "advertiseHost": "mq.example.com",
              "service": {"type": "LoadBalancer", "annotations": {"internal": "true"}, "loadBalancerSourceRanges": ["10.0.0.0/8"]}},
    "backup": {"enabled": True, "keep": "36h", "storage": {"className": "remote"}, "podLabels": {"team": "007"}},
    "auth": {"enabled": True},
    "tls": {"secretName": "certificate", "mode": "enforcing"},
    "test": {"podLabels": {"mesh": "off"}, "podAnnotations": {"mesh/inject": "false"}},
    "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
    "podMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}, "runbookBaseUrl": "https://example.com/manual/"},
}


class ChartTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.control_plane = ControlPlane()
        cls.addClassCleanup(cls.control_plane.close)

    def namespace(self, name):
        return Namespace(self.control_plane, name)

    def wait_for_pods(self, namespace, count):
        wait_for(f"{count} pods", lambda: len(namespace.all("pods")) == count, TIMEOUT_S)
        return namespace.all("pods")

    def segment_mib(self, namespace, name="trireme-broker-a"):
        args = namespace.get("statefulsets", name)["spec"]["template"]["spec"]["containers"][0]["args"]
        return int(re.search(r"mappedFileSizeCommitLog=(\d+)$", " ".join(args))[1]) / 2**20

    def test_the_defaults_give_five_restricted_pods_on_separate_machines(self):
        namespace = self.namespace("defaults")
        with self.assertRaisesRegex(RuntimeError, 'violates PodSecurity "restricted'):
            namespace.kubectl("run", "unrestricted", "--image=trireme")
        notes = namespace.deploy({})
        self.assertIn("trireme-namesrv.defaults.svc.cluster.local:9876", notes)
        self.assertIn("trireme-broker-a.defaults.svc.cluster.local:8081", notes)
        self.assertIn("upgrade hold", notes)
        self.wait_for_pods(namespace, 5)
        self.assertEqual(sorted(namespace.all("persistentvolumeclaims")),
                         [f"data-trireme-{name}-{index}" for name, count in (("broker-a", 3), ("namesrv", 2)) for index in range(count)])
        self.assertEqual(self.segment_mib(namespace), 1024)

        def machines(namespace, component):
            volumes.provision(namespace)
            return sorted(pod["spec"].get("nodeName", "pending") for name, pod in namespace.all("pods").items() if component in name)

        wait_for("a node on each machine", lambda: machines(namespace, "broker") == MACHINES, TIMEOUT_S)
        for pod in namespace.all("pods").values():
            (container,) = pod["spec"]["containers"]
            self.assertEqual(container["image"], f"trireme:{VERSION}")
            self.assertTrue(container["securityContext"]["readOnlyRootFilesystem"])
            (spread,) = pod["spec"]["topologySpreadConstraints"]
            self.assertEqual((spread["topologyKey"], spread["whenUnsatisfiable"]), ("topology.kubernetes.io/zone", "ScheduleAnyway"))

        def budgets():
            return {name: (budget["spec"]["maxUnavailable"], budget["status"]["expectedPods"])
                    for name, budget in namespace.all("poddisruptionbudgets").items()}

        wait_for("the disruption budgets", lambda: budgets() == {"trireme-broker-a": (1, 3), "trireme-namesrv": (1, 2)}, TIMEOUT_S)

        single = self.namespace("one-machine")
        for rule in ("required", "preferred"):
            single.deploy({"antiAffinity": rule, "broker": {"nodeSelector": {"kubernetes.io/hostname": MACHINES[0]}}}, release=rule)
        wait_for("all relaxed nodes to be scheduled", lambda: machines(single, "preferred-trireme-broker") == [MACHINES[0]] * 3, TIMEOUT_S)
        wait_for("one strict node", lambda: machines(single, "required-trireme-broker") == [MACHINES[0], "pending", "pending"], TIMEOUT_S)

    def test_five_replicas_need_five_machines_and_share_one_disruption_budget(self):
        namespace = self.namespace("five")
        self.assertNotIn("addMember", namespace.deploy({"broker": {"replicas": 5}}))
        self.wait_for_pods(namespace, 7)

        def machines():
            volumes.provision(namespace)
            return sorted(pod["spec"].get("nodeName", "pending") for name, pod in namespace.all("pods").items() if "broker" in name)

        def budget():
            budget = namespace.all("poddisruptionbudgets")["trireme-broker-a"]
            return budget["status"]["expectedPods"], budget["status"]["desiredHealthy"]

        wait_for("a node on each machine", lambda: machines() == [*MACHINES, "pending", "pending"], TIMEOUT_S)
        wait_for("the disruption budget", lambda: budget() == (5, 4), TIMEOUT_S)

    def test_the_packaged_chart_is_valid_with_every_option_and_the_longest_names(self):
        namespace = self.namespace("n" * 63)
        namespace.kubectl("apply", "--filename", ROOT / "deploy/tests/kubernetes/monitoring_crds.yaml")
        namespace.kubectl("wait", "--for=condition=Established", "crd", "--all")
        directory = scratch("package")
        namespace.helm("package", CHART, "--destination", directory)
        package = directory / f"trireme-{VERSION}.tgz"
        self.assertIn(f"appVersion: {VERSION}\n", namespace.helm("show", "chart", package))
        namespace.helm("lint", "--strict", package, "--values", values_file(EVERY_OPTION))

        release = "1." + "r" * 51
        manifests = namespace.helm("template", release, package, "--values", values_file(EVERY_OPTION))
        validate = ["apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
        namespace.kubectl(*validate, stdin=manifests)
        with self.assertRaisesRegex(RuntimeError, "unknown field"):
            namespace.kubectl(*validate, stdin=manifests.replace("podMetricsEndpoints", "podMetricEndpoints"))

        namespace.deploy(EVERY_OPTION, release, package)
        self.wait_for_pods(namespace, 3 + 3 + 3 + 2 + 2)
        (rule,) = json.loads(namespace.kubectl("get", "prometheusrules", "--output=json"))["items"]
        links = [alert["annotations"]["runbook_url"] for group in rule["spec"]["groups"] for alert in group["rules"]]
        source = re.findall(r"runbook_url: docs/(\S+)", (ROOT / "conf/alerts.yaml").read_text())
        self.assertEqual(links, [f"https://example.com/manual/{link}" for link in source])
        (directory / "rules.json").write_text(json.dumps(rule["spec"]))
        self.assertIn(f"{len(source)} rules found", run("promtool", "check", "rules", directory / "rules.json"))

    def test_mistakes_in_values_are_rejected_with_their_cause(self):
        for values, cause in [
            ({"brokers": {}}, "brokers"),
            ({"broker": {"storage": {"sise": "1Gi"}}}, "sise"),
            ({"groups": [{"name": "a", "replicas": 4}]}, "replicas"),
            ({"groups": [{"name": "a", "replicas": 5, "nodeIds": ["n0", "n1", "n2"]}]}, "5 replicas, but 3 nodeIds"),
            ({"groups": [{"name": "a", "nodeIds": ["n0", "n1", "n1"]}]}, "nodeIds"),
            ({"groups": [{"name": "a", "nodeIds": ["n0", "n1", "n01"]}]}, "nodeIds"),
            ({"broker": {"properties": {"joinGroup": True}}}, "the chart sets"),
            ({"broker": {"replicas": 1}}, "replicas"),
            ({"groups": []}, "groups"),
            ({"groups": [{"name": "a_1"}, {"name": "A-1"}]}, "same names"),
            ({"groups": [{"name": "namesrv"}]}, "same names"),
            ({"broker": {"storage": {"size": "100Mi"}}}, "at least 1Gi"),
            ({"broker": {"storage": {"size": "2Gi", "segmentSize": "1Gi"}}}, "a quarter"),
            ({"broker": {"properties": {"a\nb": 1}}}, "propert"),
            ({"broker": {"properties": {"dLedgerPeers": "n0-a:1"}}}, "the chart sets"),
            ({"broker": {"properties": {"mappedFileSizeCommitLog": 1}}}, "the chart sets"),
            ({"broker": {"properties": {"peerSecret": "three banks of oars"}}}, "is a secret"),
            ({"proxy": {"enabled": True}}, "proxy.advertiseHost"),
            ({"proxy": {"enabled": True, "advertiseHost": "mq", "nameServerPort": 10909}}, "one of the groups also uses"),
            ({"proxy": {"enabled": True, "advertiseHost": "mq", "firstGrpcPort": 10911}}, "proxy.firstGrpcPort"),
            ({"broker": {"properties": {"grpcServerPort": 9000}}}, "must be 8081"),
            ({"tls": {"mode": "enforcing"}}, "tls.secretName"),
            ({"backup": {"enabled": True, "url": "s3://bucket"}}, "backup.keySecret"),
            ({"proxy": {"enabled": True, "advertiseHost": "mq", "service": {"type": "LoadBalancer"}}}, "proxy.clientNetworks"),
            ({"proxy": {"enabled": True, "advertiseHost": "mq", "service": {"type": "NodePort"}},
              "auth": {"enabled": True, "mode": "observe"}}, "proxy.clientNetworks"),
            ({"backup": {"url": "s3://key:secret@bucket"}}, "url"),
            ({"broker": {"updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}}}, "maxUnavailable"),
        ]:
            with self.subTest(values), self.assertRaises(RuntimeError) as raised:
                run("helm", "template", CHART, "--values", values_file(values))
            self.assertIn(cause, str(raised.exception).split("\n", 1)[1])

    def test_grpc_can_be_kept_inside_or_turned_off(self):
        values = {"proxy": {"enabled": True, "advertiseHost": "mq", "firstGrpcPort": 0}, "broker": {"properties": {"grpcServerPort": 0}}}
        proxy, broker = (run("helm", "template", CHART, "--show-only", f"templates/{name}.yaml", "--values", values_file(values))
                         for name in ("proxy", "broker"))
        self.assertNotRegex(proxy, r"-grpc|grpcPorts = \w")
        self.assertIn("grpcServerPort = 0", broker)

    def test_the_memory_request_covers_requests_in_flight_unless_the_limit_is_lower(self):
        for limit, request in (("1.5Gi", "768Mi"), ("512Mi", "512Mi"), ("0.5G", "0.5G"), (2**32, "768Mi")):
            manifests = run("helm", "template", CHART, "--values", values_file({"broker": {"resources": {"limits": {"memory": limit}}}}))
            self.assertRegex(manifests, rf"cpu: 250m\s+memory: {request}\n")

    def test_only_nodes_block_an_eviction_while_no_pod_is_ready(self):
        namespace = self.namespace("eviction")
        namespace.deploy({"proxy": {"enabled": True, "advertiseHost": "mq"}})
        policies = {name: each["spec"].get("unhealthyPodEvictionPolicy") for name, each in namespace.all("poddisruptionbudgets").items()}
        self.assertEqual(policies, {"trireme-broker-a": None, "trireme-namesrv": "AlwaysAllow", "trireme-proxy": "AlwaysAllow"})

    def test_the_update_strategy_of_a_release_can_change(self):
        namespace = self.namespace("strategy")
        default, canary = ({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}} for partition in (0, 2))
        for strategy in ({}, canary, {}, {"type": "OnDelete"}, {}):
            namespace.helm("upgrade", "--install", "trireme", CHART, "--values", values_file({"broker": {"updateStrategy": strategy}}),
                           *(["--server-side=false"] if "OnDelete" in strategy.values() else []))
            self.assertEqual(namespace.get("statefulsets", "trireme-broker-a")["spec"]["updateStrategy"], strategy or default)

    def test_the_values_of_the_first_chart_can_be_reused(self):
        run("helm", "template", CHART, "--values", values_file({"backup": None, "upgradeCheck": None, "networkPolicy": None,
                                                                "broker": {"updateStrategy": None}}))

    def test_name_servers_can_get_volumes_later(self):
        namespace = self.namespace("forgetful")
        namespace.deploy({"nameServer": {"storage": {"size": "none"}}})
        self.assertIn("wipeWritePerm", namespace.deploy({}))
        self.wait_for_pods(namespace, 5)
        namespace.kubectl("delete", "statefulset", "trireme-namesrv", "--cascade=orphan")
        self.assertNotIn("wipeWritePerm", namespace.deploy({"nameServer": {"storage": {"size": "1Gi"}}}))
        for name in ("trireme-namesrv-0", "trireme-namesrv-1"):
            namespace.kubectl("delete", "pod", name, "--force")
            wait_for(f"a volume in {name}", lambda name=name: f"data-{name}" in str(namespace.get("pods", name)["spec"]), TIMEOUT_S)

    def test_a_policy_admits_the_namespace_and_is_never_added_unasked(self):
        namespace, shop = self.namespace("policy"), {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}}}

        def rules():
            return {name: policy["spec"]["ingress"] for name, policy in namespace.all("networkpolicies").items()}

        for _ in ("install", "upgrade"):
            namespace.deploy({})
            self.assertEqual(rules(), {"trireme": [{"from": [{"podSelector": {}}]}]})
        namespace.deploy({"networkPolicy": {"enabled": False}})
        self.assertEqual(rules(), {})
        with self.assertRaisesRegex(RuntimeError, "networkPolicy.from"):
            namespace.deploy({"antiAffinity": "preferred"})
        proxy = {"enabled": True, "advertiseHost": "mq", "clientNetworks": ["10.20.0.0/16"], "service": {"type": "LoadBalancer"}}
        namespace.deploy({"networkPolicy": {"enabled": True, "from": [shop]}, "proxy": proxy})
        self.assertEqual(rules()["trireme"], [{"from": [{"podSelector": {}}, shop]}])
        self.assertEqual({port["port"] for port in rules()["trireme-proxy"][0]["ports"]}, {9876, 10909, 10911, 8081})
        self.assertIn("clientNetworks = 10.20.0.0/16\n", namespace.get("configmaps", "trireme-proxy")["data"]["proxy.conf"])
        self.assertEqual(namespace.get("services", "trireme-proxy")["spec"]["externalTrafficPolicy"], "Local")

    def test_a_build_number_is_a_valid_image_tag(self):
        self.assertIn('"trireme:20261226"', run("helm", "template", CHART, "--values", values_file({"image": {"tag": 20261226}})))

    def test_helm_test_checks_every_node_even_if_its_group_is_not_registered(self):
        pod = run("helm", "template", "trireme", CHART, "--show-only", "templates/test.yaml",
                  "--values", values_file({"groups": [{"name": "a"}, {"name": "b", "replicas": 5}]}))
        for name in (f"trireme-{group}-{index}.trireme-{group}-headless" for group, count in (("a", 3), ("b", 5)) for index in range(count)):
            self.assertIn(f"- {name}.default.svc.cluster.local:10913", pod)

    def test_a_group_with_users_does_not_trust_loopback(self):
        def render(values):
            return run("helm", "template", "trireme", CHART, "--values", values_file(values))

        self.assertNotIn("httpAccess", render({}))
        self.assertRegex(render({"auth": {"enabled": True}}), r"httpAccess ?= ?users")
        self.assertRegex(render({"auth": {"enabled": True}, "broker": {"properties": {"httpAccess": "auto"}}}), r"httpAccess ?= ?auto")

    def test_properties_reach_the_node_as_written(self):
        namespace = self.namespace("properties")
        text = r"C:\users\n $(POD_NAME) {{ .Values }} '订单'"
        properties = {"busyBytesPerCore": 134217728, "regionId": text, "traceOn": False, "fileReservedTime": 48, "deleteWhen": "04;16",
                      "unknownNote": "a\nflushDiskType:ASYNC_FLUSH\rbrokerPermission:2\\", "httpNames": "mq.example.com",
                      "consoleMode": False, "consoleBodies": True}
        namespace.deploy({"broker": {"properties": properties}, "log": {"filter": "$(TZ)$$"},
                          "groups": [{"name": "a", "properties": {"fileReservedTime": 0, "deleteWhen": None}}]})
        pod = self.wait_for_pods(namespace, 5)["trireme-a-1"]
        self.assertEqual(environment(pod)["TRIREME_LOG"], "$(TZ)$$")

        directory = scratch("properties")
        (directory / "secret").write_text("three banks of oars")
        (directory / "broker.conf").write_text(namespace.get("configmaps", "trireme-a")["data"]["broker-1.conf"])
        (directory / "admin.json").write_text('{"username": "admin", "password": "oars"}')
        listing = run(trireme(), "broker", "-c", directory / "broker.conf", "-p", f"--set=initAuthenticationUserFile={directory}/admin.json",
                      *(f"--set={name}SecretFile={directory}/secret" for name in ("peer", "register")))
        effective = dict(line.split("=", 1) for line in listing.splitlines() if "=" in line)
        expected = {"busyBytesPerCore": "134217728", "traceOn": "false", "fileReservedTime": "0", "deleteWhen": "04",
                    "flushDiskType": "SYNC_FLUSH", "brokerPermission": "6", "regionId": text.replace("\\", "\\\\"),
                    "consoleMode": "off", "consoleBodies": "true", "dLegerSelfId": "n1"}
        self.assertEqual({name: effective[name] for name in expected}, expected)
        self.assertLessEqual({"mq.example.com", "trireme-a.properties.svc"}, set(re.split("[;,]", effective["httpNames"])))

    def test_secrets_and_the_segment_size_last_as_long_as_the_volumes(self):
        namespace = self.namespace("lasting")

        def state():
            return namespace.get("secrets", "trireme")["data"], self.segment_mib(namespace)

        def templates():
            return {name: workload["spec"]["template"] for name, workload in namespace.all("statefulsets").items()}

        def storage(size, **more):
            return {"broker": {"storage": {"size": size, **more}}}

        namespace.deploy(storage("2048Mi"))
        self.wait_for_pods(namespace, 5)
        installed, before = state(), templates()
        self.assertEqual(installed[1], 128)
        self.assertEqual(len(base64.b64decode(installed[0]["peer-secret"])), 32)
        namespace.deploy(storage("2Gi"))
        self.assertEqual((state(), templates()), (installed, before), "an upgrade without changes must restart nothing")
        namespace.deploy({**storage("2Gi"), "groups": [{"name": "broker-a", "properties": {"traceOn": False}}]})
        self.assertEqual([name for name, template in templates().items() if template != before[name]], ["trireme-broker-a"])

        with self.assertRaisesRegex(RuntimeError, "Grow the volumes"):
            namespace.deploy(storage("40Gi"))
        with self.assertRaisesRegex(RuntimeError, "cannot change to 256Mi"):
            namespace.deploy(storage("2Gi", segmentSize="256Mi"))
        offline = namespace.helm("template", "trireme", CHART, "--no-hooks", "--values", values_file(storage("2Gi", segmentSize="256Mi")))
        with self.assertRaisesRegex(RuntimeError, r"(?s)field is immutable.*updates to statefulset spec"):
            namespace.kubectl("apply", "--dry-run=server", "--filename=-", stdin=offline)

        namespace.kubectl("delete", "statefulset", "trireme-broker-a", "--cascade=orphan")
        namespace.deploy(storage("40Gi"))
        self.assertEqual(state(), installed)
        namespace.helm("uninstall", "trireme")
        namespace.deploy({})
        self.assertEqual(state(), installed)

//! The public interface of this build, compared with that of the last release.
//!
//! The same probes run against both binaries. What the release documents must still be there, unchanged: verbs,
//! flags, properties and their defaults, exit codes, table columns, HTTP routes, and the JSON fields and metrics that
//! its manual names. Additions are free.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use harness::{
    CLUSTER_NAME, Cluster, ClusterOptions, ClusterView, GROUP_NAME, PeerNetwork, WAIT_TIMEOUT, eventually,
    node_name,
};
use platform::TokioNet;
use serde_json::Value;

use crate::fixture::{REQUEST_TIMEOUT, permit};

/// The names of the facts about the last release that have changed on purpose. Each needs a line in the changelog.
/// Clear this list at each release.
const INTENDED_CHANGES: &[&str] = &["secondName", "pullFromFollowers", "holdFeatureLevel", "heldByFile"];

/// Command lines that need no group.
const STANDALONE: &[&str] = &[
    "version",
    "--version",
    "noSuchCommand",
    "conf",
    "conf no-such-sample",
    "broker -m",
    "broker --no-such-flag",
    "broker -c /no/such/file",
    "broker -p --set listenPort=nine",
    "broker -p -n a:1 -pc proxy.json -pm local --enable-proxy",
    "namesrv -p -n a:1",
    "namesrv -c /no/such/file",
    "up --nodes 2",
    "migrate /no/such/store /no/such/target",
    "admin noSuchVerb",
    "admin getAclConfig",
    "chaos list",
    "chaos show no-such-scenario",
    "chaos check /no/such/run",
    "bench --no-such-flag",
];

/// Admin verbs that set up the group, in order. `CLUSTER`, `BROKER` and `LEADER` stand for names and an
/// address.
const SET_UP: &[&str] = &[
    "updateTopic -c CLUSTER -t T -r 1 -w 1",
    "updateTopic -c CLUSTER -t %RETRY%G -r 1 -w 1",
    "updateSubGroup -c CLUSTER -g G",
    "sendMessage -t T -p body -k key -c tag",
    "resetOffsetByTime -g G -t T -s 0",
    "createUser -c CLUSTER -u app -p secret -t Normal",
    "createAcl -c CLUSTER -s User:app -r Topic:T -a Pub -d Allow",
    "updateKvConfig -s space -k key -v value",
    "updateBrokerConfig -c CLUSTER -k fileReservedTime -v 48",
];

/// Admin verbs that print a table.
const TABLES: &[&str] = &[
    "clusterList",
    "clusterList -m",
    "leader",
    "topicStatus -t T",
    "topicClusterList -t T",
    "statsAll",
    "consumerProgress",
    "consumerProgress -g G",
    "listUser -c CLUSTER",
    "listAcl -c CLUSTER",
];

/// Other admin verbs that change nothing, including some that fail.
const QUERIES: &[&str] = &[
    "status",
    "health",
    "haStatus -c CLUSTER",
    "brokerStatus -b LEADER",
    "getBrokerConfig -b LEADER",
    "getNamesrvConfig",
    "topicList",
    "topicRoute -t T",
    "getConsumerConfig -g G",
    "brokerConsumeStats -b LEADER",
    "queryMsgByKey -t T -k key",
    "queryMsgByOffset -t T -b BROKER -i 0 -o 0",
    "queryCq -t T -q 0 -i 0 -b LEADER",
    "printMsg -t T",
    "getUser -c CLUSTER -u app",
    "getAcl -c CLUSTER -s User:app",
    "accessReport",
    "topicRoute",
    "topicRoute -t NoSuchTopic",
    "clusterList -c NoSuchCluster",
    "consumerConnection -g G",
    "getUser -c CLUSTER -u nobody",
    "updateBrokerConfig -c CLUSTER -k noSuchProperty -v 1",
];

/// Admin verbs whose exit codes are compared again while a follower is dead.
const DEGRADED: &[&str] = &["clusterList", "status", "health", "leader", "topicStatus -t T"];

const NODE_ROUTES: &[&str] = &[
    "/",
    "/leader",
    "/leader?local=true",
    "/access",
    "/status",
    "/healthz",
    "/readyz",
    "/events",
    "/metrics",
    "/debug/digest?from=1&upto=1",
    "/no/such/route",
];
const NODE_POST_ROUTES: &[&str] =
    &["/access/clear", "/drain?off=true", "/leader/transfer?to=n9", "/group/found"];
const NAMESRV_ROUTES: &[&str] =
    &["/healthz", "/groups", "/groups/BROKER/leader", "/groups/none/leader", "/metrics"];

#[tokio::test]
#[ignore = "needs the last release"]
async fn the_interface_of_the_last_release_is_unchanged() {
    let released = &harness::binary::released().unwrap();
    let current = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let _permit = permit().await;
    let (released, current) = (probe(released).await, probe(&current).await);
    // One fact of each kind, so that a probe which finds nothing cannot pass.
    for fact in [
        "trireme chaos attach: flag --dry-run",
        "trireme admin topicRoute: flag -t",
        "broker -p: property listenPort",
        "admin clusterList: column Broker",
        "admin topicStatus -t T: field .queues[].maxOffset",
        "degraded mqadmin clusterList: exit code",
        "follower GET /status: field .term",
        "leader GET /metrics: metric rocketmq_disk_full",
    ] {
        assert!(released.0.contains_key(fact), "the release has no `{fact}`: {:#?}", released.0);
    }
    let manual = released_manual();
    let (intended, broken): (Vec<_>, Vec<_>) = released
        .changes(&current)
        .filter(|(fact, _)| is_documented(fact, &manual))
        .partition(|(fact, _)| INTENDED_CHANGES.iter().any(|name| fact.ends_with(name)));
    let broken: Vec<_> = broken.iter().map(|(fact, change)| format!("{fact} {change}")).collect();
    assert!(broken.is_empty(), "this build breaks the interface of the release:\n{}", broken.join("\n"));
    for name in INTENDED_CHANGES {
        assert!(intended.iter().any(|(fact, _)| fact.ends_with(name)), "{name} has not changed");
    }
}

/// The text of the last release's user docs.
fn released_manual() -> String {
    let script = "cd .. && git grep -h '' $(.ci/released --commit) -- README.md 'docs/*.md' :!docs/internals";
    let output =
        Command::new("sh").args(["-c", script]).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Fields and metrics count only if `manual` names them. The binary's own help shows the rest.
fn is_documented(fact: &str, manual: &str) -> bool {
    let name = fact.split_once(": field ").or_else(|| fact.split_once(": metric "));
    name.and_then(|(_, name)| name.rsplit(['.', ' ']).next())
        .is_none_or(|name| manual.contains(name.trim_end_matches("[]")))
}

#[test]
fn removals_and_changes_are_found_and_additions_are_not() {
    let interface = |json: &str| {
        let mut interface = Interface::default();
        interface.add_fields("x", "", &serde_json::from_str(json).unwrap());
        interface
    };
    let old = interface(r#"{"kept": 1, "removed": 1, "retyped": 1, "optional": 1}"#);
    let new = interface(r#"{"kept": 2, "added": 1, "retyped": "1", "optional": null}"#);
    let changes: Vec<_> = old.changes(&new).map(|(fact, change)| format!("{fact} {change}")).collect();
    assert_eq!(changes, ["x: field .removed is gone", "x: field .retyped was number, and is now string"]);
}

/// Facts about a binary, such as `admin leader: exit code`. A value is compared if both binaries have one.
#[derive(Default)]
struct Interface(BTreeMap<String, Option<String>>);

impl Interface {
    fn add(&mut self, fact: String, value: Option<String>) {
        let known = self.0.entry(fact).or_default();
        *known = known.take().or(value);
    }

    /// The facts that `newer` lacks or has changed.
    fn changes<'a>(&'a self, newer: &'a Self) -> impl Iterator<Item = (&'a str, String)> {
        self.0.iter().filter_map(|(fact, old)| match (old, newer.0.get(fact)) {
            (_, None) => Some((fact.as_str(), "is gone".to_owned())),
            (Some(old), Some(Some(new))) if old != new => {
                Some((fact.as_str(), format!("was {old}, and is now {new}")))
            }
            _ => None,
        })
    }

    fn add_exit_code(&mut self, source: &str, output: &Output) {
        self.add(format!("{source}: exit code"), Some(output.status.to_string()));
    }

    /// Adds the path and the type of everything in `value`.
    fn add_fields(&mut self, source: &str, path: &str, value: &Value) {
        let json_type = match value {
            Value::Null => None,
            Value::Bool(_) => Some("boolean"),
            Value::Number(_) => Some("number"),
            Value::String(_) => Some("string"),
            Value::Array(items) => {
                // The set of events depends on timing, but the first is always the start event.
                let count = if path == ".events" { 1 } else { items.len() };
                for item in items.iter().take(count) {
                    self.add_fields(source, &format!("{path}[]"), item);
                }
                Some("array")
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    // Keys that are node names, broker ids, addresses or paths differ from run to run.
                    let is_data = name.contains('/')
                        || name.trim_start_matches('n').starts_with(|first: char| first.is_ascii_digit());
                    self.add_fields(source, &format!("{path}.{}", if is_data { "*" } else { name }), field);
                }
                Some("object")
            }
        };
        self.add(format!("{source}: field {path}"), json_type.map(str::to_owned));
    }

    /// Adds the name, the type and the label names of every metric in Prometheus' text format.
    fn add_metrics(&mut self, source: &str, text: &str) {
        for line in text.lines() {
            if let Some((name, metric_type)) =
                line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
            {
                self.add(format!("{source}: metric {name}"), Some(metric_type.to_owned()));
            } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
                for (label, _) in labels.split(',').filter_map(|pair| pair.split_once('=')) {
                    self.add(format!("{source}: label {label} of {name}"), None);
                }
            }
        }
    }

    async fn add_route(&mut self, server: &str, addr: &str, method: &str, route: &str) {
        let path = route.replace("BROKER", GROUP_NAME);
        let response = match method {
            "POST" => web::client::post(&TokioNet, addr, &path, REQUEST_TIMEOUT).await,
            _ => web::client::get(&TokioNet, addr, &path, REQUEST_TIMEOUT).await,
        };
        let (response, source) = (response.unwrap(), format!("{server} {method} {route}"));
        self.add(format!("{source}: status"), Some(response.status.to_string()));
        match response.parse::<Value>() {
            Ok(json) => self.add_fields(&source, "", &json),
            Err(_) => self.add_metrics(&source, &String::from_utf8_lossy(&response.body)),
        }
    }
}

async fn probe(binary: &Path) -> Interface {
    let mut interface = Interface::default();
    probe_help(&mut interface, binary, "");
    probe_standalone(&mut interface, binary);
    let options = ClusterOptions::new("compatibility");
    let options = ClusterOptions { network: PeerNetwork::Direct, binary: Some(binary.to_owned()), ..options };
    let cluster = Cluster::start(options).await.unwrap();
    cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    let leader = cluster.wait_until_idle().await;
    let follower = (leader + 1) % cluster.size();
    let admin = Admin::new(binary, &cluster, leader);
    probe_admin(&mut interface, &admin).await;

    cluster.wait_until_idle().await;
    for (role, node) in [("leader", leader), ("follower", follower)] {
        for (method, routes) in [("GET", NODE_ROUTES), ("POST", NODE_POST_ROUTES)] {
            for route in routes {
                interface.add_route(role, &cluster.http_addr(node), method, route).await;
            }
        }
    }
    for route in NAMESRV_ROUTES {
        interface.add_route("namesrv", &cluster.namesrv_http_addr(), "GET", route).await;
    }

    cluster.kill(follower).await.unwrap();
    let is_missed = async || (!admin.run("health").status.success()).then_some(());
    eventually(&format!("`health` to miss {}", node_name(follower)), WAIT_TIMEOUT, is_missed).await;
    for line in DEGRADED {
        interface.add_exit_code(&format!("degraded admin {line}"), &admin.run(line));
        interface.add_exit_code(&format!("degraded mqadmin {line}"), &admin.run_as_mqadmin(line));
    }
    cluster.finish().await.unwrap();
    interface
}

/// Adds the flags of `command`, and recursively those of its subcommands.
fn probe_help(interface: &mut Interface, binary: &Path, command: &str) {
    let help = stdout(&run(binary, &format!("{command} --help")));
    let (commands, options) = help.split_once("\nOptions:\n").unwrap();
    // A flag's description follows after two spaces, or on lines that are indented further.
    let flags = options.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let words = flags.flat_map(|line| line.trim_start().split("  ").next().unwrap().split([' ', ',', '[']));
    for flag in words.filter(|word| word.starts_with('-')) {
        interface.add(format!("trireme{command}: flag {flag}"), None);
    }
    let rows = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    for (name, _) in rows.filter(|(name, _)| name.starts_with(char::is_lowercase) && *name != "help") {
        probe_help(interface, binary, &format!("{command} {name}"));
    }
}

fn probe_standalone(interface: &mut Interface, binary: &Path) {
    for line in STANDALONE {
        interface.add_exit_code(line, &run(binary, line));
    }
    for line in ["broker -p", "namesrv -p"] {
        let listing = stdout(&run(binary, line));
        let properties =
            listing.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
        for (name, default) in properties {
            interface.add(format!("{line}: property {name}"), Some(default.to_owned()));
        }
    }
    for line in ["conf", "chaos list"] {
        let listing = stdout(&run(binary, line));
        let names = listing.lines().filter_map(|row| row.trim_start().split_once("  "));
        for (name, _) in names {
            interface.add(format!("{line}: entry {name}"), None);
        }
    }
}

async fn probe_admin(interface: &mut Interface, admin: &Admin) {
    for line in SET_UP {
        // The name server learns of a new node or topic a moment after the broker.
        let succeeds =
            async || Some(admin.run(&format!("{line} --json"))).filter(|output| output.status.success());
        let output = eventually(line, WAIT_TIMEOUT, succeeds).await;
        add_json_lines(interface, line, &output);
    }
    eventually("a healthy group", WAIT_TIMEOUT, async || admin.run("health").status.success().then_some(()))
        .await;
    for line in TABLES.iter().chain(QUERIES) {
        let output = admin.run(&format!("{line} --json"));
        interface.add_exit_code(&format!("admin {line}"), &output);
        add_json_lines(interface, line, &output);
        interface.add_exit_code(&format!("mqadmin {line}"), &admin.run_as_mqadmin(line));
    }
    for line in TABLES {
        let table = stdout(&admin.run(line));
        let header = table.lines().next().unwrap_or_else(|| panic!("{line} prints nothing"));
        for column in header.split("  ").map(str::trim).filter(|column| !column.is_empty()) {
            interface.add(format!("admin {line}: column {column}"), None);
        }
    }
}

fn add_json_lines(interface: &mut Interface, line: &str, output: &Output) {
    for json in stdout(output).lines() {
        interface.add_fields(&format!("admin {line}"), "", &serde_json::from_str(json).unwrap());
    }
}

/// The admin tool of one binary under both of its names, pointed at a group.
struct Admin {
    binary: PathBuf,
    mqadmin: PathBuf,
    namesrv: String,
    leader: String,
}

impl Admin {
    fn new(binary: &Path, cluster: &Cluster, leader: usize) -> Self {
        let mqadmin = cluster.dir().join("mqadmin");
        std::os::unix::fs::symlink(std::path::absolute(binary).unwrap(), &mqadmin).unwrap();
        Self {
            binary: binary.to_owned(),
            mqadmin,
            namesrv: cluster.namesrv_addr(),
            leader: cluster.broker_addr(leader),
        }
    }

    fn run(&self, line: &str) -> Output {
        run(&self.binary, &format!("admin {}", self.expand(line)))
    }

    fn run_as_mqadmin(&self, line: &str) -> Output {
        run(&self.mqadmin, &self.expand(line))
    }

    fn expand(&self, line: &str) -> String {
        let line = line
            .replace("CLUSTER", CLUSTER_NAME)
            .replace("BROKER", GROUP_NAME)
            .replace("LEADER", &self.leader);
        format!("{line} -n {}", self.namesrv)
    }
}

fn run(program: &Path, line: &str) -> Output {
    let mut command = Command::new(program);
    command
        .args(line.split_whitespace())
        .env("COLUMNS", "10000")
        .env_remove("NAMESRV_ADDR")
        .stdin(Stdio::null());
    command.output().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

//! The JSON log format, the live log filter, and the host names under which it can be changed.

use std::net::TcpStream;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::isolated::{assert_contains, run_isolated};
use crate::server::Server;
use crate::{TRIREME, check};

const JSON: (&str, &str) = ("TRIREME_LOG_FORMAT", "json");
const ROLES: [&str; 3] = ["broker", "namesrv", "proxy"];
const LOCAL: &str = "127.0.0.1";

/// Parses a log, and checks the shape of every line.
fn records(log: &str) -> Vec<Value> {
    let parse = |line| {
        let record: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let keys: Vec<_> = record.as_object().unwrap().keys().collect();
        assert_eq!(keys, ["timestamp", "level", "target", "message", "fields"], "{line}");
        assert!(
            record["timestamp"].as_str().unwrap().ends_with('Z') && record["message"].is_string(),
            "{line}"
        );
        record
    };
    log.lines().map(parse).collect()
}

fn run_with(args: &[&str], variable: (&str, &str)) -> Output {
    Command::new(TRIREME).args(args).env_clear().envs([variable]).output().unwrap()
}

#[test]
fn every_line_of_every_server_is_json() {
    for role in ROLES {
        let mut server = Server::start(role, "quoted\"\\u001b=1", &[JSON, ("TRIREME_LOG", "debug")]);
        if role != "proxy" {
            server.wait_for("the boot line", || server.output("stdout").contains("boot success"));
        }
        server.stop();
        assert_eq!(records(&server.output("stdout")).len(), usize::from(role != "proxy"));
        let log = records(&server.output("stderr"));
        assert!(log.iter().any(|record| record["level"] == "WARN" && record.to_string().contains("quoted")));
        assert!(log.iter().any(|record| record["fields"] == json!({"signal": "SIGTERM"})), "{log:?}");
        if role == "proxy" {
            assert!(log.iter().any(|record| record["fields"]["http_port"] == server.http_port), "{log:?}");
        }
    }
}

#[test]
fn a_misspelled_level_is_reported_and_silences_nothing() {
    let mut server = Server::start("namesrv", "", &[("TRIREME_LOG", "warning")]);
    server.wait_for("the boot line", || server.output("stdout").contains("boot success"));
    server.stop();
    assert_contains(&server.output("stderr"), &["\"warning\" in TRIREME_LOG is not a log level", "SIGTERM"]);
}

#[test]
fn startup_and_usage_errors_are_json() {
    for (args, code, text) in [
        (&["broker", "--set", "listenPort=x", "--set", "flushDiskType=y"][..], 1, "flushDiskType"),
        (&["namesrv", "-c", "missing.conf"], 1, "missing.conf"),
        (&["proxy"], 1, "needs a name server"),
        (&["up", "--nodes", "2"], 2, "possible values"),
    ] {
        let output = run_with(args, JSON);
        let [record] = &records(&String::from_utf8_lossy(&output.stderr))[..] else { panic!("{output:?}") };
        assert_eq!((output.status.code(), &record["level"]), (Some(code), &json!("ERROR")));
        assert!(record["message"].as_str().unwrap().contains(text), "{record}");
    }
    let output = run_with(&["proxy"], ("TRIREME_LOG_FORMAT", "yaml"));
    let expected = "trireme: invalid value \"yaml\" for TRIREME_LOG_FORMAT; expected text or json\n";
    assert_eq!(String::from_utf8_lossy(&output.stderr), expected);
}

#[test]
fn a_node_without_a_leader_changes_its_filter_and_reverts_it() {
    let group = "brokerName=g\nenableDLegerCommitLog=true\ndLegerSelfId=n0\ndLegerPeers={peers}";
    let node = Server::start("broker", group, &[("TRIREME_LOG", "warn")]);
    let addr = node.http_addr();
    let log_level = |args: &[&str], code, on_stdout, on_stderr| {
        check(&[&["admin", "logLevel", "-a", &addr], args].concat(), code, on_stdout, on_stderr);
    };
    let filter = || node.request("GET /log/filter", LOCAL).1["filter"].clone();
    log_level(&[], 0, "warn", "");
    log_level(&["degub"], 2, "", "invalid directive \"degub\"");
    log_level(&["debug", "--node", "n1"], 1, "", "no node matches");
    for query in
        ["", "filter=degub", "filter=info&reset=true", "filter=info&seconds=0", "level=info", "seconds=x"]
    {
        let (status, body) = node.request(&format!("POST /log/filter?{query}"), LOCAL);
        assert!(status == 400 && body["error"].is_string(), "{query}: {body}");
    }
    assert!(filter() == "warn" && !node.output("stderr").contains("DEBUG"));

    log_level(&["debug", "--node", "n0", "--for", "600"], 0, "600", "");
    node.wait_for("a debug line", || {
        // Client connections are only logged at this level.
        drop(TcpStream::connect((LOCAL, node.http_port - 2)));
        node.output("stderr").contains("DEBUG")
    });
    log_level(&["raft=debug", "--for", "1"], 0, "info,raft=debug", "");
    node.wait_for("the revert", || filter() == "warn");

    let events = node.request("GET /events", LOCAL).1;
    let filters: Vec<_> =
        events["events"].as_array().unwrap().iter().filter_map(|event| event.get("filter")).collect();
    assert_eq!(filters, ["debug", "info,raft=debug", "warn"]);
}

#[test]
fn a_later_change_cancels_the_revert_and_cannot_silence_the_audit_log() {
    let namesrv = Server::start("namesrv", "", &[]);
    let post = |query: &str| namesrv.request(&format!("POST /log/filter?{query}"), LOCAL).1;
    assert_eq!(post("filter=debug&seconds=600")["revertsInMs"], 600_000);
    post("filter=off");
    let expected = json!({"filter": "off", "startupFilter": "info", "revertsInMs": null});
    assert_eq!(namesrv.request("GET /log/filter", LOCAL).1, expected);
    namesrv.wait_for("the audit line", || namesrv.output("stderr").contains("filter=\"off\""));
    assert_eq!(post("reset=true")["filter"], "info");
}

#[test]
fn a_node_requires_a_user_like_for_any_other_change() {
    let properties =
        "httpAccess=users\ninitAuthenticationUser={\"username\":\"root\",\"password\":\"secret\"}";
    let node = Server::start("broker", properties, &[]);
    check(
        &["admin", "logLevel", "debug", "-a", &node.http_addr()],
        1,
        "requires a user",
        "1 of 1 servers failed",
    );
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    std::fs::write(home.path().join("conf/tools.yml"), "accessKey: root\nsecretKey: secret\n").unwrap();
    let args = ["admin", "logLevel", "warn,broker::send=debug", "-a", &node.http_addr()];
    node.wait_for("the user", || {
        run_with(&args, ("ROCKETMQ_HOME", home.path().to_str().unwrap())).status.success()
    });
    assert_eq!(node.request("GET /log/filter", LOCAL).1["filter"], "warn,broker::send=debug");
}

#[test]
fn a_plaintext_request_to_a_tls_server_gets_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let identity = harness::certificate::self_signed(dir.path(), "localhost").unwrap();
    let (certificate, key) = (identity.certificate.display(), identity.key.display());
    let properties =
        format!("tls.server.mode=enforcing\ntls.server.certPath={certificate}\ntls.server.keyPath={key}");
    let namesrv = Server::start("namesrv", &properties, &[]);
    check(&["admin", "logLevel", "-a", &namesrv.http_addr(), "--json"], 1, "`tls: true`", "");
}

#[test]
fn changes_are_accepted_only_under_the_names_in_http_names() {
    for role in ROLES {
        let server = Server::start(role, "httpNames=mq, mq.prod.svc;other", &[]);
        let post = |host| server.request("POST /log/filter?reset=true", host);
        assert_eq!([post("mq:80").0, post("MQ.prod.svc").0, post("other").0], [200; 3], "{role}");
        let (status, body) = post("mq.prod.svc.example");
        assert!(status == 403 && body["error"].as_str().unwrap().contains("httpNames"), "{role}: {body}");
    }
    for value in ["*", "*.svc", "mq:10913", "http://mq"] {
        check(&["broker", "-p", "--set", &format!("httpNames={value}")], 1, "", "without ports or wildcards");
    }
}

#[test]
#[ignore = "needs a network namespace, which needs root"]
fn a_server_without_users_rejects_changes_from_other_hosts() {
    let output = run_isolated(
        r"
        mount -t tmpfs tmpfs /run && ip netns add other
        ip link add here up type veth peer name there netns other
        ip address add 192.0.2.1/24 dev here
        ip -n other address add 192.0.2.2/24 dev there && ip -n other link set there up
        as_user namesrv --set clientNetworks=192.0.2.2 &
        as_user ready --port 9879 --wait 60
        fails ip netns exec other ./trireme admin logLevel debug -a 192.0.2.1:9879
        ./trireme admin logLevel -a 192.0.2.1:9879 --json
        ",
    );
    assert_contains(&output, &["adminNetworks", r#""filter":"info""#]);
}

//! Tests for the parsing and validation of scenario files.

use super::*;

#[test]
fn builtin_scenarios_are_valid_and_named_after_their_files() {
    for shipped in BUILTIN_SCENARIOS {
        let scenario = Scenario::parse(shipped.text, shipped.name).unwrap();
        assert_eq!(scenario.name, shipped.name);
        assert!(!scenario.about.is_empty(), "{} has no description", shipped.name);
        assert!(scenario.require.acked > 0, "{} would pass without a message", shipped.name);
        assert!(scenario.phase.last().unwrap().is_drain(), "{} does not drain", shipped.name);
    }
}

fn parse_error(text: &str) -> String {
    Scenario::parse(text, "mine.toml").unwrap_err().to_string()
}

#[test]
fn an_unknown_key_is_refused_with_its_line_and_the_known_ones() {
    let message = parse_error("name = \"x\"\nworklod = []\nphase = []\n");
    assert!(message.starts_with("mine.toml is not a scenario: TOML parse error at line 2"), "{message}");
    assert!(message.contains("unknown field `worklod`, expected one of `name`"), "{message}");
    let message = parse_error(
        "name = \"x\"\nworkload = [{ use = \"log\", rate = 1 }]\n\
         phase = [{ name = \"a\", secs = 1, fault = [{ do = \"kill\", tagret = \"leader\", at = \"0s\" }] }]\n",
    );
    assert!(message.contains("line 3") && message.contains("unknown field `tagret`"), "{message}");
}

#[test]
fn invalid_faults_are_rejected_with_a_reason() {
    let fault = |fault: &str| {
        parse_error(&format!(
            "name = \"x\"\nworkload = [{{ use = \"log\", rate = 1 }}]\n\
             phase = [{{ name = \"a\", secs = 1, fault = [{fault}] }}]\n"
        ))
    };
    let cases = [
        ("{ do = \"explode\", at = \"1s\" }", "unknown variant `explode`, expected one of `kill`"),
        ("{ do = \"kill\", shape = \"ring\", target = \"leader\", at = \"1s\" }", "`shape` does not apply"),
        (
            "{ do = \"partition\", shape = \"ring\", target = \"all\", at = \"1s\", for = \"1s\" }",
            "it needs at least 4",
        ),
        ("{ do = \"kill\", target = \"leeder\", at = \"1s\" }", "`leeder` is not a target"),
        ("{ do = \"kill\", target = \"leader\", at = \"soon\" }", "`soon` is not a duration"),
        ("{ do = \"kill\", at = \"1s\" }", "phase `a`, `kill`: `target` is missing"),
        ("{ do = \"kill\", target = \"leader\" }", "set exactly one of `every` and `at`"),
        ("{ do = \"kill-all\", target = \"all\", at = \"1s\" }", "`kill-all`: `target` does not apply"),
        ("{ do = \"pause\", target = \"leader\", at = \"1s\" }", "`pause`: `for` is missing"),
        ("{ do = \"kill\", target = \"node:n3\", at = \"1s\" }", "node:n3, but the nodes are n0 to n2"),
        ("{ do = \"kill\", target = \"leader\", every = \"50ms\" }", "at least 100ms"),
    ];
    for (text, expected) in cases {
        let message = fault(text);
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn a_fault_that_can_fall_after_the_end_of_its_phase_is_refused() {
    let scenario = |time: &str| {
        format!(
            "name = \"x\"\nworkload = [{{ use = \"log\", rate = 1 }}]\n\
             phase = [{{ name = \"a\", secs = 10, fault = [{{ do = \"kill-all\", {time} }}] }}]\n"
        )
    };
    for time in ["at = \"90s\"", "at = \"10s\"", "at = \"8s+-3s\"", "every = \"15s\"", "every = \"8s+-3s\""] {
        let message = parse_error(&scenario(time));
        assert!(message.contains("but the phase ends after 10s"), "{time}: {message}");
    }
    Scenario::parse(&scenario("at = \"8s+-1s\""), "mine.toml").unwrap();
    Scenario::parse(TEMPLATE, "my-scenario.toml").unwrap();
}

#[test]
fn a_check_that_the_cluster_is_not_set_up_for_is_refused() {
    let message = parse_error(
        "name = \"x\"\nworkload = [{ use = \"log\", rate = 1 }, { use = \"unsigned\", rate = 1 }]\n\
         phase = [{ name = \"a\", secs = 1 }]\nrequire = { expired = 1 }\n",
    );
    assert!(message.contains("workload `unsigned` needs cluster.access"), "{message}");
    assert!(message.contains("require.expired needs cleanFileForciblyEnable"), "{message}");
}

#[test]
fn only_the_log_workload_may_set_connect() {
    let scenario = |nodes: usize, more: &str| {
        format!(
            "name = \"x\"\ncluster = {{ nodes = {nodes} }}\nworkload = [{{ use = \"log\", rate = 1 {more}\n\
             phase = [{{ name = \"a\", secs = 1 }}]\n"
        )
    };
    let followers = ", connect = \"followers\", in_flight = 8 }]";
    let parsed = Scenario::parse(&scenario(3, followers), "mine.toml").unwrap();
    assert_eq!((parsed.workload[0].connect, parsed.workload[0].in_flight), (Connect::Followers, 8));
    assert!(parse_error(&scenario(1, followers)).contains("needs more than one node"));
    let message = parse_error(&scenario(3, "}, { use = \"pop\", rate = 1, in_flight = 8 }]"));
    assert!(message.contains("workload `pop`: `in_flight` and `connect` apply only to `log`"), "{message}");
    assert!(parse_error(&scenario(3, ", in_flight = 0 }]")).contains("workload.in_flight is 0"));
}

#[test]
fn faults_and_workloads_must_fit_the_client_path() {
    let scenario = |clients: &str, connect: &str| {
        format!(
            "name = \"x\"\ncluster = {{ clients = \"{clients}\" }}\n\
             workload = [{{ use = \"log\", rate = 1, connect = \"{connect}\" }}]\n\
             phase = [{{ name = \"a\", secs = 1, fault = [{{ do = \"stop-proxy\", at = \"0s\" }}] }}]\n"
        )
    };
    Scenario::parse(&scenario("proxy", "any"), "mine.toml").unwrap();
    let message = parse_error(&scenario("direct", "any"));
    assert!(message.contains("fault `stop-proxy` needs cluster.clients = \"proxy\""), "{message}");
    let message = parse_error(&scenario("proxy", "followers"));
    assert!(message.contains("needs cluster.clients = \"direct\""), "{message}");
}

#[test]
fn a_member_change_needs_one_target_and_direct_links() {
    let message = parse_error(
        "name = \"x\"\nworkload = [{ use = \"log\", rate = 1 }]\nphase = [{ name = \"a\", secs = 1, fault = [\
         { do = \"remove-member\", target = \"all\", at = \"0s\" }, { do = \"swizzle\", at = \"0s\", for = \"1s\" }] }]\n",
    );
    assert!(message.contains("fault `remove-member` cannot be combined with network faults"), "{message}");
    assert!(message.contains("`target` must be a single node"), "{message}");
}

#[test]
fn all_problems_are_reported_at_once() {
    let message = parse_error(
        "name = \"x\"\ncluster = { nodes = 7 }\nworkload = [{ use = \"log\", rate = 0 }]\n\
         phase = [{ name = \"drain\", secs = 1 }, { name = \"b\" }]\nrequire = { faults = { pause = 1 } }\n",
    );
    assert_eq!(
        message.lines().collect::<Vec<_>>(),
        [
            "mine.toml cannot be run:",
            "  cluster.nodes is 7; it must be between 1 and 6",
            "  workload.rate is 0; it must be between 1 and 100000",
            "  phase `drain` must be the last one",
            "  phase `b` has neither `secs` nor `recover_within`",
            "  require.faults names `pause`, but no phase injects it",
        ]
    );
}

//! Black-box tests of the binary: exit codes, messages and RocketMQ's command names.

#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests may panic, and write their own files"
)]

mod admin;
mod advice;
mod bench;
mod demo;
mod examples;
mod foreign;
mod help;
mod isolated;
mod logs;
mod ready;
mod server;
mod settings;
mod unread;
mod up;
mod volumes;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use platform::PortBlock;

const TRIREME: &str = env!("CARGO_BIN_EXE_trireme");

fn run(program: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(program);
    command.args(args).env_remove("NAMESRV_ADDR").env_remove("TRIREME_PARENT").stdin(Stdio::null());
    command.output().unwrap()
}

fn check(args: &[&str], code: i32, on_stdout: &str, on_stderr: &str) {
    let output = run(Path::new(TRIREME), args);
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let details =
        format!("trireme {args:?} ended with {:?}\nstdout: {stdout}\nstderr: {stderr}", output.status.code());
    assert_eq!(output.status.code(), Some(code), "{details}");
    assert!(stdout.contains(on_stdout), "{details}\nwithout {on_stdout}");
    assert!(stderr.contains(on_stderr), "{details}\nwithout {on_stderr}");
}

#[test]
fn prints_help_and_version() {
    check(&["--help"], 0, "a RocketMQ-compatible message broker", "");
    for command in ["up", "namesrv", "broker"] {
        check(&[command, "--help"], 0, "Example", "");
        check(&["-h"], 0, command, "");
    }
    check(&["admin", "--help"], 0, "Usage: trireme admin", "");
    check(&["chaos", "--help"], 0, "trireme chaos list", "");
    check(&["chaos", "list"], 0, "kill-leader", "");
    check(&["version"], 0, concat!("trireme ", env!("CARGO_PKG_VERSION")), "");
    check(&["--version"], 0, concat!("trireme ", env!("CARGO_PKG_VERSION")), "");
}

#[test]
fn samples_are_embedded_in_the_binary() {
    let listed = run(Path::new(TRIREME), &["conf"]);
    let listed = String::from_utf8(listed.stdout).unwrap();
    let names: Vec<&str> = listed.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(names.len() >= 16 && names.contains(&"mqbroker"), "{listed}");
    let dir = tempfile::tempdir().unwrap();
    for name in names {
        let sample = run(Path::new(TRIREME), &["conf", name]);
        assert!(sample.status.success() && !sample.stdout.is_empty(), "{name}");
        let program = ["namesrv", "proxy"].into_iter().find(|role| name.contains(role)).unwrap_or("broker");
        let kind = Path::new(name).extension().and_then(std::ffi::OsStr::to_str);
        if ["haproxy.cfg", "keepalived.conf"].contains(&name) {
            assert!(String::from_utf8(sample.stdout).unwrap().contains("/is-leader"), "{name}");
        } else if ["alerts", "grafana"].contains(&name) {
            assert!(String::from_utf8(sample.stdout).unwrap().contains("rocketmq_raft_ready"), "{name}");
        } else if kind == Some("conf") {
            let file = dir.path().join("sample.conf");
            std::fs::write(&file, &sample.stdout).unwrap();
            // A group's sample cannot supply its networks or its secret.
            let code = i32::from(name.starts_with("broker-a"));
            check(&[program, "-c", file.to_str().unwrap(), "-p"], code, "listenPort=", "");
        } else if kind == Some("service") {
            assert!(String::from_utf8(sample.stdout).unwrap().contains(&format!("trireme {program} -c")));
        } else if name.starts_with("mq") {
            let script = dir.path().join(name);
            std::fs::write(&script, &sample.stdout).unwrap();
            let (argument, expected) = match name {
                "mqadmin" => ("--help", "Usage: mqadmin"),
                "mqproxy" => ("--help", "-pc FILE"),
                "mqnamesrv" => ("-p", "listenPort=9876"),
                _ => ("-p", "listenPort=10911"),
            };
            let output = run(Path::new("sh"), &[script.to_str().unwrap(), argument]);
            assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{name}: {output:?}");
        } else {
            assert!(String::from_utf8(sample.stdout).unwrap().contains("consumerProgress"), "{name}");
        }
    }
    check(&["conf", "brokr.conf"], 1, "", "unknown sample \"brokr.conf\"");
}

#[test]
fn usage_errors_exit_with_2() {
    check(&[], 2, "", "Usage: trireme <COMMAND>");
    check(&["row"], 2, "", "unrecognized subcommand 'row'");
    check(&["up", "--nodes", "2"], 2, "", "[possible values: 1, 3, 5]");
    check(&["broker", "--colour"], 2, "", "unexpected argument '--colour'");
}

#[test]
fn startup_errors_are_explained_and_exit_with_1() {
    let dir = tempfile::tempdir().unwrap();
    let conf = dir.path().join("broker.conf");
    std::fs::write(&conf, "listenPort=nine\n\nflushDiskType=MAYBE\n").unwrap();
    let conf = conf.to_str().unwrap();
    check(
        &["broker", "-c", "missing.conf"],
        1,
        "",
        "trireme: cannot read the configuration missing.conf: No such file",
    );
    check(
        &["namesrv", "-c", "missing.conf"],
        1,
        "",
        "trireme: cannot read the configuration missing.conf: No such file",
    );
    let lines = [
        format!("{conf} line 1: invalid value \"nine\" for listenPort; expected an integer from 3 to 65535"),
        format!(
            "{conf} line 3: invalid value \"MAYBE\" for flushDiskType; expected SYNC_FLUSH or ASYNC_FLUSH"
        ),
    ];
    for line in &lines {
        check(&["broker", "-c", conf], 1, "", line);
    }
    // Any of these would otherwise start a standalone node, without replication.
    let wrong_file = dir.path().join("strange.conf");
    for (text, expected) in [
        ("", "is not a broker configuration: it sets no properties"),
        ("color=red\nshape=round\n", "none of its 2 properties is known (the first is \"color\")"),
        (
            "brokerName=a\nenableDLegerCommitLog = tru\n",
            "strange.conf line 2: invalid value \"tru\" for enableDLegerCommitLog; expected true or false",
        ),
        (
            "dLegerPeers=n0-a:1;n1-b:1;n2-c:1\n",
            "enableDLegerCommitLog is not set, so nothing would be replicated",
        ),
    ] {
        std::fs::write(&wrong_file, text).unwrap();
        check(&["broker", "-c", wrong_file.to_str().unwrap()], 1, "", expected);
    }
    check(&["broker", "--set", "nonsense"], 1, "", "--set nonsense: expected key=value");
    check(&["up", "--dir", conf], 1, "", "trireme: cannot create the directory");
}

#[test]
fn the_effective_configuration_is_printed_as_a_property_file() {
    check(&["broker", "-p", "--set", "listenPort=20911"], 0, "\nlistenPort=20911\n", "");
    check(&["broker", "-m", "-n", "a:1;b:2"], 0, "\nnamesrvAddr=a:1;b:2\n", "");
    check(&["broker", "-p", "--set", "lisenPort=1"], 1, "", "did you mean listenPort?");
    check(&["namesrv", "-p"], 0, "listenPort=9876\n", "");
}

#[test]
fn every_sample_is_accepted() {
    let conf = Path::new(env!("CARGO_MANIFEST_DIR")).join("../conf");
    for (command, name, line) in [
        ("namesrv", "namesrv.conf", "listenPort=9876\n"),
        ("proxy", "proxy.conf", "listenPort=9876\n"),
        ("broker", "broker.conf", "brokerName=broker-a\n"),
        ("broker", "broker-a-n0.conf", "dLegerSelfId=n0\n"),
        ("broker", "broker-a-n1.conf", "dLegerSelfId=n1\n"),
        ("broker", "broker-a-n2.conf", "dLegerSelfId=n2\n"),
        ("broker", "dledger/broker-n2.conf", "listenPort=30931\n"),
    ] {
        let path = conf.join(name);
        let mut args = vec![command, "-p", "-c", path.to_str().unwrap()];
        // A sample cannot supply a group's networks or its secret.
        if name.starts_with("broker-a") {
            assert_eq!(run(Path::new(TRIREME), &args).status.code(), Some(1), "{name}");
            args.extend(["--set=clientNetworks=10.0.0.0/16", "--set=peerSecret=three banks of oars"]);
        }
        let output = run(Path::new(TRIREME), &args);
        let (stdout, stderr) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && stdout.contains(line), "{name}: {stdout}{stderr}");
        assert_eq!(stderr.is_empty(), !name.starts_with("dledger"), "{name}: {stderr}");
    }
}

#[test]
fn runs_under_rocketmq_command_names() {
    let dir = tempfile::tempdir().unwrap();
    for (name, line) in
        [("mqbroker", "brokerClusterName=DefaultCluster\n"), ("mqnamesrv", "listenPort=9876\n")]
    {
        let link = dir.path().join(name);
        std::os::unix::fs::symlink(TRIREME, &link).unwrap();
        let output = run(&link, &["-p"]);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains(line), "{name} -p says\n{stdout}");
    }
}

#[test]
fn up_names_the_port_that_is_taken_and_starts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // Find an offset where only n2's peer port is taken. Other tests may be using some of the ports.
    let reported = (100..1_000).step_by(37).find_map(|offset| {
        let _taken = TcpListener::bind(("127.0.0.1", 30935 + offset)).ok()?;
        let args = ["up", "--dir", data.to_str().unwrap(), "--port-offset", &offset.to_string()];
        let output = run(Path::new(TRIREME), &args);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let expected = format!("port {} is in use (n2: peers)", 30935 + offset);
        String::from_utf8_lossy(&output.stderr).contains(&expected).then_some(())
    });
    assert!(reported.is_some(), "the port that is taken was never named");
    assert!(!data.join("up.json").exists() && !data.join("n0").exists());
}

/// An orchestrator that starts nodes one at a time waits for the first to be ready, yet a new group needs all
/// of them.
#[test]
fn a_node_is_ready_when_only_the_others_are_missing() {
    let dir = tempfile::tempdir().unwrap();
    let ports = PortBlock::claim().unwrap();
    // The VIP port is two below the client port.
    let (listen, http, peers) = (ports.port(3), ports.port(5), [6, 7, 8].map(|index| ports.port(index)));
    let members = (0..3).map(|n| format!("n{n}-127.0.0.1:{}", peers[n])).collect::<Vec<_>>().join(";");
    let (conf, log) = (dir.path().join("broker.conf"), dir.path().join("broker.log"));
    let text = format!(
        "brokerName=g\nenableDLegerCommitLog=true\ndLegerGroup=g\ndLegerSelfId=n0\ndLegerPeers={members}\nlistenPort={listen}\n\
         httpPort={http}\ngrpcServerPort=0\nbrokerIP1=127.0.0.1\nbindAddress=127.0.0.1\nstorePathRootDir={}\n",
        dir.path().join("store").display()
    );
    std::fs::write(&conf, text).unwrap();
    let mut child = Command::new(TRIREME)
        .args(["broker", "-c", conf.to_str().unwrap()])
        .env("TRIREME_PARENT", std::process::id().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let mut first_line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut first_line).unwrap();
    assert!(first_line.contains("boot success"), "{first_line}{}", std::fs::read_to_string(&log).unwrap());
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut response = String::new();
    while !(response.contains(" 200 ") && response.contains("start the others")) {
        assert!(Instant::now() < deadline, "/readyz says {response}");
        let mut connection = TcpStream::connect(("127.0.0.1", http)).unwrap();
        connection.write_all(b"GET /readyz HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").unwrap();
        // The connection stays open, so this is also the polling interval.
        connection.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let mut bytes = Vec::new();
        let _ = connection.read_to_end(&mut bytes);
        response = String::from_utf8(bytes).unwrap();
    }
    // The node might as well be a wiped member that is cut off, so the strict check must fail.
    check(&["ready", "--port", &http.to_string()], 1, "", "start the others");
    drop(child.stdin.take());
    child.wait().unwrap();
}

#[test]
fn a_child_exits_when_its_parent_closes_the_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let kv = format!("kvConfigPath={}", dir.path().join("kv.json").display());
    let mut child = Command::new(TRIREME)
        .args(["namesrv", "--set", "listenPort=0", "--set", "httpPort=0", "--set", "bindAddress=127.0.0.1"])
        .args(["--set", &kv])
        .env("TRIREME_PARENT", std::process::id().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdin.take());
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    child.wait().unwrap();
    assert!(stderr.contains("parent process has exited"), "{stderr}");
}

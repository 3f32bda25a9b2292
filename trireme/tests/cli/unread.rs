//! A node whose output pipe is full or closed keeps serving, and still shuts down on request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use platform::PortBlock;

use crate::TRIREME;

/// How many times to poll for a condition.
const POLLS_MAX: usize = 600;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standalone node that logs more per second than a pipe holds. Killed on drop.
struct Node {
    child: Child,
    http: String,
    _ports: PortBlock,
    _dir: tempfile::TempDir,
}

impl Node {
    fn start() -> Self {
        let (ports, dir) = (PortBlock::claim().unwrap(), tempfile::tempdir().unwrap());
        let (port, http) = (ports.port(5), format!("127.0.0.1:{}", ports.port(7)));
        let set = [
            format!("storePathRootDir={}", dir.path().display()),
            format!("listenPort={port}"),
            "grpcServerPort=0".to_owned(),
            "bindAddress=127.0.0.1".to_owned(),
            "brokerIP1=127.0.0.1".to_owned(),
            "mappedFileSizeCommitLog=33554432".to_owned(),
        ];
        let mut command = Command::new(TRIREME);
        command.arg("broker").args(set.iter().flat_map(|pair| ["--set", pair]));
        command.env_remove("NAMESRV_ADDR").env_remove("TRIREME_PARENT");
        command.env("TRIREME_LOG", "trace,openraft=trace").stdin(Stdio::null());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Self { child, http, _ports: ports, _dir: dir }
    }

    /// The response to `GET path`, if it arrives within five seconds.
    fn get(&self, path: &str) -> Option<String> {
        let mut socket = TcpStream::connect(&self.http).ok()?;
        socket.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
        socket.write_all(format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.http).as_bytes()).ok()?;
        let mut response = String::new();
        socket.read_to_string(&mut response).ok()?;
        response.starts_with("HTTP/1.0 200").then_some(response)
    }

    fn lost_lines(&self) -> Option<f64> {
        let metrics = self.get("/metrics")?;
        let line = metrics.lines().find(|line| line.starts_with("rocketmq_log_lines_lost_total{"))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    /// Waits until log lines are dropped, which shows that the pipe is blocked, then checks that the node
    /// responds.
    fn assert_serves_while_dropping_logs(&self) {
        eventually("lost lines", || self.lost_lines().filter(|lost| *lost > 100.0));
        assert!(self.get("/leader").expect("a response from /leader").contains("\"linearizable\":true"));
    }

    fn assert_stops(mut self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        let status = eventually("the process to exit", || self.child.try_wait().unwrap());
        assert!(status.success(), "{status}");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it has usually exited already
        let _ = self.child.wait();
    }
}

fn eventually<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    for _ in 0..POLLS_MAX {
        if let Some(value) = probe() {
            return value;
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
    panic!("timed out waiting for {what}")
}

#[test]
fn a_full_stderr_does_not_block_the_node() {
    let node = Node::start();
    node.assert_serves_while_dropping_logs();
    node.assert_stops();
}

#[test]
fn a_closed_stderr_does_not_stop_the_node() {
    let mut node = Node::start();
    drop((node.child.stdout.take(), node.child.stderr.take()));
    node.assert_serves_while_dropping_logs();
    node.assert_stops();
}

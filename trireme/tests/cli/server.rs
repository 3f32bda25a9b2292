//! A name server, a proxy or a node as a child process, for tests of its HTTP port and its output.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use platform::PortBlock;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{TRIREME, run};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running server, killed on drop.
pub(crate) struct Server {
    child: Child,
    pub(crate) http_port: u16,
    pub(crate) conf: PathBuf,
    dir: tempfile::TempDir,
    _ports: PortBlock,
}

impl Server {
    /// Starts `role` with `properties` added to its file, and waits for its HTTP port. A proxy gets a name
    /// server that does not exist, and `{peers}` stands for a group whose other members do not exist either.
    pub(crate) fn start(role: &str, properties: &str, variables: &[(&str, &str)]) -> Self {
        let (ports, dir) = (PortBlock::claim().unwrap(), tempfile::tempdir().unwrap());
        let (port, http_port, conf) = (ports.port(5), ports.port(7), dir.path().join("server.conf"));
        let own = match role {
            "broker" => format!(
                "storePathRootDir=store\nbrokerIP1=127.0.0.1\nmappedFileSizeCommitLog=8388608\ngrpcServerPort={}",
                ports.port(8)
            ),
            "namesrv" => format!("httpPort={http_port}\nkvConfigPath=kv.json"),
            _ => format!("httpPort={http_port}\nnamesrvAddr=127.0.0.1:{}", ports.port(9)),
        };
        let peers = [0, 1, 2].map(|index| format!("n{index}-127.0.0.1:{}", ports.port(10 + index))).join(";");
        let properties = properties.replace("{peers}", &peers);
        std::fs::write(&conf, format!("bindAddress=127.0.0.1\nlistenPort={port}\n{own}\n{properties}\n"))
            .unwrap();
        let output = |name| std::fs::File::create(dir.path().join(name)).unwrap();
        let mut command = Command::new(TRIREME);
        command
            .args([role, "-c"])
            .arg(&conf)
            .current_dir(dir.path())
            .env_clear()
            .envs(variables.iter().copied());
        let child =
            command.stdin(Stdio::null()).stdout(output("stdout")).stderr(output("stderr")).spawn().unwrap();
        let server = Self { child, http_port, conf, dir, _ports: ports };
        server.wait_for("the HTTP port", || TcpStream::connect(server.http_addr()).is_ok());
        server
    }

    pub(crate) fn http_addr(&self) -> String {
        format!("127.0.0.1:{}", self.http_port)
    }

    /// Sends a request such as `GET /events` with this `Host` header. Returns the status and the JSON body.
    pub(crate) fn request(&self, request: &str, host: &str) -> (u16, Value) {
        let mut socket = TcpStream::connect(self.http_addr()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.write_all(format!("{request} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    /// Runs `trireme ready` against the HTTP port.
    pub(crate) fn ready(&self, args: &[&str]) -> Output {
        run(Path::new(TRIREME), &[&["ready", "--port", &self.http_port.to_string()], args].concat())
    }

    /// What the server has written to `stdout` or `stderr` so far.
    pub(crate) fn output(&self, stream: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(stream)).unwrap()
    }

    pub(crate) fn wait_for(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition() {
            assert!(Instant::now() < deadline, "timed out waiting for {what}:\n{}", self.output("stderr"));
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Shuts the server down cleanly.
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert!(self.child.wait().unwrap().success(), "{}", self.output("stderr"));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

//! Runs the examples of the `client` crate against `trireme up`.

use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::TRIREME;

/// How long to wait for the group to start or an example to exit.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The port offsets to try. The highest base port is n2's 30937.
const PORT_OFFSETS: Range<u16> = 1_040..1_820;
/// A group's ports span 39 numbers, apart from the name server's and the proxy's gRPC port.
const PORT_OFFSET_STEP: u16 = 40;

/// Name, arguments after the name server address, and expected output.
const EXAMPLES: &[(&str, &[&str], &str)] = &[
    ("producer", &["TopicTest", "50"], "\n50 messages stored\n"),
    ("consumer", &["TopicTest", "*", "8"], "\n50 messages received\n"),
    ("ordered", &[], "all steps received: 0 out of order, "),
    ("many", &[], "1000 of 1000 asynchronous sends stored\n"),
    ("pull", &[], "100 messages polled"),
    ("broadcast", &[], "the first member received 50 and the second 50\n"),
    ("retry", &[], "b\"hopeless\" is in %DLQ%example_hesitant\n"),
    ("admin", &[], "1 messages have the key"),
];

/// `trireme up` in a temporary directory, stopped on drop.
pub(crate) struct Group {
    up: Child,
    pub(crate) namesrv: String,
    pub(crate) port_offset: u16,
    dir: Arc<tempfile::TempDir>,
    /// The lines that `up` prints after the leader's line.
    lines: mpsc::Receiver<String>,
}

impl Group {
    /// Starts a group with the default options.
    pub(crate) fn start() -> Self {
        Self::start_with(Path::new(TRIREME), &Arc::new(tempfile::tempdir().unwrap()), &[])
    }

    /// Tries the next offset if a port is taken. No offset is used twice, since a group that is starting on
    /// the same ports could be mistaken for this one. All ports are below the ephemeral range.
    pub(crate) fn start_with(program: &Path, dir: &Arc<tempfile::TempDir>, args: &[&str]) -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(PORT_OFFSETS.start);
        let offsets = std::iter::repeat_with(|| NEXT.fetch_add(PORT_OFFSET_STEP, Ordering::Relaxed));
        let mut offsets = offsets.take_while(|offset| PORT_OFFSETS.contains(offset));
        offsets.find_map(|offset| Self::start_at(program, dir, args, offset)).expect("free ports")
    }

    /// The contents of `up.json`.
    pub(crate) fn state(&self) -> serde_json::Value {
        serde_json::from_slice(&std::fs::read(self.dir.path().join("data/up.json")).unwrap()).unwrap()
    }

    /// Waits for the next output line that contains `text`.
    pub(crate) fn wait_for_line(&self, text: &str) -> String {
        let mut lines = std::iter::from_fn(|| self.lines.recv_timeout(TIMEOUT).ok());
        lines.find(|line| line.contains(text)).unwrap_or_else(|| panic!("no line with {text:?}"))
    }

    /// Stops the group as Ctrl-C would, and returns the rest of its output.
    pub(crate) fn stop(mut self) -> Vec<String> {
        stop(&self.up);
        let lines = std::iter::from_fn(|| self.lines.recv_timeout(TIMEOUT).ok()).collect();
        assert!(self.up.wait().unwrap().success(), "{lines:?}");
        lines
    }

    /// Returns `None` if the group failed to start because a port is taken.
    pub(crate) fn start_at(
        program: &Path,
        dir: &Arc<tempfile::TempDir>,
        args: &[&str],
        offset: u16,
    ) -> Option<Self> {
        let mut up = Command::new(program)
            .args(["up", "--port-offset", &offset.to_string(), "--dir"])
            .arg(dir.path().join("data"))
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(up.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        // Read to the end, so that `up` can always write.
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = sender.send(line); // the receiver may be gone
            }
        });
        let group = Self {
            up,
            namesrv: format!("127.0.0.1:{}", 9_876 + offset),
            port_offset: offset,
            dir: Arc::clone(dir),
            lines,
        };
        loop {
            match group.lines.recv_timeout(TIMEOUT) {
                Ok(line) if line.contains("(leader)") => return Some(group),
                Ok(_) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                Err(mpsc::RecvTimeoutError::Timeout) => panic!("no leader within {TIMEOUT:?}"),
            }
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // The pid of a child that was waited for may belong to another process by now.
        if matches!(self.up.try_wait(), Ok(None)) {
            stop(&self.up);
            let _ = self.up.wait(); // it may have exited already
        }
    }
}

/// Sends SIGTERM.
fn stop(child: &Child) {
    let pid = rustix::process::Pid::from_child(child);
    let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM); // it may have exited already
}

/// Runs an example and returns its output. Panics if it fails.
fn run(program: &Path, args: &[&str]) -> String {
    let mut child =
        Command::new(program).args(args).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdout = child.stdout.take().unwrap();
    let (done, output) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = String::new();
        stdout.read_to_string(&mut text).unwrap();
        done.send(text).unwrap();
    });
    let output = output.recv_timeout(TIMEOUT).unwrap_or_else(|_| {
        stop(&child);
        panic!("{} did not exit within {TIMEOUT:?}", program.display())
    });
    assert!(child.wait().unwrap().success(), "{} printed {output}", program.display());
    output
}

#[test]
fn every_example_runs_as_written_and_ends_by_itself() {
    let examples = harness::binary::build(&["--examples"]).unwrap().join("examples");
    let group = Group::start();
    // Run in parallel: apart from the first two, each has its own topic and group.
    std::thread::scope(|scope| {
        for (name, args, expected) in EXAMPLES {
            let (program, namesrv) = (examples.join(name), group.namesrv.as_str());
            scope.spawn(move || {
                let output = run(&program, &[&[namesrv], *args].concat());
                assert!(output.contains(expected), "{name} printed\n{output}\nwithout {expected}");
            });
        }
    });
}

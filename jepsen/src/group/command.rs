//! The operator's shell commands, and the placeholders that they may contain.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::Command;
use tokio::time::timeout;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// How many trailing lines of a failed command's output go into the error.
const ERROR_LINES: usize = 3;

/// The values of the placeholders for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placeholders {
    /// `{node}`: the node's name, such as `n1`.
    pub name: String,
    /// `{addr}`: the node's client address.
    pub addr: String,
}

impl Placeholders {
    /// Replaces the placeholders in `template`. Other braces are left for the shell.
    pub fn expand(&self, template: &str) -> String {
        let (host, port) = self.addr.rsplit_once(':').unwrap_or((&self.addr, ""));
        let digits = self.name.trim_start_matches(|c: char| !c.is_ascii_digit());
        template
            .replace("{node}", &self.name)
            .replace("{number}", digits)
            .replace("{host}", host)
            .replace("{port}", port)
            .replace("{addr}", &self.addr)
    }
}

/// Runs a command and waits for it to exit.
///
/// # Errors
/// If it times out or exits with a nonzero status. The error includes the end of its output.
pub async fn run(command: &str) -> Result<()> {
    let child = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // A separate process group keeps Ctrl-C from interrupting the command.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .context("failed to start `sh`")?;
    let result = timeout(COMMAND_TIMEOUT, child.wait_with_output()).await;
    let output =
        result.with_context(|| format!("`{command}` is still running after {COMMAND_TIMEOUT:?}"))??;
    if !output.status.success() {
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        let last = lines[lines.len().saturating_sub(ERROR_LINES)..].join("; ");
        bail!("`{command}` failed with {}: {last}", output.status);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_names_its_node_and_keeps_other_braces() {
        let placeholders = Placeholders { name: "n1".to_owned(), addr: "10.0.0.7:10911".to_owned() };
        let filled = placeholders
            .expand("ssh {host} 'kill $(pgrep {node})'; echo {addr} {port} broker-{number} ${HOME} '{.x}'");
        assert_eq!(
            filled,
            "ssh 10.0.0.7 'kill $(pgrep n1)'; echo 10.0.0.7:10911 10911 broker-1 ${HOME} '{.x}'"
        );
    }

    #[tokio::test]
    async fn a_failed_command_is_reported_with_its_last_lines() {
        run("true").await.unwrap();
        let error = run("echo one; echo two; echo three; echo no such pod >&2; exit 3").await.unwrap_err();
        let error = error.to_string();
        assert!(error.contains("exit status: 3: two; three; no such pod"), "{error}");
    }
}

//! A preflight check that the plan's ports are free.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use platform::Net;

use super::plan::Plan;

/// How long the children of a just-killed `up` may take to release their ports.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Checks every address that the plan listens on.
///
/// # Errors
/// Names the first address that is unavailable, and suggests a fix.
pub(crate) async fn check(net: &dyn Net, plan: &Plan) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + PORT_RELEASE_TIMEOUT;
    for process in plan.processes() {
        for (purpose, addr) in &process.listeners {
            while let Err(error) = net.listen(*addr).await.map(drop) {
                let is_last_attempt = tokio::time::Instant::now() >= deadline;
                if error.kind() != io::ErrorKind::AddrInUse || is_last_attempt {
                    anyhow::bail!(describe_error(&process.name, purpose, *addr, &error));
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
    Ok(())
}

fn describe_error(name: &str, purpose: &str, addr: SocketAddr, error: &io::Error) -> String {
    let (port, ip) = (addr.port(), addr.ip());
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "port {port} is in use ({name}: {purpose}); stop the process that holds it, or shift all ports \
             with --port-offset N"
        ),
        io::ErrorKind::PermissionDenied => {
            format!("no permission to listen on port {port} ({name}: {purpose})")
        }
        io::ErrorKind::AddrNotAvailable => format!("{ip} is not an address of this machine; see --host"),
        _ => format!("cannot listen on {addr} ({name}: {purpose}): {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use platform::TokioNet;
    use std::path::Path;

    fn plan(args: &[&str]) -> Plan {
        let args = ["trireme", "up"].iter().chain(args);
        let crate::cli::Command::Up(args) = crate::cli::Cli::parse_from(args).command else { panic!() };
        Plan::new(&args, Path::new("/d"), Path::new("/bin/trireme"), 3).unwrap().0
    }

    #[tokio::test]
    async fn a_port_in_use_is_reported_with_its_purpose() {
        // Find an offset whose ports are free: other tests run on this machine too.
        for offset in (11_000..24_000).step_by(97) {
            let plan = plan(&["--port-offset", &offset.to_string()]);
            if check(&TokioNet, &plan).await.is_err() {
                continue;
            }
            let Ok(taken) = TokioNet.listen(plan.nodes[1].http).await else { continue };
            let port = taken.local_addr().port();
            let error = check(&TokioNet, &plan).await.unwrap_err().to_string();
            assert!(
                error.starts_with(&format!(
                    "port {port} is in use (n1: HTTP); stop the process that holds it"
                )),
                "{error}"
            );
            return;
        }
        panic!("no free range of ports");
    }

    #[tokio::test]
    async fn a_non_local_address_is_reported() {
        let error = check(&TokioNet, &plan(&["--host", "192.0.2.1"])).await.unwrap_err().to_string();
        assert_eq!(error, "192.0.2.1 is not an address of this machine; see --host");
    }
}

//! `trireme ready`: a readiness probe for images that have no HTTP client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use platform::{Platform, Sink};
use settings::{Reader, Vocabulary};
use tokio::time::{Instant, sleep};
use web::client::{self, HttpResponse, TransportError};

use crate::cli::ReadyArgs;
use crate::{java_options, machine, property_file};

const PATH: &str = "/readyz";
/// Servers other than nodes ignore the query.
const STRICT_PATH: &str = "/readyz?strict=1";
/// A node's default HTTP port, relative to its client port.
const HTTP_PORT_OFFSET: u16 = 2;
/// A server that takes longer is paused or overloaded.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Anything longer comes from some other server.
const REASON_CHARS_MAX: usize = 500;

/// The server to ask.
struct Target {
    addr: String,
    /// Whether the server is known to reject plaintext.
    requires_tls: bool,
    /// Accepts any server certificate: the connection stays on this machine, and carries no secret.
    tls: tls::ClientSettings,
}

/// Succeeds as soon as the server is ready.
///
/// # Errors
/// With the reason, if it is not ready by the end of `--wait`.
pub(crate) fn run(args: &ReadyArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let target = Target::read(args, &platform)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let deadline = Instant::now() + Duration::from_secs(args.wait.into());
        while let Err(error) = target.probe(&platform).await {
            if Instant::now() >= deadline {
                return Err(error.context("not ready"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Sink::stdout().line("ready");
        Ok(ExitCode::SUCCESS)
    })
}

impl Target {
    /// Reads only the properties that locate the HTTP port, since a node's file may be incomplete without
    /// its `--set` options.
    fn read(args: &ReadyArgs, platform: &Platform) -> anyhow::Result<Self> {
        let home = machine::home();
        let mut properties = property_file::read(&*platform.disk, args.config.as_deref())?;
        if args.config.is_some() {
            java_options::merge(&*platform.disk, &mut properties, &home)?;
        }
        let mut reader = Reader::new(properties, Vocabulary::default(), &home);
        let bind = reader.ip("bindAddress", Ipv4Addr::LOCALHOST.into());
        let ip = match reader.ip("httpAddress", bind) {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let listen_port = reader.integer("listenPort", 10_911, 0..=65_535, "") as u16;
        let default_port = listen_port.checked_add(HTTP_PORT_OFFSET).unwrap_or(0);
        let http_port = reader.integer("httpPort", default_port.into(), 0..=65_535, "") as u16;
        let (server, client) =
            (tls::ServerSettings::read(&mut reader), tls::ClientSettings::read(&mut reader));
        reader.finish()?;
        let port = args.port.unwrap_or(http_port);
        if port == 0 {
            bail!("the configuration disables HTTP (httpPort=0), so there is no {PATH} to ask");
        }
        let identity = client.and_then(|client| client.identity).or(server.identity);
        let identity = identity.filter(|_| server.client_auth == tls::ClientAuth::Require);
        Ok(Self {
            addr: SocketAddr::new(ip, port).to_string(),
            requires_tls: server.mode == tls::Mode::Enforcing,
            tls: tls::ClientSettings { trust: None, identity },
        })
    }

    async fn probe(&self, platform: &Platform) -> anyhow::Result<()> {
        let response = self.get(platform).await?;
        if !response.is_ok() {
            bail!("{}", reason(&response));
        }
        Ok(())
    }

    /// Tries plaintext first, and TLS if the server accepts the connection but does not speak HTTP on it.
    async fn get(&self, platform: &Platform) -> anyhow::Result<HttpResponse> {
        if !self.requires_tls {
            match client::get(&*platform.net, &self.addr, STRICT_PATH, REQUEST_TIMEOUT).await {
                Err(error) if matches!(error.reason, TransportError::Http(_)) => {}
                result => return Ok(result?),
            }
        }
        let net = tls::wrap_client(platform.net.clone(), &self.tls, platform)?;
        let response = client::get(&*net, &self.addr, STRICT_PATH, REQUEST_TIMEOUT).await;
        if self.requires_tls {
            return Ok(response?);
        }
        response.context(
            "neither plaintext nor TLS works; check the port, or pass -c FILE if the server requires a client \
             certificate",
        )
    }
}

/// Why the server is not ready, on one line. Nodes respond with JSON, and proxies with text.
fn reason(response: &HttpResponse) -> String {
    let body = response.json();
    let text = body["reason"].as_str().or_else(|| body.as_str()?.strip_prefix("not ready: "));
    let Some(text) = text else { return format!("{PATH} returned status {}", response.status) };
    text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_one_line_for_every_kind_of_server() {
        for (status, body, expected) in [
            (503, r#"{"ready":false,"reason":"no leader\nis\u001bknown"}"#, "no leader is known"),
            (503, "not ready: shutting down\n", "shutting down"),
            (404, "<html>", "/readyz returned status 404"),
        ] {
            assert_eq!(reason(&HttpResponse { status, body: body.into() }), expected);
        }
    }
}

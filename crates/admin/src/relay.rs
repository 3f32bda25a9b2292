//! HTTP requests to nodes that only their group's address leads to. A node of the group makes them on our behalf.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{bail, ensure};
use client::Admin;
use client::protocol::{Command, RequestCode, ResponseCode};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use platform::{Connection, Listener, Net};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use web::views::Status;

const BUFFER_BYTES: usize = 64 << 10;

/// A network on which the HTTP addresses of such nodes lead to a relay, and all others to where they always do.
pub(crate) struct RelayNet {
    direct: Arc<dyn Net>,
    admin: Arc<Admin>,
    /// The group address for each relayed HTTP address.
    relays: Mutex<BTreeMap<String, String>>,
}

impl RelayNet {
    /// `admin` signs the relayed requests.
    pub(crate) fn new(admin: Admin) -> Self {
        Self {
            direct: Arc::clone(&admin.config().platform.net),
            admin: Arc::new(admin),
            relays: Mutex::default(),
        }
    }

    /// Asks the node at the client address `addr` for the status of its peer `id`.
    pub(crate) async fn peer_status(&self, addr: &str, id: &str) -> Option<Status> {
        let request = Command::request(RequestCode::RELAY_HTTP_GET).with("node", id);
        serde_json::from_slice(&call(&self.admin, addr, request).await.ok()?.body).ok()
    }

    /// Relays to the members of the group at `address` from now on, and returns their HTTP addresses.
    pub(crate) async fn add_group(&self, address: &str) -> anyhow::Result<Vec<String>> {
        let response = call(&self.admin, address, Command::request(RequestCode::RELAY_HTTP_GET)).await?;
        let status: Status = serde_json::from_slice(&response.body)?;
        let members: BTreeMap<_, _> = status.http_addrs().collect();
        ensure!(!members.is_empty(), "the nodes behind {address} have no HTTP ports");
        self.relays.lock().extend(members.values().map(|http| ((*http).to_owned(), address.to_owned())));
        Ok(members.into_values().map(str::to_owned).collect())
    }
}

impl Net for RelayNet {
    fn authorization(&self, method: &str, path: &str) -> Option<String> {
        self.direct.authorization(method, path)
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.direct.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let Some(address) = self.relays.lock().get(addr).cloned() else { return self.direct.connect(addr) };
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(serve(server, Arc::clone(&self.admin), address, addr.to_owned()));
        let ((reader, writer), unknown) = (tokio::io::split(client), SocketAddr::from(([0; 4], 0)));
        Box::pin(std::future::ready(Ok(Connection {
            reader: Box::new(reader),
            writer: Box::new(writer),
            peer: unknown,
            local: unknown,
        })))
    }
}

/// Serves one request of this process, of which only the first line matters.
async fn serve(stream: DuplexStream, admin: Arc<Admin>, address: String, node: String) -> io::Result<()> {
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
    stream.read_line(&mut line).await?;
    let relayed = async {
        let ["GET", path, _] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!(
                "this needs a direct connection to {node}, but only the group's address {address} is reachable from here"
            )
        };
        call(
            &admin,
            &address,
            Command::request(RequestCode::RELAY_HTTP_GET).with("httpAddr", &node).with("path", path),
        )
        .await
    };
    let (status, body) = match relayed.await {
        Ok(response) => {
            (response.ext.get("status").and_then(|status| status.parse().ok()).unwrap_or(502), response.body)
        }
        // 421 tells the caller not to retry.
        Err(error) => (
            if line.starts_with("GET") { 502_u16 } else { 421 },
            json!({"error": format!("{error:#}")}).to_string().into(),
        ),
    };
    stream
        .write_all(format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n", body.len()).as_bytes())
        .await?;
    stream.write_all(&body).await
}

async fn call(admin: &Admin, address: &str, request: Command) -> anyhow::Result<Command> {
    let response = admin.ask_at(address, request).await?;
    match response.code {
        ResponseCode::SUCCESS => Ok(response),
        _ => bail!("through {address}: {}", response.remark.unwrap_or_default()),
    }
}

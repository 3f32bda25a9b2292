//! A TCP relay between the proxy and the nodes, which can break connections while the nodes stay healthy.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Connection, Net, TokioNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The nodes register this address as `brokerIP1` and listen on 127.0.0.1. The relay connects the two, port
/// by port.
pub const RELAY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The relay's behavior for a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Forward,
    /// Requests reach the node; its responses are discarded.
    DropResponses,
    /// Requests are buffered in the relay.
    HoldRequests,
    /// The proxy's side is closed, and the node does not notice.
    CloseProxySide,
    /// After [`Mode::CloseProxySide`]: the buffered requests reach the node late.
    DeliverHeld,
    /// Both sides are closed.
    Close,
}

pub struct Relay {
    mode: Arc<Mutex<watch::Sender<Mode>>>,
    _listeners: JoinSet<()>,
}

impl Relay {
    pub async fn start(node_addrs: Vec<String>) -> Self {
        let mode = Arc::new(Mutex::new(watch::Sender::default()));
        let mut listeners = JoinSet::new();
        for addr in node_addrs {
            let port = addr.parse::<SocketAddr>().unwrap().port();
            let listener = TokioNet.listen((RELAY_IP, port).into()).await.unwrap();
            let mode = mode.clone();
            listeners.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok(proxy) = listener.accept().await {
                    connections.spawn(relay(proxy, addr.clone(), mode.lock().subscribe()));
                }
            });
        }
        Self { mode, _listeners: listeners }
    }

    /// Returns control over the connections that are open now; dropping it closes them. Later ones are
    /// forwarded normally.
    pub fn capture(&self) -> watch::Sender<Mode> {
        let captured = std::mem::take(&mut *self.mode.lock());
        assert!(captured.receiver_count() > 0, "the proxy bypasses the relay");
        captured
    }
}

async fn relay(mut proxy: Connection, node_addr: String, mut modes: watch::Receiver<Mode>) -> io::Result<()> {
    let mut node = TokioNet.connect(&node_addr).await?;
    let (mut requests, mut responses) = (Vec::new(), Vec::new());
    loop {
        let is_open = tokio::select! {
            changed = modes.changed() => changed.is_ok(),
            read = proxy.reader.read_buf(&mut requests) => read? > 0,
            read = node.reader.read_buf(&mut responses) => read? > 0,
        };
        let mode = *modes.borrow();
        match mode {
            _ if !is_open => return Ok(()),
            Mode::Close => return Ok(()),
            Mode::CloseProxySide | Mode::DeliverHeld => break,
            Mode::Forward | Mode::DropResponses | Mode::HoldRequests => {}
        }
        if mode != Mode::HoldRequests {
            node.writer.write_all(&requests).await?;
            requests.clear();
        }
        if mode != Mode::DropResponses {
            proxy.writer.write_all(&responses).await?;
        }
        responses.clear();
    }
    drop(proxy);
    if modes.wait_for(|mode| *mode == Mode::DeliverHeld).await.is_ok() {
        node.writer.write_all(&requests).await?;
        // An error means that the test has dropped the sender, which closes the connection as well.
        let _ = modes.wait_for(|mode| *mode == Mode::Close).await;
    }
    Ok(())
}

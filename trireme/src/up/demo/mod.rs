//! The demo page of `trireme up`: buttons that kill, pause and restart nodes, next to the effect on a producer.
//!
//! It has a thread of its own, so that the supervisor's file writes do not show up as gaps between
//! acknowledgements.

mod checker;
mod group;
mod ledger;
mod load;
mod local_net;
mod meter;
mod page;
mod results;
mod server;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use client::{ClientConfig, MessageQueue};
use parking_lot::Mutex;
use platform::{Listener, Platform};
use rand::Rng;
use settings::Endpoint;
use tokio::sync::{mpsc, oneshot};

use super::console;
use super::control::{Change, Controller};
use super::plan::Plan;
use ledger::Ledger;
use load::Load;
use local_net::LocalNet;
use server::Server;

/// The running demo. It stops when dropped.
pub(crate) struct Demo {
    /// The link to the page.
    pub url: String,
    /// Dropping it stops the thread.
    _running: oneshot::Sender<()>,
}

impl Demo {
    /// Serves the page on `addr`, or on another port if that one is taken. Nothing is sent to the group until
    /// someone opens the page.
    ///
    /// # Errors
    /// If it cannot listen, or cannot load the TLS files.
    pub(crate) async fn start(
        platform: &Platform,
        plan: &Plan,
        addr: SocketAddr,
        controller: Controller,
        changes: mpsc::Receiver<Change>,
    ) -> anyhow::Result<Self> {
        let listener = listen(platform, addr).await.with_context(|| format!("cannot listen on {addr}"))?;
        // The page can stop the group, so in these cases access to the port must not be enough.
        let needs_secret = !addr.ip().is_loopback() || plan.has_access_control;
        let root = if needs_secret { format!("/{}/", secret(platform)) } else { "/".to_owned() };
        let host = if addr.ip().is_unspecified() { plan.hosts.for_clients() } else { addr.ip().to_string() };
        let url = format!("http://{}{root}", Endpoint { host, port: listener.local_addr().port() });

        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let config = client_config(platform, plan)?;
        let server = Server {
            platform: config.platform.clone(),
            plan: plan.clone(),
            controller,
            ledger: Arc::clone(&ledger),
            root,
            token: secret(platform),
        };
        let load = Load {
            config,
            cluster: plan.cluster.clone(),
            queue: MessageQueue::new(load::TOPIC, &plan.group, 0),
            run_id: platform.rng.rng("demo run").random(),
            ledger: Arc::clone(&ledger),
        };
        let (running, stopped) = oneshot::channel();
        let work = move || async move {
            tokio::select! {
                _ = stopped => {}
                _ = async { tokio::join!(server.serve(listener), Arc::new(load).run(), record_changes(changes, ledger)) } => {}
            }
        };
        std::thread::Builder::new().name("demo".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(work()),
                Err(error) => console::line(&format!("note: cannot start the demo page: {error}")),
            }
        })?;
        Ok(Self { url, _running: running })
    }
}

async fn listen(platform: &Platform, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
    match platform.net.listen(addr).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            console::line(&format!("note: port {} is in use, so the demo page gets another", addr.port()));
            platform.net.listen(SocketAddr::new(addr.ip(), 0)).await
        }
        result => result,
    }
}

/// 128 random bits in hex. A generator has only 64 bits of seed, so each half gets its own.
fn secret(platform: &Platform) -> String {
    let half = |name| platform.rng.rng(name).random::<u64>();
    format!("{:016x}{:016x}", half("demo secret, high"), half("demo secret, low"))
}

fn client_config(platform: &Platform, plan: &Plan) -> anyhow::Result<ClientConfig> {
    let net = Arc::new(LocalNet::new(platform.net.clone(), plan));
    let config = ClientConfig {
        platform: Platform { net, ..platform.clone() },
        ..ClientConfig::new(&plan.namesrv_addr.to_string())
    };
    Ok(match &plan.tls {
        Some(settings) => config.with_tls(settings)?,
        None => config,
    })
}

async fn record_changes(mut changes: mpsc::Receiver<Change>, ledger: Arc<Mutex<Ledger>>) {
    while let Some(change) = changes.recv().await {
        ledger.lock().meter.on_change(change);
    }
}

//! TCP relays between the nodes, which let a test cut, delay or reset their links.
//!
//! A cut applies to one *direction*, and to all connections between the two nodes, whichever of them
//! connected. Neither side is notified. As with TCP retransmission, the data is not lost: it arrives late,
//! when the link heals.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use platform::{Connection, Listener, Net, TokioNet};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

const COPY_BYTES: usize = 64 * 1024;

/// State of one direction.
struct Direction {
    cut: watch::Sender<bool>,
    /// How long each chunk is delayed.
    delay: watch::Sender<Duration>,
    /// Incremented to close the open connections.
    resets: watch::Sender<u64>,
}

/// All directions between the nodes of a group, and the proxies that serve them.
pub struct Links {
    nodes: usize,
    /// Indexed by `from * nodes + to`.
    directions: Arc<Vec<Direction>>,
    _thread: RelayThread,
}

impl Links {
    /// Starts one relay per ordered pair. Node `from` dials port `listen(from, to)` to reach node `to`, which
    /// listens on `target(to)`.
    ///
    /// # Errors
    /// If a port cannot be bound.
    pub async fn start(
        nodes: usize,
        listen: impl Fn(usize, usize) -> u16,
        target: impl Fn(usize) -> u16,
    ) -> io::Result<Self> {
        let direction = |_| Direction {
            cut: watch::Sender::new(false),
            delay: watch::Sender::new(Duration::ZERO),
            resets: watch::Sender::new(0),
        };
        let directions = Arc::new((0..nodes * nodes).map(direction).collect::<Vec<_>>());
        let (runtime, thread) = RelayThread::spawn().await?;
        let links = Self { nodes, directions, _thread: thread };
        for (from, to) in links.pairs() {
            let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, listen(from, to)));
            let listener = runtime.spawn(async move { TokioNet.listen(addr).await }).await??;
            let link = Link {
                target: format!("127.0.0.1:{}", target(to)),
                forward: links.index(from, to),
                backward: links.index(to, from),
                directions: links.directions.clone(),
            };
            runtime.spawn(link.serve(listener));
        }
        Ok(links)
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        let all = (0..self.nodes).flat_map(|from| (0..self.nodes).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to).collect()
    }

    fn index(&self, from: usize, to: usize) -> usize {
        assert!(from < self.nodes && to < self.nodes && from != to, "no link from {from} to {to}");
        from * self.nodes + to
    }

    /// Cuts the direction from `from` to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.directions[self.index(from, to)].cut.send_replace(true);
    }

    /// Restores the direction from `from` to `to`, and delivers the buffered data.
    pub fn restore_one_way(&self, from: usize, to: usize) {
        self.directions[self.index(from, to)].cut.send_replace(false);
    }

    /// Delays each chunk from `from` to `to`. Chunks are delayed one after another, so this limits throughput
    /// as well.
    pub fn delay_one_way(&self, from: usize, to: usize, delay: Duration) {
        self.directions[self.index(from, to)].delay.send_replace(delay);
    }

    /// Cuts both directions between two nodes.
    pub fn cut(&self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Cuts all links of `node`.
    pub fn isolate(&self, node: usize) {
        for other in (0..self.nodes).filter(|other| *other != node) {
            self.cut(node, other);
        }
    }

    /// Closes all connections between two nodes. New ones succeed unless the link is cut.
    pub fn reset(&self, one: usize, other: usize) {
        for index in [self.index(one, other), self.index(other, one)] {
            self.directions[index].resets.send_modify(|count| *count += 1);
        }
    }

    /// Restores all links, and delivers the buffered data.
    pub fn heal(&self) {
        for direction in self.directions.iter() {
            direction.cut.send_replace(false);
            direction.delay.send_replace(Duration::ZERO);
        }
    }
}

/// The relays' own thread. On the caller's runtime, any blocking call would delay heartbeats and cause an
/// election. Dropping it closes all sockets.
struct RelayThread(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl RelayThread {
    async fn spawn() -> io::Result<(Handle, Self)> {
        let (started_tx, started) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name("relays".into()).spawn(move || {
            // The channels fail only when the owner is gone, which ends this thread.
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    _ = started_tx.send(Ok(runtime.handle().clone()));
                    _ = runtime.block_on(stopped);
                }
                Err(error) => _ = started_tx.send(Err(error)),
            }
        })?;
        Ok((started.await.map_err(io::Error::other)??, Self(Some((stop, thread)))))
    }
}

impl Drop for RelayThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            _ = thread.join(); // a panic has already been printed
        }
    }
}

struct Link {
    target: String,
    forward: usize,
    backward: usize,
    directions: Arc<Vec<Direction>>,
}

impl Link {
    async fn serve(self, listener: Box<dyn Listener>) {
        let link = Arc::new(self);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => _ = connections.spawn(link.clone().relay(accepted)),
                    Err(error) => tracing::warn!(%error, target = link.target, "relay failed to accept a connection"),
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// Relays one connection until either side closes it or it is reset.
    async fn relay(self: Arc<Self>, client: Connection) {
        let (forward, backward) = (&self.directions[self.forward], &self.directions[self.backward]);
        let mut resets = (forward.resets.subscribe(), backward.resets.subscribe());
        let relayed = async {
            // A TCP handshake needs both directions.
            wait_until_open(forward).await;
            wait_until_open(backward).await;
            let target = TokioNet.connect(&self.target).await?;
            tokio::select! {
                result = pump(client.reader, target.writer, forward) => result,
                result = pump(target.reader, client.writer, backward) => result,
            }
        };
        tokio::select! {
            // In every case both sockets close here, which is all that the two sides need to know.
            _ = relayed => {}
            _ = resets.0.changed() => {}
            _ = resets.1.changed() => {}
        }
    }
}

async fn wait_until_open(direction: &Direction) {
    // The sender lives as long as the link, so this returns only when the direction is open.
    let _ = direction.cut.subscribe().wait_for(|cut| !cut).await;
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: &Direction,
) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        let read = from.read(&mut buffer).await?;
        let delay = *direction.delay.borrow();
        if !delay.is_zero() {
            sleep(delay).await;
        }
        // The end of the stream does not pass a cut either.
        wait_until_open(direction).await;
        if read == 0 {
            return Ok(());
        }
        to.write_all(&buffer[..read]).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::PortBlock;
    use tokio::time::timeout;

    struct Rig {
        links: Links,
        ports: PortBlock,
        listeners: Vec<Box<dyn Listener>>,
    }

    /// Two nodes: they listen on ports 1 and 2, and dial each other through 11 and 12.
    async fn rig() -> Rig {
        let ports = PortBlock::claim().unwrap();
        let mut listeners = Vec::new();
        for node in 0..2 {
            let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, ports.port(1 + node)));
            listeners.push(TokioNet.listen(addr).await.unwrap());
        }
        let links =
            Links::start(2, |from, _| ports.port(11 + from as u16), |to| ports.port(1 + to as u16)).await;
        Rig { links: links.unwrap(), ports, listeners }
    }

    async fn connect(rig: &Rig) -> (Connection, Connection) {
        let client = TokioNet.connect(&format!("127.0.0.1:{}", rig.ports.port(11))).await.unwrap();
        let accepted = rig.listeners[1].accept().await.unwrap();
        (client, accepted)
    }

    async fn arrives(from: &mut Connection, to: &mut Connection, byte: u8) -> bool {
        from.writer.write_all(&[byte]).await.unwrap();
        let read = timeout(Duration::from_millis(150), to.reader.read_u8()).await;
        read.is_ok_and(|read| read.unwrap() == byte)
    }

    #[tokio::test]
    async fn a_cut_direction_holds_bytes_back_until_it_heals() {
        let rig = rig().await;
        let (mut zero, mut one) = connect(&rig).await;
        assert!(arrives(&mut zero, &mut one, 1).await && arrives(&mut one, &mut zero, 2).await);
        rig.links.cut_one_way(1, 0);
        assert!(arrives(&mut zero, &mut one, 3).await, "the other direction passes");
        assert!(!arrives(&mut one, &mut zero, 4).await);
        rig.links.heal();
        assert_eq!(zero.reader.read_u8().await.unwrap(), 4, "late, not lost");
    }

    #[tokio::test]
    async fn data_is_relayed_while_the_test_blocks() {
        let rig = rig().await;
        let mut client = std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, rig.ports.port(11))).unwrap();
        client.set_read_timeout(Some(crate::WAIT_TIMEOUT)).unwrap();
        let mut server = rig.listeners[1].accept().await.unwrap();
        server.writer.write_all(&[7]).await.unwrap();
        let mut byte = [0];
        io::Read::read_exact(&mut client, &mut byte).unwrap();
        assert_eq!(byte, [7]);
    }

    #[tokio::test]
    async fn a_cut_link_delays_new_connections() {
        let rig = rig().await;
        rig.links.cut_one_way(1, 0);
        let client = TokioNet.connect(&format!("127.0.0.1:{}", rig.ports.port(11))).await.unwrap();
        let accepted = timeout(Duration::from_millis(150), rig.listeners[1].accept()).await;
        assert!(accepted.is_err(), "node 1 must not hear of it");
        rig.links.heal();
        rig.listeners[1].accept().await.unwrap();
        drop(client);
    }

    #[tokio::test]
    async fn a_reset_closes_open_connections_and_allows_new_ones() {
        let rig = rig().await;
        let (mut zero, _one) = connect(&rig).await;
        rig.links.reset(0, 1);
        let end = zero.reader.read_u8().await;
        assert!(end.is_err(), "closed, but read {end:?}");
        let (mut zero, mut one) = connect(&rig).await;
        assert!(arrives(&mut zero, &mut one, 1).await);
    }
}

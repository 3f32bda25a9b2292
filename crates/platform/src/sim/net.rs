//! An in-memory network. Its links can be slow, cut in one or both directions, or reset.
//!
//! Each connection delivers its bytes in order, with a seeded delay per packet. Data sent over a cut link is
//! held until the link heals, as TCP retransmission would do. A host that is down is silent, and its peers
//! only see its connections close once it is back up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::Trace;
use crate::net::{Connection, Listener, Net};

/// Bytes in flight per direction of a connection. Beyond that, the writer blocks.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 10;
/// One write in this many is a short write.
const SHORT_WRITE_ONE_IN: u32 = 16;
/// One packet in this many takes ten times as long.
const SLOW_ONE_IN: u32 = 100;
/// The first ephemeral port.
const FIRST_PORT: u16 = 49_152;

/// The simulated network. Clones share it.
#[derive(Clone)]
pub struct SimNet(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Notified when links or hosts change. Not a tokio `watch`, whose wake order is random.
    changes: Notify,
    trace: Trace,
    start: Instant,
}

struct State {
    rng: StdRng,
    listeners: BTreeMap<SocketAddr, UnboundedSender<Connection>>,
    /// The (from, to) pairs that are cut.
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    down: BTreeSet<IpAddr>,
    /// The usual maximum packet latency, in milliseconds.
    latency_ms_max: u64,
    next_port: u16,
    pipes: Vec<Weak<Pipe>>,
}

impl State {
    fn is_reachable(&self, from: IpAddr, to: IpAddr) -> bool {
        !self.cuts.contains(&(from, to)) && !self.down.contains(&from) && !self.down.contains(&to)
    }

    fn latency(&mut self) -> Duration {
        let ms = self.rng.random_range(0..=self.latency_ms_max);
        Duration::from_millis(if self.rng.random_ratio(1, SLOW_ONE_IN) { ms * 10 } else { ms })
    }
}

impl SimNet {
    /// Creates a network with random latencies of usually up to `latency_ms_max` milliseconds. All traffic is
    /// recorded in `trace`. Must be called inside a runtime with paused time.
    pub fn new(rng: StdRng, latency_ms_max: u64, trace: Trace) -> Self {
        let state = State {
            rng,
            listeners: BTreeMap::new(),
            cuts: BTreeSet::new(),
            down: BTreeSet::new(),
            latency_ms_max,
            next_port: FIRST_PORT,
            pipes: Vec::new(),
        };
        let (changes, start) = (Notify::new(), Instant::now());
        Self(Arc::new(Shared { state: Mutex::new(state), changes, trace, start }))
    }

    /// The host with this address.
    pub fn host(&self, ip: IpAddr) -> SimHost {
        SimHost { net: self.clone(), ip }
    }

    /// Cuts or restores the link from one host to another.
    pub fn set_cut(&self, from: IpAddr, to: IpAddr, is_cut: bool) {
        self.change(|state| {
            if is_cut {
                state.cuts.insert((from, to))
            } else {
                state.cuts.remove(&(from, to))
            };
        });
    }

    /// Restores the link from one host to another, and delivers the held packets gradually, like TCP
    /// retransmissions.
    pub fn heal_slowly(&self, from: IpAddr, to: IpAddr) {
        self.for_each_pipe(|pipe| {
            if (pipe.from, pipe.to) != (from, to) {
                return;
            }
            let mut arrival = Instant::now();
            for (at, _) in &mut pipe.state.lock().packets {
                arrival += self.0.state.lock().latency();
                *at = arrival;
            }
        });
        self.set_cut(from, to, false);
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.change(|state| state.cuts.clear());
    }

    /// Takes a host down or brings it back up. While it is down, it sends and receives nothing.
    pub fn set_down(&self, host: IpAddr, is_down: bool) {
        self.change(|state| {
            if is_down {
                state.down.insert(host)
            } else {
                state.down.remove(&host)
            };
        });
    }

    /// Resets all connections between two hosts.
    pub fn reset(&self, a: IpAddr, b: IpAddr) {
        self.for_each_pipe(|pipe| {
            if (pipe.from, pipe.to) == (a, b) || (pipe.from, pipe.to) == (b, a) {
                pipe.state.lock().is_reset = true;
            }
        });
        self.change(|_| {});
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.0.state.lock());
        self.0.changes.notify_waiters();
        self.for_each_pipe(Pipe::wake);
    }

    fn for_each_pipe(&self, mut act: impl FnMut(&Pipe)) {
        let pipes: Vec<_> = {
            let mut state = self.0.state.lock();
            state.pipes.retain(|pipe| pipe.strong_count() > 0);
            state.pipes.iter().filter_map(Weak::upgrade).collect()
        };
        for pipe in &pipes {
            act(pipe);
        }
    }

    fn is_reachable(&self, from: IpAddr, to: IpAddr) -> bool {
        self.0.state.lock().is_reachable(from, to)
    }

    fn pipe(&self, from: IpAddr, to: IpAddr) -> (Half<Read>, Half<Write>) {
        let pipe = Arc::new(Pipe { net: self.clone(), from, to, state: Mutex::default() });
        self.0.state.lock().pipes.push(Arc::downgrade(&pipe));
        let reader = Half { pipe: Arc::clone(&pipe), side: Read { next_at: None } };
        (reader, Half { pipe, side: Write })
    }
}

/// One host of the network.
#[derive(Clone)]
pub struct SimHost {
    net: SimNet,
    ip: IpAddr,
}

impl Net for SimHost {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut state = self.net.0.state.lock();
            if addr.ip() != self.ip {
                return Err(io::ErrorKind::AddrNotAvailable.into());
            }
            if state.listeners.contains_key(&addr) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let (sender, queue) = unbounded_channel();
            state.listeners.insert(addr, sender);
            drop(state);
            let listener = SimListener { net: self.net.clone(), addr, queue: AsyncMutex::new(queue) };
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let peer: SocketAddr = addr.parse().map_err(io::Error::other)?;
            let (net, to) = (&self.net, peer.ip());
            let round_trip = {
                let mut state = net.0.state.lock();
                state.latency() + state.latency()
            };
            sleep(round_trip).await;
            while !net.is_reachable(self.ip, to) || !net.is_reachable(to, self.ip) {
                net.0.changes.notified().await;
            }
            let local = {
                let mut state = net.0.state.lock();
                let port = state.next_port;
                state.next_port = port.checked_add(1).unwrap_or(FIRST_PORT);
                SocketAddr::new(self.ip, port)
            };
            let ((from_us, to_them), (from_them, to_us)) = (net.pipe(self.ip, to), net.pipe(to, self.ip));
            let ours = Connection { reader: Box::new(from_them), writer: Box::new(to_them), peer, local };
            let theirs =
                Connection { reader: Box::new(from_us), writer: Box::new(to_us), peer: local, local: peer };
            let state = net.0.state.lock();
            let listener = state.listeners.get(&peer).ok_or(io::ErrorKind::ConnectionRefused)?.clone();
            drop(state);
            listener.send(theirs).map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(ours)
        })
    }
}

struct SimListener {
    net: SimNet,
    addr: SocketAddr,
    queue: AsyncMutex<UnboundedReceiver<Connection>>,
}

impl Listener for SimListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let next = self.queue.lock().await.recv().await;
            next.ok_or_else(|| io::ErrorKind::NotConnected.into())
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        self.net.0.state.lock().listeners.remove(&self.addr);
    }
}

/// One direction of a connection.
struct Pipe {
    net: SimNet,
    from: IpAddr,
    to: IpAddr,
    state: Mutex<PipeState>,
}

#[derive(Default)]
struct PipeState {
    /// Packets with their arrival times, which never decrease.
    packets: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
    is_closed: bool,
    is_reader_gone: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl PipeState {
    fn wake(&mut self) {
        for waker in self.reader.take().into_iter().chain(self.writer.take()) {
            waker.wake();
        }
    }
}

impl Pipe {
    fn wake(&self) {
        self.state.lock().wake();
    }
}

/// One end of a pipe.
struct Half<S: Side> {
    pipe: Arc<Pipe>,
    side: S,
}

struct Read {
    /// Fires when the next packet arrives.
    next_at: Option<Pin<Box<Sleep>>>,
}

struct Write;

trait Side {
    fn on_drop(state: &mut PipeState);
}

impl Side for Read {
    fn on_drop(state: &mut PipeState) {
        state.is_reader_gone = true;
    }
}

impl Side for Write {
    fn on_drop(state: &mut PipeState) {
        state.is_closed = true;
    }
}

impl<S: Side> Drop for Half<S> {
    fn drop(&mut self) {
        let mut state = self.pipe.state.lock();
        S::on_drop(&mut state);
        state.wake();
    }
}

impl AsyncRead for Half<Read> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let is_reachable = this.pipe.net.is_reachable(this.pipe.from, this.pipe.to);
        loop {
            let mut state = this.pipe.state.lock();
            if state.is_reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            state.reader = Some(cx.waker().clone());
            if !is_reachable {
                return Poll::Pending;
            }
            let Some((at, packet)) = state.packets.front_mut() else {
                return if state.is_closed { Poll::Ready(Ok(())) } else { Poll::Pending };
            };
            if *at <= Instant::now() {
                let bytes = packet.len().min(buf.remaining());
                buf.put_slice(&packet[..bytes]);
                packet.drain(..bytes);
                if packet.is_empty() {
                    state.packets.pop_front();
                }
                state.bytes -= bytes;
                if let Some(writer) = state.writer.take() {
                    writer.wake();
                }
                return Poll::Ready(Ok(()));
            }
            let mut arrival = Box::pin(sleep_until(*at));
            drop(state);
            let has_arrived = arrival.as_mut().poll(cx).is_ready();
            this.side.next_at = Some(arrival);
            if !has_arrived {
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for Half<Write> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let pipe = &self.pipe;
        let shared = &pipe.net.0;
        let (is_reachable, latency, is_short) = {
            let mut net = shared.state.lock();
            (net.is_reachable(pipe.from, pipe.to), net.latency(), net.rng.random_ratio(1, SHORT_WRITE_ONE_IN))
        };
        let mut state = pipe.state.lock();
        if state.is_reset || (state.is_reader_gone && is_reachable) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.bytes >= IN_FLIGHT_BYTES_MAX {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let bytes = if is_short { buf.len().div_ceil(2) } else { buf.len() };
        let now = Instant::now();
        let at = state.packets.back().map_or(now + latency, |(last, _)| (*last).max(now + latency));
        state.packets.push_back((at, buf[..bytes].to_vec()));
        state.bytes += bytes;
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        let at_ms = now.duration_since(shared.start).as_millis() as u64;
        shared.trace.record(&format!("{at_ms} {}>{}", pipe.from, pipe.to), &buf[..bytes]);
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.pipe.state.lock();
        state.is_closed = true;
        state.wake();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    const A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const B: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn connected(seed: u64) -> (SimNet, Connection, Connection) {
        let net = SimNet::new(StdRng::seed_from_u64(seed), 20, Trace::default());
        let addr = SocketAddr::new(B, 7);
        let listener = net.host(B).listen(addr).await.unwrap();
        let a = net.host(A);
        let addr = addr.to_string();
        let (accepted, connected) = tokio::join!(listener.accept(), a.connect(&addr));
        (net, connected.unwrap(), accepted.unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_arrive_in_order() {
        for seed in 0..20 {
            println!("seed {seed}");
            let (_net, mut a, mut b) = connected(seed).await;
            let sent: Vec<u8> = (0..5_000_u32).map(|n| n as u8).collect();
            for packet in sent.chunks(777) {
                a.writer.write_all(packet).await.unwrap();
            }
            drop(a);
            let mut read = Vec::new();
            b.reader.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, sent);
            assert!(b.writer.write_all(b"x").await.is_err(), "the reader is gone");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cut_link_delays_data_until_healed() {
        let (net, mut a, mut b) = connected(1).await;
        net.set_cut(A, B, true);
        a.writer.write_all(b"oars").await.unwrap();
        let mut read = [0; 4];
        assert!(timeout(TIMEOUT, b.reader.read_exact(&mut read)).await.is_err());
        assert!(timeout(TIMEOUT, net.host(A).connect("10.0.0.2:7")).await.is_err());
        b.writer.write_all(b"back").await.unwrap();
        a.reader.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"back", "the other direction is not cut");
        net.heal();
        b.reader.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"oars");
    }

    #[tokio::test(start_paused = true)]
    async fn peer_sees_the_close_once_a_down_host_is_back() {
        let (net, mut a, b) = connected(2).await;
        net.set_down(B, true);
        drop(b);
        let mut read = [0; 1];
        assert!(timeout(TIMEOUT, a.reader.read(&mut read)).await.is_err());
        a.writer.write_all(b"x").await.unwrap();
        net.set_down(B, false);
        assert_eq!(a.reader.read(&mut read).await.unwrap(), 0);
        assert!(a.writer.write_all(b"x").await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_reset_ends_both_sides() {
        let (net, mut a, mut b) = connected(3).await;
        net.reset(B, A);
        assert!(a.reader.read(&mut [0; 1]).await.is_err());
        assert!(b.writer.write_all(b"x").await.is_err());
    }
}

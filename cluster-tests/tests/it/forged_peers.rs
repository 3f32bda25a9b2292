//! Peer authentication: a group with a `peerSecret` rejects and logs unauthenticated connections to its peer
//! port.

use harness::{ClusterOptions, PeerNetwork, WAIT_TIMEOUT, eventually, files};
use platform::{Connection, Listener, Net as _, Platform, TokioNet};
use tls::{PeerSettings, Peers};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::fixture::TestGroup;
use crate::tls::{addr_of_n0, logged};

/// The layout of a peer frame; see `raft/src/network/frame.rs`.
const HEAD_BYTES: usize = 20;
const KIND_AT: usize = 4;
const REFUSAL: u8 = 3;
const APP_CALL: u8 = 8;
const PROOF: u8 = 12;
/// A peer that has written more than this has finished authenticating.
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// Listens at the address that n1 has for n0.
struct Attacker {
    group: TestGroup,
    listener: Box<dyn Listener>,
    tls: Peers,
}

impl Attacker {
    async fn new(name: &str) -> Self {
        let options = ClusterOptions { network: PeerNetwork::Direct, ..ClusterOptions::new(name) };
        let group = TestGroup::start_with(options.with("peerSecret", "three banks of oars")).await;
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (cluster, path) = (&group.cluster, group.cluster.dir().join("broker-n1.conf"));
        group.wait_for_convergence().await;
        cluster.kill(1).await.unwrap();
        let (old, new) = (addr_of_n0(cluster.dir(), "n1"), listener.local_addr().to_string());
        files::write(&path, &files::read(&path).unwrap().replace(&old, &new)).unwrap();
        cluster.start_node(1).await.unwrap();
        Self { group, listener, tls: Peers::new(PeerSettings::default(), Platform::os().disk).unwrap() }
    }

    async fn connect(&self) -> Connection {
        TokioNet.connect(&addr_of_n0(self.group.cluster.dir(), "n0")).await.unwrap()
    }

    async fn wait_for_log(&self, text: &str) {
        eventually(text, WAIT_TIMEOUT, async || {
            (logged(self.group.cluster.dir(), "n0", text) > 0).then_some(())
        })
        .await;
    }
}

async fn next_frame(from: &mut Connection) -> Option<Vec<u8>> {
    let mut frame = vec![0; HEAD_BYTES];
    from.reader.read_exact(&mut frame).await.ok()?;
    frame.resize(HEAD_BYTES + u32::from_be_bytes(*frame.first_chunk()?) as usize, 0);
    from.reader.read_exact(&mut frame[HEAD_BYTES..]).await.ok()?;
    Some(frame)
}

/// Writes a frame and returns the response, or `None` if the connection closes.
async fn exchange(with: &mut Connection, frame: &[u8]) -> Option<Vec<u8>> {
    with.writer.write_all(frame).await.ok()?;
    with.writer.flush().await.ok()?;
    next_frame(with).await
}

/// Forwards a peer's bytes until it has authenticated, and returns them.
async fn record(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Option<Vec<u8>> {
    let mut recorded = Vec::new();
    while recorded.len() <= HANDSHAKE_BYTES_MAX {
        let count = from.read_buf(&mut recorded).await.ok().filter(|count| *count > 0)?;
        to.write_all(&recorded[recorded.len() - count..]).await.ok()?;
    }
    Some(recorded)
}

#[tokio::test]
async fn a_man_in_the_middle_cannot_authenticate_to_either_node() {
    let attacker = Attacker::new("forged-between").await;
    let (mut n1, challenge) = eventually("a call of n1", WAIT_TIMEOUT, async || {
        let (mut n1, _) = attacker.tls.accept(attacker.listener.accept().await.unwrap()).await.ok()?;
        next_frame(&mut n1).await.map(|challenge| (n1, challenge))
    })
    .await;
    let (mut n0, _) = attacker.tls.connect(attacker.connect().await).await.unwrap();
    let proof = exchange(&mut n0, &challenge).await.unwrap();
    assert_eq!(proof[KIND_AT], PROOF);
    assert_eq!(exchange(&mut n1, &proof).await, None, "n1 proves nothing in return");
    assert_eq!(exchange(&mut n0, &proof).await.unwrap()[KIND_AT], REFUSAL, "its own proof does not count");
    attacker.wait_for_log("it claims to be n1 but does not know the peerSecret").await;

    let mut forwarded = vec![0; HEAD_BYTES - size_of::<u32>()];
    forwarded[KIND_AT] = APP_CALL;
    forwarded.extend(crc32c::crc32c(&forwarded).to_be_bytes());
    let (mut n0, _) = attacker.tls.connect(attacker.connect().await).await.unwrap();
    assert_eq!(exchange(&mut n0, &forwarded).await.unwrap()[KIND_AT], REFUSAL);
    attacker.wait_for_log("authentication failed: unexpected AppCall frame").await;
    attacker.group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_replayed_handshake_is_rejected() {
    let attacker = Attacker::new("forged-replay").await;
    let (cluster, mut relays) = (&attacker.group.cluster, tokio::task::JoinSet::new());
    let relay = async {
        loop {
            let mut n1 = tokio::select! {
                n1 = attacker.listener.accept() => n1.unwrap(),
                Some(ended) = relays.join_next() => match ended.unwrap() {
                    Some(recorded) => break recorded,
                    None => continue,
                },
            };
            let mut n0 = attacker.connect().await;
            tokio::spawn(async move { tokio::io::copy(&mut n0.reader, &mut n1.writer).await });
            relays.spawn(record(n1.reader, n0.writer));
        }
    };
    // Only a leader writes enough data.
    let transfer = eventually("n1 to lead", WAIT_TIMEOUT, async || {
        let leader = attacker.group.wait_for_convergence().await;
        (leader == 1 || cluster.transfer_leader(leader, 1).await.is_ok()).then_some(())
    });
    let (recorded, ()) = tokio::join!(tokio::time::timeout(2 * WAIT_TIMEOUT, relay), transfer);
    let mut n0 = attacker.connect().await;
    n0.writer.write_all(&recorded.unwrap()).await.unwrap();
    attacker.wait_for_log("TLS handshake failed: cannot decrypt").await;
    attacker.group.cluster.finish().await.unwrap();
}

//! The baseline leader: batches frames into entries, replicates them, and responds once two of the three logs
//! have them.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::BytesMut;
use protocol::frame;
use rustix::event::epoll;
use rustix::fd::OwnedFd;

use super::follower::HEADER_BYTES;
use super::log::Log;

/// The maximum number of entries in flight. A larger window makes entries smaller, and each one costs three
/// syncs.
const WINDOW: usize = 3;

const LISTENER: u64 = 0;
const SYNCED: u64 = 1;
const FIRST_FOLLOWER: u64 = 2;
const FIRST_CLIENT: u64 = 4;

struct Client {
    stream: TcpStream,
    input: BytesMut,
    output: Vec<u8>,
}

/// An entry in flight: its index, and the client and `opaque` of each request in it.
struct Entry {
    index: u64,
    requests: Vec<(usize, i32)>,
}

struct Leader {
    epoll: OwnedFd,
    listener: TcpListener,
    followers: [TcpStream; 2],
    /// The last durable entry in each log: the leader's, then the followers'.
    durable_index: [u64; 3],
    log: Arc<Log>,
    to_sync: Sender<u64>,
    synced: Receiver<u64>,
    /// Becomes readable when the leader's log has been synced.
    wakeup_rx: UnixStream,
    clients: Vec<Option<Client>>,
    next_entry: Vec<u8>,
    requests: Vec<(usize, i32)>,
    in_flight: VecDeque<Entry>,
    last_index: u64,
}

/// Serves `listener` on a dedicated thread, until the process exits.
pub(super) fn start(listener: TcpListener, followers: [SocketAddr; 2], log: Arc<Log>) -> io::Result<()> {
    let connect = |addr| {
        let stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        io::Result::Ok(stream)
    };
    let followers = [connect(followers[0])?, connect(followers[1])?];
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let (wakeup_rx, wakeup_tx) = UnixStream::pair()?;
    wakeup_rx.set_nonblocking(true)?;
    listener.set_nonblocking(true)?;
    let watch = |fd: &dyn std::os::fd::AsFd, number| {
        epoll::add(&epoll, fd.as_fd(), epoll::EventData::new_u64(number), epoll::EventFlags::IN)
    };
    watch(&listener, LISTENER)?;
    watch(&wakeup_rx, SYNCED)?;
    for (follower, number) in followers.iter().zip(FIRST_FOLLOWER..) {
        watch(follower, number)?;
    }
    let (to_sync, syncs) = channel();
    let (has_synced, synced) = channel();
    let local_log = Arc::clone(&log);
    std::thread::Builder::new()
        .name("sync".into())
        .spawn(move || sync(&local_log, &syncs, &has_synced, wakeup_tx))?;
    let leader = Leader {
        epoll,
        listener,
        followers,
        durable_index: [0; 3],
        log,
        to_sync,
        synced,
        wakeup_rx,
        clients: Vec::new(),
        next_entry: vec![0; HEADER_BYTES],
        requests: Vec::new(),
        in_flight: VecDeque::new(),
        last_index: 0,
    };
    std::thread::Builder::new().name("leader".into()).spawn(move || leader.run())?;
    Ok(())
}

/// Syncs the leader's log. One sync covers all entries that queued up during the previous one.
fn sync(log: &Log, requests: &Receiver<u64>, done: &Sender<u64>, mut wakeup_tx: UnixStream) {
    while let Ok(first) = requests.recv() {
        let last = requests.try_iter().last().unwrap_or(first);
        if log.sync().is_err() || done.send(last).is_err() {
            return;
        }
        let _ = wakeup_tx.write(&[0]);
    }
}

impl Leader {
    fn run(mut self) -> io::Result<()> {
        let mut events = Vec::with_capacity(256);
        loop {
            events.clear();
            epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), None)?;
            for event in &events {
                match event.data.u64() {
                    LISTENER => self.accept()?,
                    SYNCED => {
                        let _ = self.wakeup_rx.read(&mut [0; 64]);
                        self.durable_index[0] =
                            self.synced.try_iter().last().unwrap_or(self.durable_index[0]);
                    }
                    number @ FIRST_FOLLOWER..FIRST_CLIENT => {
                        self.read_ack((number - FIRST_FOLLOWER) as usize)?;
                    }
                    number => self.read_requests((number - FIRST_CLIENT) as usize)?,
                }
            }
            self.respond();
            if !self.requests.is_empty() && self.in_flight.len() < WINDOW {
                self.append_entry()?;
            }
        }
    }

    fn accept(&mut self) -> io::Result<()> {
        while let Ok((stream, _)) = self.listener.accept() {
            stream.set_nodelay(true)?;
            let number = FIRST_CLIENT + self.clients.len() as u64;
            epoll::add(&self.epoll, &stream, epoll::EventData::new_u64(number), epoll::EventFlags::IN)?;
            self.clients.push(Some(Client { stream, input: BytesMut::new(), output: Vec::new() }));
        }
        Ok(())
    }

    /// Reads a follower's acknowledgment.
    fn read_ack(&mut self, follower: usize) -> io::Result<()> {
        let mut number = [0; 8];
        self.followers[follower].read_exact(&mut number)?;
        self.durable_index[follower + 1] = u64::from_be_bytes(number);
        Ok(())
    }

    /// Reads a client's requests into the next entry.
    fn read_requests(&mut self, number: usize) -> io::Result<()> {
        let Some(client) = &mut self.clients[number] else { return Ok(()) };
        let start = client.input.len();
        client.input.resize(start + (1 << 18), 0);
        let read = match client.stream.read(&mut client.input[start..]) {
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => 0,
            Err(_) => {
                self.clients[number] = None;
                return Ok(());
            }
        };
        client.input.truncate(start + read);
        if read == 0 {
            self.clients[number] = None;
            return Ok(());
        }
        while let Some(bytes) = frame::frame_bytes(&client.input).map_err(io::Error::other)? {
            if client.input.len() < bytes {
                break;
            }
            self.next_entry.extend_from_slice(&client.input[..bytes]);
            let request = frame::decode(&mut client.input).map_err(io::Error::other)?;
            self.requests.extend(request.map(|request| (number, request.opaque)));
        }
        Ok(())
    }

    fn append_entry(&mut self) -> io::Result<()> {
        self.last_index += 1;
        let (header, entry) = self.next_entry.split_at_mut(HEADER_BYTES);
        header[..4].copy_from_slice(&(entry.len() as u32).to_be_bytes());
        header[4..12].copy_from_slice(&self.last_index.to_be_bytes());
        header[12..].copy_from_slice(&crc32c::crc32c(entry).to_be_bytes());
        for follower in &mut self.followers {
            follower.write_all(&self.next_entry)?;
        }
        self.log.append(&self.next_entry)?;
        let _ = self.to_sync.send(self.last_index);
        self.in_flight
            .push_back(Entry { index: self.last_index, requests: std::mem::take(&mut self.requests) });
        self.next_entry.truncate(HEADER_BYTES);
        Ok(())
    }

    /// Responds to the requests of every entry that two of the three logs have.
    fn respond(&mut self) {
        let mut durable_index = self.durable_index;
        durable_index.sort_unstable();
        let mut offset = self.last_index;
        while self.in_flight.front().is_some_and(|entry| entry.index <= durable_index[1]) {
            for (client, opaque) in self.in_flight.pop_front().map(|entry| entry.requests).unwrap_or_default()
            {
                offset += 1;
                if let Some(client) = &mut self.clients[client] {
                    write_response(&mut client.output, opaque, offset);
                }
            }
        }
        for client in self.clients.iter_mut().flatten().filter(|client| !client.output.is_empty()) {
            let _ = client.stream.write_all(&client.output);
            client.output.clear();
        }
    }
}

/// Writes a send response like a broker's.
fn write_response(out: &mut Vec<u8>, opaque: i32, offset: u64) {
    let start = out.len();
    out.extend_from_slice(&[0; 8]);
    let _ = write!(
        out,
        "{{\"code\":0,\"extFields\":{{\"msgId\":\"7F00000100002A9F{offset:016X}\",\"queueId\":\"0\",\"queueOffset\":\"{offset}\",\
         \"MSG_REGION\":\"DefaultRegion\",\"TRACE_ON\":\"true\"}},\"flag\":1,\"language\":\"JAVA\",\"opaque\":{opaque},\
         \"serializeTypeCurrentRPC\":\"JSON\",\"version\":475}}"
    );
    let header_bytes = (out.len() - start - 8) as u32;
    out[start..start + 4].copy_from_slice(&(header_bytes + 4).to_be_bytes());
    out[start + 4..start + 8].copy_from_slice(&header_bytes.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_a_valid_frame() {
        let mut out = Vec::new();
        write_response(&mut out, 7, 9);
        let response = frame::decode(&mut BytesMut::from(&out[..])).unwrap().unwrap();
        assert_eq!((response.opaque, response.code, response.is_response()), (7, 0, true));
    }
}

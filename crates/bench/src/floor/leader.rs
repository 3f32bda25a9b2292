//! Gathers frames into entries, has them stored three times, and answers what two logs have.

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

use super::follower::HEAD_BYTES;
use super::log::Log;

/// Entries on the way at a time. More make each smaller, and each costs three syncs.
const WINDOW: usize = 3;

const DOOR: u64 = 0;
const SYNCED: u64 = 1;
const FIRST_FOLLOWER: u64 = 2;
const FIRST_CLIENT: u64 = 4;

struct Client {
    stream: TcpStream,
    input: BytesMut,
    output: Vec<u8>,
}

/// One entry on the way: its number, and whom to answer what.
struct Entry {
    number: u64,
    asked: Vec<(usize, i32)>,
}

struct Leader {
    epoll: OwnedFd,
    door: TcpListener,
    followers: [TcpStream; 2],
    /// The last entry that each log has: the own one and those of the followers.
    stored: [u64; 3],
    log: Arc<Log>,
    to_sync: Sender<u64>,
    synced: Receiver<u64>,
    /// Rings when the own log was synced.
    bell: UnixStream,
    clients: Vec<Option<Client>>,
    next: Vec<u8>,
    asked: Vec<(usize, i32)>,
    on_the_way: VecDeque<Entry>,
    number: u64,
}

/// Serves `door` on a thread of its own, until the process ends.
pub(super) fn start(door: TcpListener, followers: [SocketAddr; 2], log: Arc<Log>) -> io::Result<()> {
    let connect = |addr| {
        let stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        io::Result::Ok(stream)
    };
    let followers = [connect(followers[0])?, connect(followers[1])?];
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let (bell, rope) = UnixStream::pair()?;
    bell.set_nonblocking(true)?;
    door.set_nonblocking(true)?;
    let watch = |fd: &dyn std::os::fd::AsFd, number| {
        epoll::add(&epoll, fd.as_fd(), epoll::EventData::new_u64(number), epoll::EventFlags::IN)
    };
    watch(&door, DOOR)?;
    watch(&bell, SYNCED)?;
    for (follower, number) in followers.iter().zip(FIRST_FOLLOWER..) {
        watch(follower, number)?;
    }
    let (to_sync, syncs) = channel();
    let (has_synced, synced) = channel();
    let own = Arc::clone(&log);
    std::thread::Builder::new().name("sync".into()).spawn(move || sync(&own, &syncs, &has_synced, rope))?;
    let leader = Leader {
        epoll,
        door,
        followers,
        stored: [0; 3],
        log,
        to_sync,
        synced,
        bell,
        clients: Vec::new(),
        next: vec![0; HEAD_BYTES],
        asked: Vec::new(),
        on_the_way: VecDeque::new(),
        number: 0,
    };
    std::thread::Builder::new().name("leader".into()).spawn(move || leader.run())?;
    Ok(())
}

/// Syncs the leader's log; several entries that came meanwhile at once.
fn sync(log: &Log, wanted: &Receiver<u64>, done: &Sender<u64>, mut rope: UnixStream) {
    while let Ok(first) = wanted.recv() {
        let last = wanted.try_iter().last().unwrap_or(first);
        if log.sync().is_err() || done.send(last).is_err() {
            return;
        }
        let _ = rope.write(&[0]);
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
                    DOOR => self.accept()?,
                    SYNCED => {
                        let _ = self.bell.read(&mut [0; 64]);
                        self.stored[0] = self.synced.try_iter().last().unwrap_or(self.stored[0]);
                    }
                    number @ FIRST_FOLLOWER..FIRST_CLIENT => self.hear((number - FIRST_FOLLOWER) as usize)?,
                    number => self.take((number - FIRST_CLIENT) as usize)?,
                }
            }
            self.answer();
            if !self.asked.is_empty() && self.on_the_way.len() < WINDOW {
                self.store()?;
            }
        }
    }

    fn accept(&mut self) -> io::Result<()> {
        while let Ok((stream, _)) = self.door.accept() {
            stream.set_nodelay(true)?;
            let number = FIRST_CLIENT + self.clients.len() as u64;
            epoll::add(&self.epoll, &stream, epoll::EventData::new_u64(number), epoll::EventFlags::IN)?;
            self.clients.push(Some(Client { stream, input: BytesMut::new(), output: Vec::new() }));
        }
        Ok(())
    }

    /// A follower says how far it is.
    fn hear(&mut self, follower: usize) -> io::Result<()> {
        let mut number = [0; 8];
        self.followers[follower].read_exact(&mut number)?;
        self.stored[follower + 1] = u64::from_be_bytes(number);
        Ok(())
    }

    /// Takes what a client has sent into the next entry.
    fn take(&mut self, number: usize) -> io::Result<()> {
        let Some(client) = &mut self.clients[number] else { return Ok(()) };
        let begin = client.input.len();
        client.input.resize(begin + (1 << 18), 0);
        let read = match client.stream.read(&mut client.input[begin..]) {
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => 0,
            Err(_) => {
                self.clients[number] = None;
                return Ok(());
            }
        };
        client.input.truncate(begin + read);
        if read == 0 {
            self.clients[number] = None;
            return Ok(());
        }
        while let Some(bytes) = frame::frame_bytes(&client.input).map_err(io::Error::other)? {
            if client.input.len() < bytes {
                break;
            }
            self.next.extend_from_slice(&client.input[..bytes]);
            let request = frame::decode(&mut client.input).map_err(io::Error::other)?;
            self.asked.extend(request.map(|request| (number, request.opaque)));
        }
        Ok(())
    }

    fn store(&mut self) -> io::Result<()> {
        self.number += 1;
        let (head, entry) = self.next.split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&(entry.len() as u32).to_be_bytes());
        head[4..12].copy_from_slice(&self.number.to_be_bytes());
        head[12..].copy_from_slice(&crc32c::crc32c(entry).to_be_bytes());
        for follower in &mut self.followers {
            follower.write_all(&self.next)?;
        }
        self.log.append(&self.next)?;
        let _ = self.to_sync.send(self.number);
        self.on_the_way.push_back(Entry { number: self.number, asked: std::mem::take(&mut self.asked) });
        self.next.truncate(HEAD_BYTES);
        Ok(())
    }

    /// Answers what two of three logs have.
    fn answer(&mut self) {
        let mut stored = self.stored;
        stored.sort_unstable();
        let mut offset = self.number;
        while self.on_the_way.front().is_some_and(|entry| entry.number <= stored[1]) {
            for (client, opaque) in self.on_the_way.pop_front().map(|entry| entry.asked).unwrap_or_default() {
                offset += 1;
                if let Some(client) = &mut self.clients[client] {
                    write_answer(&mut client.output, opaque, offset);
                }
            }
        }
        for client in self.clients.iter_mut().flatten().filter(|client| !client.output.is_empty()) {
            let _ = client.stream.write_all(&client.output);
            client.output.clear();
        }
    }
}

/// As a broker answers a send.
fn write_answer(out: &mut Vec<u8>, opaque: i32, offset: u64) {
    let begin = out.len();
    out.extend_from_slice(&[0; 8]);
    let _ = write!(
        out,
        "{{\"code\":0,\"extFields\":{{\"msgId\":\"7F00000100002A9F{offset:016X}\",\"queueId\":\"0\",\"queueOffset\":\"{offset}\",\
         \"MSG_REGION\":\"DefaultRegion\",\"TRACE_ON\":\"true\"}},\"flag\":1,\"language\":\"JAVA\",\"opaque\":{opaque},\
         \"serializeTypeCurrentRPC\":\"JSON\",\"version\":475}}"
    );
    let header_bytes = (out.len() - begin - 8) as u32;
    out[begin..begin + 4].copy_from_slice(&(header_bytes + 4).to_be_bytes());
    out[begin + 4..begin + 8].copy_from_slice(&header_bytes.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_a_frame() {
        let mut out = Vec::new();
        write_answer(&mut out, 7, 9);
        let answer = frame::decode(&mut BytesMut::from(&out[..])).unwrap().unwrap();
        assert_eq!((answer.opaque, answer.code, answer.is_response()), (7, 0, true));
    }
}

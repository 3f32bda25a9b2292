//! A baseline follower: verifies entries, writes and syncs them, and acknowledges the last index.

use std::io::{self, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use super::log::Log;

/// The entry header: payload length, index and checksum.
pub(super) const HEADER_BYTES: usize = 16;

/// Returns the first entry's index and total size, or `None` if it has not fully arrived.
fn parse_entry(bytes: &[u8]) -> Option<(u64, usize)> {
    let header = bytes.get(..HEADER_BYTES)?;
    let length = u32::from_be_bytes(header[..4].try_into().expect("four bytes")) as usize;
    let index = u64::from_be_bytes(header[4..12].try_into().expect("eight bytes"));
    let entry = bytes.get(HEADER_BYTES..HEADER_BYTES + length)?;
    let checksum = u32::from_be_bytes(header[12..].try_into().expect("four bytes"));
    assert_eq!(crc32c::crc32c(entry), checksum, "an entry was corrupted in transit");
    Some((index, HEADER_BYTES + length))
}

/// Serves one leader on a dedicated thread, until it disconnects.
pub(super) fn start(listener: TcpListener, log: Arc<Log>) {
    // A failure here shows up at the senders, which stop getting responses.
    let _ = std::thread::Builder::new().name("follower".into()).spawn(move || follow(&listener, &log));
}

fn follow(listener: &TcpListener, log: &Log) -> io::Result<()> {
    let (mut leader, _) = listener.accept()?;
    leader.set_nodelay(true)?;
    let mut input = vec![0; 4 << 20];
    let mut filled = 0;
    loop {
        if filled == input.len() {
            input.resize(2 * filled, 0);
        }
        let read = leader.read(&mut input[filled..])?;
        if read == 0 {
            return Ok(());
        }
        filled += read;
        let (mut used, mut last) = (0, None);
        while let Some((index, bytes)) = parse_entry(&input[used..filled]) {
            (last, used) = (Some(index), used + bytes);
        }
        if let Some(last) = last {
            log.append(&input[..used])?;
            log.sync()?;
            leader.write_all(&last.to_be_bytes())?;
            input.copy_within(used..filled, 0);
            filled -= used;
        }
    }
}

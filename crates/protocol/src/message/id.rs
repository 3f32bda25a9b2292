//! The two ids of a message: the offset message id, assigned by the broker, and the unique key, assigned by
//! the producer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};

use thiserror::Error;

/// An error parsing an offset message id.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IdError {
    /// The length matches neither an IPv4 nor an IPv6 id.
    #[error("message id of {chars} characters, expected {v4} or {v6}", v4 = V4_CHARS, v6 = V6_CHARS)]
    Length {
        /// The length in bytes.
        chars: usize,
    },
    /// The id is not a hexadecimal number.
    #[error("message id has a character that is not a hexadecimal digit")]
    NotHex,
    /// The port is out of range, so this is some other kind of id.
    #[error("port {port} in the message id is out of range")]
    Port {
        /// The invalid value.
        port: i32,
    },
}

const V4_CHARS: usize = 2 * (4 + size_of::<i32>() + size_of::<i64>());
const V6_CHARS: usize = 2 * (16 + size_of::<i32>() + size_of::<i64>());
const _: () = assert!(V4_CHARS == 32 && V6_CHARS == 56);

/// Builds an offset message id: the store host and the commitlog offset in uppercase hex. Source: Java's
/// `MessageDecoder.createMessageId`.
pub fn offset_message_id(store_host: SocketAddr, physical_offset: i64) -> String {
    let mut id = String::with_capacity(V6_CHARS);
    push_offset_message_id(&mut id, store_host, physical_offset);
    id
}

/// Appends an offset message id to `id`.
pub fn push_offset_message_id(id: &mut String, store_host: SocketAddr, physical_offset: i64) {
    push_ip(id, store_host.ip().to_canonical());
    push_hex(id, &i32::from(store_host.port()).to_be_bytes());
    push_hex(id, &physical_offset.to_be_bytes());
}

/// Parses an id built by [`offset_message_id`]. A unique key has the same length, but usually fails the port
/// check.
///
/// # Errors
/// Fails if `id` is not an offset message id.
pub fn parse_offset_message_id(id: &str) -> Result<(SocketAddr, i64), IdError> {
    let bytes = decode_hex(id)?;
    let (ip, rest) = if let Some((octets, rest)) =
        bytes.split_first_chunk::<4>().filter(|_| id.len() == V4_CHARS)
    {
        (IpAddr::V4(Ipv4Addr::from(*octets)), rest)
    } else {
        let (octets, rest) = bytes.split_first_chunk::<16>().ok_or(IdError::Length { chars: id.len() })?;
        (IpAddr::V6(Ipv6Addr::from(*octets)), rest)
    };
    let (port, offset) = rest.split_first_chunk::<4>().ok_or(IdError::Length { chars: id.len() })?;
    let port = i32::from_be_bytes(*port);
    let port = u16::try_from(port).map_err(|_| IdError::Port { port })?;
    let offset = offset.first_chunk().ok_or(IdError::Length { chars: id.len() })?;
    Ok((SocketAddr::new(ip, port), i64::from_be_bytes(*offset)))
}

fn decode_hex(id: &str) -> Result<Vec<u8>, IdError> {
    if id.len() != V4_CHARS && id.len() != V6_CHARS {
        return Err(IdError::Length { chars: id.len() });
    }
    data_encoding::HEXUPPER_PERMISSIVE.decode(id.as_bytes()).map_err(|_| IdError::NotHex)
}

fn push_ip(id: &mut String, ip: IpAddr) {
    match ip {
        IpAddr::V4(ip) => push_hex(id, &ip.octets()),
        IpAddr::V6(ip) => push_hex(id, &ip.octets()),
    }
}

fn push_hex(id: &mut String, bytes: &[u8]) {
    data_encoding::HEXUPPER.encode_append(bytes, id);
}

/// Generates unique keys, the message ids that producers assign. Source: Java's `MessageClientIDSetter`.
///
/// A key consists of the address, the process id, a per-run number, the milliseconds since the start of the
/// month, and a counter. Everything else treats it as opaque.
#[derive(Debug)]
pub struct UniqueKeys {
    /// Address, process id and run, as hexadecimal digits.
    prefix: String,
    counter: AtomicU16,
}

impl UniqueKeys {
    /// Creates a generator from the process's address, the low 16 bits of its id, and a number that differs
    /// between runs (Java uses the hash of a class loader).
    pub fn new(ip: IpAddr, process_id: u32, run: u32) -> Self {
        let mut prefix = String::with_capacity(V6_CHARS);
        push_ip(&mut prefix, ip);
        push_hex(&mut prefix, &(process_id as u16).to_be_bytes());
        push_hex(&mut prefix, &run.to_be_bytes());
        Self { prefix, counter: AtomicU16::new(0) }
    }

    /// Returns the next key. `now_ms` is Unix time in milliseconds, and months are in UTC.
    pub fn next(&self, now_ms: i64) -> String {
        let in_month_ms = (now_ms - month_start_ms(now_ms)) as u32;
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        let mut key = String::with_capacity(V6_CHARS);
        key.push_str(&self.prefix);
        push_hex(&mut key, &in_month_ms.to_be_bytes());
        push_hex(&mut key, &count.to_be_bytes());
        key
    }
}

/// The first millisecond of the month, in UTC. The day of the month comes from the days-to-civil-date formula
/// over eras of 400 years that begin in March, so that the leap day is the last of its year.
fn month_start_ms(now_ms: i64) -> i64 {
    const DAY_MS: i64 = 86_400_000;
    const ERA_DAYS: i64 = 146_097;
    /// Days from 0000-03-01 to 1970-01-01.
    const EPOCH_DAYS: i64 = 719_468;
    let days = now_ms.div_euclid(DAY_MS);
    let day_of_era = (days + EPOCH_DAYS).rem_euclid(ERA_DAYS);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day_of_month = day_of_year - (153 * month_from_march + 2) / 5;
    (days - day_of_month) * DAY_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_starts_on_its_first_day() {
        let cases = [
            (0, 0),
            (1_700_000_000_000, 1_698_796_800_000), // 2023-11-14 -> 2023-11-01
            (1_709_251_199_999, 1_706_745_600_000), // the last of 2024-02-29 -> 2024-02-01
            (1_709_251_200_000, 1_709_251_200_000), // 2024-03-01
            (-1, -2_678_400_000),                   // 1969-12-31 -> 1969-12-01
        ];
        for (now, start) in cases {
            assert_eq!(month_start_ms(now), start, "now {now}");
        }
    }

    #[test]
    fn unique_keys_have_javas_layout_and_count_up() {
        let keys = UniqueKeys::new("10.0.0.1".parse().unwrap(), 0x1_1A2B, 0x18B4_AAC2);
        assert_eq!(keys.next(1_698_796_800_000 + 0x000F_4240), "0A0000011A2B18B4AAC2000F42400000");
        assert_eq!(keys.next(1_698_796_800_000 + 0x000F_4240), "0A0000011A2B18B4AAC2000F42400001");
    }
}

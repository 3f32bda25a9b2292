//! PROXY protocol headers: version 1 (text) and version 2 (binary).
//!
//! ```text
//! v1  PROXY TCP4|TCP6 <source> <destination> <source port> <destination port>\r\n, or PROXY UNKNOWN ...\r\n
//! v2  signature (12) | version, command (1) | family, transport (1) | length (2) | addresses | TLVs
//! ```

use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
/// The protocol's limit, including the line ending.
const V1_BYTES_MAX: usize = 107;

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_FIXED_BYTES: usize = 16;
/// The protocol allows 64 KiB. The TLVs of real load balancers take a few hundred bytes.
const V2_BYTES_MAX: usize = 4_096;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_UNSPECIFIED: u8 = 0x00;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;
const V2_UNIX_STREAM: u8 = 0x31;

/// A complete header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub bytes: usize,
    /// The client. `None` for the proxy's own connections, such as health checks, and for clients without an
    /// IP address.
    pub source: Option<SocketAddr>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HeaderError {
    #[error("it exceeds the limit of {0} bytes")]
    TooLong(usize),
    #[error("{0:?} is not a version 1 header")]
    Text(String),
    #[error("unknown version or command {0:#04x}")]
    Command(u8),
    #[error("unsupported address family or transport {0:#04x}")]
    Family(u8),
    #[error("{0} bytes are too short for the addresses")]
    Addresses(usize),
}

/// Whether `input` starts with a header's signature; `None` if it is too short to decide.
///
/// Neither signature can start a TLS record, or a frame within the size limit.
pub(super) fn has_signature(input: &[u8]) -> Option<bool> {
    let signatures = [V1_SIGNATURE, V2_SIGNATURE];
    if signatures.iter().any(|signature| input.starts_with(signature)) {
        return Some(true);
    }
    (!signatures.iter().any(|signature| signature.starts_with(input))).then_some(false)
}

/// Parses the header at the start of `input`, which [has a signature](has_signature). `None` if it is
/// incomplete.
pub(super) fn parse(input: &[u8]) -> Result<Option<Header>, HeaderError> {
    if input.starts_with(V1_SIGNATURE) { parse_v1(input) } else { parse_v2(input) }
}

fn parse_v1(input: &[u8]) -> Result<Option<Header>, HeaderError> {
    let Some(end) = input.iter().take(V1_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return if input.len() < V1_BYTES_MAX { Ok(None) } else { Err(HeaderError::TooLong(V1_BYTES_MAX)) };
    };
    let line = String::from_utf8_lossy(&input[..=end]);
    let invalid = || HeaderError::Text(line.to_string());
    let fields: Vec<_> = line.strip_suffix("\r\n").ok_or_else(invalid)?.split(' ').collect();
    let source = match fields[..] {
        [_, "UNKNOWN", ..] => None,
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let ip = ip.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == (family == "TCP4"))?;
                Some(SocketAddr::new(ip.to_canonical(), port.parse().ok()?))
            };
            address(destination, destination_port).ok_or_else(invalid)?;
            Some(address(source, source_port).ok_or_else(invalid)?)
        }
        _ => return Err(invalid()),
    };
    Ok(Some(Header { bytes: end + 1, source }))
}

fn parse_v2(input: &[u8]) -> Result<Option<Header>, HeaderError> {
    let Some(&[.., command, family, high, low]) = input.first_chunk::<V2_FIXED_BYTES>() else {
        return Ok(None);
    };
    let bytes = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if bytes > V2_BYTES_MAX {
        return Err(HeaderError::TooLong(V2_BYTES_MAX));
    }
    let Some(payload) = input.get(V2_FIXED_BYTES..bytes) else { return Ok(None) };
    let source = match (command, family) {
        (V2_LOCAL, _) | (V2_PROXY, V2_UNSPECIFIED | V2_UNIX_STREAM) => None,
        (V2_PROXY, V2_TCP4) => Some(v2_source::<4>(payload)?),
        (V2_PROXY, V2_TCP6) => Some(v2_source::<16>(payload)?),
        (V2_PROXY, _) => return Err(HeaderError::Family(family)),
        _ => return Err(HeaderError::Command(command)),
    };
    Ok(Some(Header { bytes, source }))
}

/// `payload` holds two addresses of `N` bytes, two ports, and TLVs, which are skipped.
fn v2_source<const N: usize>(payload: &[u8]) -> Result<SocketAddr, HeaderError>
where
    IpAddr: From<[u8; N]>,
{
    match (payload.first_chunk::<N>(), payload.get(2 * N..2 * N + 4)) {
        (Some(ip), Some(&[high, low, _, _])) => {
            Ok(SocketAddr::new(IpAddr::from(*ip).to_canonical(), u16::from_be_bytes([high, low])))
        }
        _ => Err(HeaderError::Addresses(payload.len())),
    }
}

/// Encodes the version 2 header for a TCP connection from `source` to `destination`.
pub fn v2_header(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let as_v6 = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let (family, mut payload) = match (source.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => (V2_TCP4, [from.octets(), to.octets()].concat()),
        (from, to) => (V2_TCP6, [as_v6(from).octets(), as_v6(to).octets()].concat()),
    };
    payload.extend(source.port().to_be_bytes());
    payload.extend(destination.port().to_be_bytes());
    [V2_SIGNATURE, &[V2_PROXY, family], &(payload.len() as u16).to_be_bytes(), &payload].concat()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    const IPV4: [u8; 12] = [192, 0, 2, 7, 192, 0, 2, 1, 0x10, 0x01, 0x2a, 0x9f];

    fn v2(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        [V2_SIGNATURE, &[command, family], &(payload.len() as u16).to_be_bytes(), payload].concat()
    }

    fn valid() -> Vec<(Vec<u8>, Option<&'static str>)> {
        let encode = |from: &str, to: &str| v2_header(from.parse().unwrap(), to.parse().unwrap());
        vec![
            (b"PROXY TCP4 192.0.2.7 192.0.2.1 4097 10911\r\n".to_vec(), Some("192.0.2.7:4097")),
            (b"PROXY TCP6 2001:db8::7 ::1 4097 10911\r\n".to_vec(), Some("[2001:db8::7]:4097")),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 4097 10911\r\n".to_vec(), Some("192.0.2.7:4097")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ::1 ::1 1 2\r\n".to_vec(), None),
            (v2(0x21, 0x11, &IPV4), Some("192.0.2.7:4097")),
            (v2(0x21, 0x11, &[&IPV4[..], &[0x04, 0, 2, 0, 0]].concat()), Some("192.0.2.7:4097")),
            (v2(0x20, 0x00, &[]), None),
            (v2(0x20, 0x11, &IPV4), None),
            (v2(0x21, 0x31, &[0; 216]), None),
            (encode("192.0.2.7:4097", "192.0.2.1:1"), Some("192.0.2.7:4097")),
            (encode("192.0.2.7:4097", "[::1]:1"), Some("192.0.2.7:4097")),
            (encode("[2001:db8::7]:4097", "192.0.2.1:1"), Some("[2001:db8::7]:4097")),
        ]
    }

    #[test]
    fn a_header_is_parsed_once_it_is_complete() {
        for (header, source) in valid() {
            for cut in 0..header.len() {
                match has_signature(&header[..cut]) {
                    Some(true) => assert_eq!(parse(&header[..cut]), Ok(None)),
                    other => assert_eq!(other, None),
                }
            }
            let expected = Header { bytes: header.len(), source: source.map(|addr| addr.parse().unwrap()) };
            assert_eq!(parse(&[&header[..], b"a frame\r\n"].concat()), Ok(Some(expected)));
        }
    }

    #[test]
    fn a_malformed_header_is_an_error() {
        for header in [
            b"PROXY TCP4 192.0.2.7 192.0.2.1 4097 10911\n".to_vec(),
            b"PROXY TCP4 ::1 ::1 4097 10911\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7 192.0.2.1 70000 1\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.7\r\n".to_vec(),
            [V1_SIGNATURE, &[b'x'; 101]].concat(),
            v2(0x11, 0x11, &IPV4),
            v2(0x22, 0x11, &IPV4),
            v2(0x21, 0x12, &IPV4),
            v2(0x21, 0x21, &IPV4),
            v2(0x21, 0x11, &IPV4[..11]),
            v2(0x21, 0x11, &[0; V2_BYTES_MAX])[..V2_FIXED_BYTES].to_vec(),
        ] {
            assert!(parse(&header).is_err(), "{header:?}");
        }
        for other in [&b"\0\0\0\x40"[..], b"\x16\x03", b"POST /", b"\r\nGET"] {
            assert_eq!(has_signature(other), Some(false));
        }
    }

    /// Also checks that the result does not depend on how the input was split into reads.
    #[test]
    fn mutated_headers_never_panic_and_never_need_unbounded_input() {
        const SEED: u64 = 7;
        println!("seed {SEED}");
        let (mut rng, valid) = (StdRng::seed_from_u64(SEED), valid());
        for _ in 0..20_000 {
            let mut input = valid[rng.random_range(0..valid.len())].0.clone();
            for _ in 0..rng.random_range(1..4) {
                let at = rng.random_range(0..input.len());
                match rng.random_range(0..3) {
                    0 => input[at] = rng.random(),
                    1 => input.insert(at, rng.random()),
                    _ => drop(input.remove(at)),
                }
            }
            if has_signature(&input) != Some(true) {
                continue;
            }
            let early = parse(&input);
            input.resize(V2_BYTES_MAX, 0);
            let late = parse(&input);
            assert_ne!(late, Ok(None), "{input:?}");
            assert!(early == Ok(None) || early == late, "{input:?}");
        }
    }
}

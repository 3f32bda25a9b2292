//! HTTP/2 frame by frame, for what no client library would send.

use grpc::client::frame;
use platform::Connection;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{Fixture, in_time};

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const END_STREAM: u8 = 1;
pub const ACK: u8 = 1;
pub const END_HEADERS: u8 = 4;

pub fn encode(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header field in HPACK's literal form. Both strings must be shorter than 127 bytes.
pub fn literal(name: &str, value: &str) -> Vec<u8> {
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

pub fn header_block(method: &str) -> Vec<u8> {
    let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
    let fields =
        [(":method", "POST"), (":scheme", "http"), (":path", &path), ("content-type", "application/grpc")];
    fields.iter().flat_map(|(name, value)| literal(name, value)).collect()
}

/// The frames of a whole call.
pub fn call(stream: u32, method: &str, request: &impl Message) -> Vec<u8> {
    let headers = encode(HEADERS, END_HEADERS, stream, &header_block(method));
    [headers, encode(DATA, END_STREAM, stream, &frame(&request.encode_to_vec()))].concat()
}

#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    /// The error code of a GOAWAY or `RST_STREAM` frame.
    pub fn error_code(&self) -> u8 {
        self.payload[if self.kind == GOAWAY { 7 } else { 3 }]
    }
}

/// A connection that sends only the bytes that the test writes.
pub struct Wire(pub Connection);

impl Wire {
    /// Connects, and completes the exchange of settings.
    pub async fn open(fixture: &Fixture) -> Self {
        let mut wire = Self(fixture.socket().await);
        wire.write(&[PREFACE, &encode(SETTINGS, 0, 0, &[])].concat()).await;
        wire.expect(SETTINGS).await;
        wire.write(&encode(SETTINGS, ACK, 0, &[])).await;
        wire
    }

    pub async fn write(&mut self, bytes: &[u8]) {
        let _ = in_time(self.0.writer.write_all(bytes)).await; // the server may hang up first
    }

    /// Returns `None` once the connection has closed.
    pub async fn read(&mut self) -> Option<Frame> {
        let mut header = [0; 9];
        in_time(self.0.reader.read_exact(&mut header)).await.ok()?;
        let mut payload = vec![0; u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize];
        in_time(self.0.reader.read_exact(&mut payload)).await.ok()?;
        let stream = u32::from_be_bytes(header[5..].try_into().unwrap());
        Some(Frame { kind: header[3], flags: header[4], stream, payload })
    }

    /// Skips to the next frame of type `kind`.
    pub async fn expect(&mut self, kind: u8) -> Frame {
        loop {
            let frame = self.read().await.unwrap_or_else(|| panic!("closed before a frame of type {kind}"));
            if frame.kind == kind {
                return frame;
            }
        }
    }

    /// Writes `bytes` while it reads, and returns all that the server sends until it closes the connection.
    pub async fn exchange(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut received = Vec::new();
        let both =
            async { tokio::join!(self.0.writer.write_all(bytes), self.0.reader.read_to_end(&mut received)) };
        let _ = in_time(both).await; // a reset is a close too
        received
    }
}

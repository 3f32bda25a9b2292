//! A single client connection that writes frames in call order and never reconnects.

use bytes::BytesMut;
use platform::{Connection, Net, TokioNet};
use protocol::{Command, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A connection that the peer is expected to keep open.
pub struct Wire {
    connection: Connection,
    received: BytesMut,
    next_opaque: i32,
}

impl Wire {
    pub async fn connect(addr: &str) -> Self {
        Self { connection: TokioNet.connect(addr).await.unwrap(), received: BytesMut::new(), next_opaque: 0 }
    }

    /// Writes a request and returns its opaque, which counts from 0.
    pub async fn write(&mut self, mut request: Command) -> i32 {
        request.opaque = self.next_opaque;
        self.next_opaque += 1;
        self.connection.writer.write_all(&request.encode().unwrap()).await.unwrap();
        request.opaque
    }

    /// Reads the next frame. Cancel safe.
    pub async fn read(&mut self) -> Command {
        loop {
            if let Some(command) = frame::decode(&mut self.received).unwrap() {
                return command;
            }
            self.received.reserve(4096);
            let read = self.connection.reader.read_buf(&mut self.received).await.unwrap();
            assert!(read > 0, "the proxy closed the client's connection");
        }
    }
}

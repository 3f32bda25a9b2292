//! Reading the messages of a request, within the limits on size, time and memory.
//!
//! A message is judged by its five-byte prefix, and its memory is reserved as its bytes arrive.
//! tonic's decoder allocates as soon as it has seen the prefix, so it is not used.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use remoting::{Reservation, SharedLimits};
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::fields::{Counts, Kind};
use crate::limits::{
    FIELDS_MAX, MEMORY_TIMEOUT, PAUSE_TIMEOUT, REQUEST_BYTES_MAX, SEND_BYTES_MAX, SEND_MESSAGES_MAX,
    STREAMING_CALLS_MAX, UPLOAD_TIMEOUT,
};
use crate::messages::{Code, Status};

/// A compression flag and a length.
const PREFIX_BYTES: usize = 5;

/// Why a request was refused before the service saw it.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("request of {0} bytes exceeds the limit of {SEND_BYTES_MAX} bytes")]
    SendTooLarge(usize),
    #[error("request of {0} bytes exceeds the limit of {REQUEST_BYTES_MAX} bytes")]
    TooLarge(usize),
    #[error("batch of {0} messages exceeds the limit of {SEND_MESSAGES_MAX} messages")]
    TooManyMessages(usize),
    #[error("request with {0} fields exceeds the limit of {FIELDS_MAX} fields")]
    TooManyFields(usize),
    #[error("this connection already has {STREAMING_CALLS_MAX} ReceiveMessage and Telemetry calls")]
    TooManyStreams,
    #[error("this node's memory for requests is in use; retry later")]
    NoMemory,
    #[error("the request did not arrive in time")]
    Timeout,
    #[error("the request is incomplete")]
    Incomplete,
    #[error("the call takes one request message, but got more")]
    Excess,
    #[error("the request is marked as compressed, but the call names no compression")]
    Compressed,
    #[error("the request is malformed: it is not valid protobuf")]
    NotProtobuf,
    #[error("the request is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        use RequestError as E;
        let code = match error {
            E::SendTooLarge(_) => Code::MessageBodyTooLarge,
            E::TooLarge(_) | E::TooManyMessages(_) | E::TooManyFields(_) => Code::PayloadTooLarge,
            E::TooManyStreams | E::NoMemory => Code::TooManyRequests,
            E::Timeout => Code::RequestTimeout,
            E::Incomplete | E::Excess | E::Compressed | E::NotProtobuf | E::Malformed(_) => Code::BadRequest,
        };
        Self::new(code, error.to_string())
    }
}

/// An encoded message that is safe to decode.
pub(super) struct Admitted {
    pub bytes: Bytes,
    /// The memory for the encoded and the decoded form.
    pub memory: Vec<Reservation>,
}

/// Like [`timeout`], but without a timer if `future` is ready at once, as it is for most requests.
async fn within<T>(limit: Duration, mut future: Pin<&mut impl Future<Output = T>>) -> Result<T, Elapsed> {
    match future.as_mut().now_or_never() {
        Some(output) => Ok(output),
        None => Box::pin(timeout(limit, future)).await,
    }
}

/// Waits briefly for `reservation`.
pub(super) async fn reserve(
    reservation: impl Future<Output = Reservation>,
) -> Result<Reservation, RequestError> {
    within(MEMORY_TIMEOUT, pin!(reservation)).await.map_err(|_| RequestError::NoMemory)
}

/// Splits the body of a request into messages.
pub(super) struct Reader {
    body: Incoming,
    /// The unread part of the last DATA frame.
    chunk: Bytes,
    kind: Kind,
    limits: Arc<SharedLimits>,
    /// The connection's share for incomplete requests, in bytes.
    uploads: Arc<Semaphore>,
}

impl Reader {
    pub fn new(body: Incoming, kind: Kind, limits: Arc<SharedLimits>, uploads: Arc<Semaphore>) -> Self {
        Self { body, chunk: Bytes::new(), kind, limits, uploads }
    }

    /// Reads the only message of a request.
    pub async fn only(mut self) -> Result<Admitted, RequestError> {
        let message = self.message().await?;
        if self.fill_in_time().await? { Err(RequestError::Excess) } else { Ok(message) }
    }

    /// Waits for the next message of a stream, for as long as it takes to begin. `None` is the stream's end.
    pub async fn next(&mut self) -> Result<Option<Admitted>, RequestError> {
        if !self.fill().await? {
            return Ok(None);
        }
        // Boxed, so that an idle stream does not hold the state of a read.
        Box::pin(self.message()).await.map(Some)
    }

    async fn message(&mut self) -> Result<Admitted, RequestError> {
        within(UPLOAD_TIMEOUT, pin!(self.admit())).await.map_err(|_| RequestError::Timeout)?
    }

    async fn admit(&mut self) -> Result<Admitted, RequestError> {
        let mut memory = Vec::new();
        let mut prefix = [0; PREFIX_BYTES];
        for byte in &mut prefix {
            if self.chunk.is_empty() && !self.fill_in_time().await? {
                return Err(RequestError::Incomplete);
            }
            *byte = self.chunk.get_u8();
        }
        let [flag, length @ ..] = prefix;
        let (is_compressed, length) = (flag != 0, u32::from_be_bytes(length) as usize);
        match self.kind {
            _ if is_compressed => return Err(RequestError::Compressed),
            Kind::Send if length > SEND_BYTES_MAX => return Err(RequestError::SendTooLarge(length)),
            Kind::Send => {}
            _ if length > REQUEST_BYTES_MAX => return Err(RequestError::TooLarge(length)),
            _ => {}
        }
        let bytes = self.take(length, &mut memory).await?;
        let counts = Counts::of(self.kind, &bytes).ok_or(RequestError::NotProtobuf)?;
        if counts.messages > SEND_MESSAGES_MAX {
            return Err(RequestError::TooManyMessages(counts.messages));
        }
        if counts.fields > FIELDS_MAX {
            return Err(RequestError::TooManyFields(counts.fields));
        }
        memory.push(reserve(self.limits.reserve(counts.decoded_bytes())).await?);
        Ok(Admitted { bytes, memory })
    }

    /// Reads `length` bytes. They are copied, because a slice would keep the connection's read buffer alive.
    async fn take(&mut self, length: usize, memory: &mut Vec<Reservation>) -> Result<Bytes, RequestError> {
        let (mut bytes, mut shares) = (Vec::new(), Vec::new());
        while bytes.len() < length {
            if !self.fill_in_time().await? {
                return Err(RequestError::Incomplete);
            }
            let count = self.chunk.len().min(length - bytes.len());
            if count == length {
                memory.push(reserve(self.limits.reserve(length)).await?);
                bytes.reserve_exact(length);
            } else if bytes.len() + count > bytes.capacity() {
                let capacity = (2 * (bytes.len() + count)).min(length);
                let growth = capacity - bytes.capacity();
                let share = Arc::clone(&self.uploads).try_acquire_many_owned(growth as u32);
                shares.push(share.map_err(|_| RequestError::NoMemory)?);
                memory.push(reserve(self.limits.reserve_part(growth, length)).await?);
                bytes.reserve_exact(capacity - bytes.len());
            }
            bytes.extend_from_slice(&self.chunk.split_to(count));
        }
        Ok(bytes.into())
    }

    async fn fill_in_time(&mut self) -> Result<bool, RequestError> {
        if !self.chunk.is_empty() {
            return Ok(true);
        }
        within(PAUSE_TIMEOUT, pin!(self.fill())).await.map_err(|_| RequestError::Timeout)?
    }

    /// Waits until `chunk` is not empty. Returns `false` at the end of the request.
    async fn fill(&mut self) -> Result<bool, RequestError> {
        while self.chunk.is_empty() {
            self.chunk = Bytes::new(); // releases the read buffer
            let Some(frame) = self.body.frame().await else { return Ok(false) };
            self.chunk = frame.map_err(|_| RequestError::Incomplete)?.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

//! A small client for tests: one HTTP/2 connection, without retries or deadlines.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use hmac::{Hmac, Mac};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use platform::watch;
use prost::Message;
use sha1::Sha1;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::codec::BufferSettings;
use tonic_prost::ProstDecoder;

/// The gRPC status of a failed call, and its code.
pub use tonic::{Code as CallCode, Status as CallError};

/// The messages of a response. `message()` returns the next one, and dropping it cancels the call.
pub use tonic::Streaming;

const SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
/// What is signed. Servers do not compare it with the time.
const DATE_TIME: &str = "20240101T000000Z";
/// How many messages a [`Sender`] queues.
const QUEUE_LENGTH: usize = 16;

type Body = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

/// A connection, and the headers to send with each call. Clones share the connection, and dropping the last one
/// closes it abruptly.
#[derive(Clone)]
pub struct Client {
    sender: http2::SendRequest<Body>,
    authority: String,
    headers: HeaderMap,
    closed: watch::Receiver<bool>,
    _task: Arc<AbortOnDrop>,
}

struct AbortOnDrop(Vec<JoinHandle<()>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

/// Collects the library's tasks while it connects, so that the client can end them. Later ones are spawned as
/// usual, and end with the connection.
#[derive(Clone)]
struct Executor(mpsc::Sender<JoinHandle<()>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        let _ = self.0.try_send(platform::spawn(future)); // fails once the client has connected
    }
}

impl Client {
    /// Starts HTTP/2 on `connection`. It does not wait for the server's settings.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn handshake(connection: platform::Connection) -> Result<Self, CallError> {
        let authority = connection.peer.to_string();
        let socket = TokioIo::new(tokio::io::join(connection.reader, connection.writer));
        let (spawned, mut tasks) = mpsc::channel(1);
        let (sender, dispatcher) = http2::handshake(Executor(spawned), socket).await.map_err(unavailable)?;
        let (close, closed) = watch::channel(false);
        let dispatcher = platform::spawn(async move {
            let _ = dispatcher.await; // calls report the error
            close.send_replace(true);
        });
        let tasks = tasks.try_recv().into_iter().chain([dispatcher]).collect();
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))]);
        Ok(Self { sender, authority, headers, closed, _task: Arc::new(AbortOnDrop(tasks)) })
    }

    /// Sets a header for further calls.
    ///
    /// # Panics
    /// If HTTP does not allow `value`.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).expect("a valid header value"));
        self
    }

    /// Signs further calls.
    ///
    /// # Panics
    /// If HTTP does not allow `user` in a header.
    #[must_use]
    pub fn with_user(self, user: &str, password: &str) -> Self {
        let mac = Hmac::<Sha1>::new_from_slice(password.as_bytes()).expect("HMAC takes a key of any length");
        let mac = mac.chain_update(DATE_TIME).finalize().into_bytes();
        let value =
            format!("MQv2-HMAC-SHA1 Credential={user}, SignedHeaders=x-mq-date-time, Signature={mac:X}");
        self.with_header("x-mq-date-time", DATE_TIME).with_header("authorization", &value)
    }

    /// Waits until the connection has closed.
    pub async fn closed(&self) {
        let _ = self.closed.clone().wait_for(|closed| *closed).await; // an error means the same
    }

    /// Makes a unary call. `method` is a method of `MessagingService`, or a whole path.
    ///
    /// # Errors
    /// If the connection fails, or the gRPC status is not OK.
    pub async fn unary<R>(&self, method: &str, request: &impl Message) -> Result<R, CallError>
    where
        R: Message + Default + 'static,
    {
        let mut responses = self.server_stream(method, request).await?;
        let response =
            responses.message().await?.ok_or_else(|| CallError::internal("no response message"))?;
        responses.trailers().await?;
        Ok(response)
    }

    /// Makes a call whose response is a stream.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn server_stream<R>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<Streaming<R>, CallError>
    where
        R: Message + Default + 'static,
    {
        self.call(method, stream::iter([frame(&request.encode_to_vec())])).await
    }

    /// Opens a stream in both directions.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn bidirectional<R>(&self, method: &str) -> Result<(Sender, Streaming<R>), CallError>
    where
        R: Message + Default + 'static,
    {
        let (sender, mut receiver) = mpsc::channel(QUEUE_LENGTH);
        let responses = self.call(method, stream::poll_fn(move |task| receiver.poll_recv(task))).await?;
        Ok((Sender(sender), responses))
    }

    /// Makes a call whose request is exactly `body`, and waits for the response's headers.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn call<R>(
        &self,
        method: &str,
        body: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<R>, CallError>
    where
        R: Message + Default + 'static,
    {
        let (head, body) = self.request(method, body.boxed()).await?.into_parts();
        let decoder = ProstDecoder::new(BufferSettings::default());
        Ok(Streaming::new_response(decoder, body, head.status, None, Some(usize::MAX)))
    }

    async fn request(
        &self,
        method: &str,
        body: BoxStream<'static, Bytes>,
    ) -> Result<http::Response<hyper::body::Incoming>, CallError> {
        let service = if method.starts_with('/') { "" } else { SERVICE };
        let request = http::Request::post(format!("http://{}{service}{method}", self.authority));
        let body = StreamBody::new(body.map(|bytes| Ok(Frame::data(bytes))).boxed());
        let mut request =
            request.body(body).map_err(|error| CallError::invalid_argument(error.to_string()))?;
        request.headers_mut().clone_from(&self.headers);
        self.sender.clone().send_request(request).await.map_err(unavailable)
    }
}

/// The client's side of a bidirectional stream. Dropping it ends that side.
pub struct Sender(mpsc::Sender<Bytes>);

impl Sender {
    /// Sends a message.
    ///
    /// # Errors
    /// If the call has ended.
    pub async fn send(&self, message: &impl Message) -> Result<(), CallError> {
        self.send_bytes(frame(&message.encode_to_vec())).await
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// If the call has ended.
    pub async fn send_bytes(&self, bytes: Bytes) -> Result<(), CallError> {
        self.0.send(bytes).await.map_err(|_| CallError::unavailable("the call has ended"))
    }
}

/// Puts gRPC's prefix in front of an encoded message.
pub fn frame(message: &[u8]) -> Bytes {
    let mut framed = vec![0];
    framed.put_u32(message.len() as u32);
    framed.extend_from_slice(message);
    framed.into()
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unavailable(error: hyper::Error) -> CallError {
    CallError::unavailable(format!("{error:?}"))
}

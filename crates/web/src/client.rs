//! Asking our own HTTP views: one connection a question, small answers, a bound on everything.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::{Method, Request, header};
use hyper_util::rt::TokioIo;
use platform::Net;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Answers of ours are far smaller; anything above is not ours.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Status code and body of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// 200 and its like.
    pub status: u16,
    /// The body as it came.
    pub body: Bytes,
}

impl HttpResponse {
    /// Whether the status is 200.
    pub fn is_ok(&self) -> bool {
        self.status == 200
    }

    /// The body, if it is JSON; otherwise its text as a JSON string.
    pub fn json(&self) -> Value {
        let as_text = |_| Value::String(String::from_utf8_lossy(&self.body).into_owned());
        serde_json::from_slice(&self.body).unwrap_or_else(as_text)
    }

    /// The body as one of the [views](crate::views).
    ///
    /// # Errors
    /// If it is not JSON, or lacks what the view must have.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.body)
    }
}

/// A question without an answer.
#[derive(Debug, thiserror::Error)]
#[error("no answer to {method} http://{addr}{path}: {reason}")]
pub struct HttpError {
    /// `GET` or `POST`.
    pub method: Method,
    /// Whom it was for, `host:port`.
    pub addr: String,
    /// With its query.
    pub path: String,
    /// What stopped it.
    #[source]
    pub reason: TransportError,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The connection could not be made.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// No whole answer in time.
    #[error("none within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// What came is not HTTP, or the connection ended early.
    #[error("{0}")]
    Http(#[from] hyper::Error),
    /// Address or path cannot stand in a request.
    #[error("{0}")]
    Request(#[from] hyper::http::Error),
    /// The body is longer than any of ours.
    #[error("it is longer than {limit} bytes")]
    TooLong {
        /// The bound in force.
        limit: usize,
    },
    /// The body ended early.
    #[error("its body is cut off: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
}

/// `GET path` at `addr`, `host:port`.
///
/// # Errors
/// Nobody there, no whole answer within `timeout`, or one that is not HTTP. Any status is an answer.
pub async fn get(
    net: &dyn Net,
    addr: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    request(net, Method::GET, addr, path, None, timeout).await
}

/// `POST path` at `addr`, `host:port`, without a body.
///
/// # Errors
/// As [`get`].
pub async fn post(
    net: &dyn Net,
    addr: &str,
    path: &str,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    request(net, Method::POST, addr, path, None, timeout).await
}

/// The same with an `Authorization` header.
///
/// # Errors
/// As [`get`].
pub async fn post_authorized(
    net: &dyn Net,
    addr: &str,
    path: &str,
    authorization: &str,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    request(net, Method::POST, addr, path, Some(authorization), timeout).await
}

async fn request(
    net: &dyn Net,
    method: Method,
    addr: &str,
    path: &str,
    authorization: Option<&str>,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    let exchange = exchange(net, method.clone(), addr, path, authorization);
    let result = tokio::time::timeout(timeout, exchange).await;
    let result = result.unwrap_or(Err(TransportError::Timeout(timeout)));
    result.map_err(|reason| HttpError { method, addr: addr.to_owned(), path: path.to_owned(), reason })
}

async fn exchange(
    net: &dyn Net,
    method: Method,
    addr: &str,
    path: &str,
    authorization: Option<&str>,
) -> Result<HttpResponse, TransportError> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, addr)
        .header(header::CONNECTION, "close");
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    let request = request.body(Empty::<Bytes>::new())?;
    let socket = net.connect(addr).await.map_err(TransportError::Connect)?;
    let socket = TokioIo::new(tokio::io::join(socket.reader, socket.writer));
    let (mut sender, connection) = http1::handshake(socket).await?;
    let result = async {
        let response = sender.send_request(request).await?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| match error.downcast_ref::<LengthLimitError>() {
            Some(_) => TransportError::TooLong { limit: RESPONSE_BYTES_MAX },
            None => TransportError::Body(error),
        })?;
        Ok(HttpResponse { status, body: body.to_bytes() })
    };
    tokio::pin!(result);
    tokio::select! {
        biased;
        response = &mut result => response,
        // What the connection had to say is on its way to the answer, its failure included.
        _ = connection => result.await,
    }
}

#[cfg(test)]
mod tests {
    use platform::TokioNet;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    /// Answers one request with these bytes and closes; returns what it was asked.
    async fn serve_once(response: &'static str) -> (Result<HttpResponse, HttpError>, String) {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().to_string();
        let served = async {
            let mut socket = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.reader.read_u8().await.unwrap());
            }
            let _ = socket.writer.write_all(response.as_bytes()).await; // some askers leave early
            String::from_utf8(request).unwrap()
        };
        tokio::join!(post(&TokioNet, &addr, "/leader/transfer?to=n1", LONG), served)
    }

    #[tokio::test]
    async fn reads_plain_and_chunked_responses_with_any_status() {
        for (response, status, body) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n{\"a\": 1}", 200, json!({"a": 1})),
            ("HTTP/1.0 200 OK\r\n\r\n{\"a\":\n1}", 200, json!({"a": 1})),
            (
                "HTTP/1.1 503 x\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{\"a\"\r\n3\r\n:1}\r\n0\r\n\r\n",
                503,
                json!({"a": 1}),
            ),
            ("HTTP/1.1 404 x\r\ncontent-length: 7\r\n\r\nnothing", 404, json!("nothing")),
        ] {
            let (result, request) = serve_once(response).await;
            let result = result.unwrap();
            assert_eq!((result.status, result.json()), (status, body), "{response}");
            assert!(request.starts_with("POST /leader/transfer?to=n1 HTTP/1.1\r\n"), "{request}");
        }
    }

    #[tokio::test]
    async fn an_incomplete_response_is_an_error() {
        for response in [
            "",
            "220 smtp ready\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{\"a\"",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n{\"",
            "HTTP/1.1 200 OK\r\ncontent-length: 5000000\r\n\r\n",
        ] {
            let (result, _) = serve_once(response).await;
            let error = result.unwrap_err().to_string();
            assert!(error.starts_with("no answer to POST http://127.0.0.1:"), "{response:?}: {error}");
        }
    }

    #[tokio::test]
    async fn a_silent_or_missing_server_is_an_error() {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().to_string();
        let silent = get(&TokioNet, &addr, "/status", Duration::from_millis(20)).await.unwrap_err();
        assert!(matches!(silent.reason, TransportError::Timeout(_)), "{silent}");
        drop(listener);
        let missing = get(&TokioNet, &addr, "/status", LONG).await.unwrap_err();
        assert!(matches!(missing.reason, TransportError::Connect(_)), "{missing}");
    }
}

//! Encoding responses. Every call has the same body type, so the HTTP/2 code is compiled once.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body::Frame;
use tonic::codec::{BufferSettings, EncodeBody, EncodeBuf, Encoder, SingleMessageCompressionOverride};

use super::activity::{Activity, Chunk};
use crate::messages::{HeartbeatResponse, Status};

/// The initial size of a response's buffer, which is enough for most unary calls.
const BUFFER_BYTES: usize = 256;
/// The messages of a stream are passed on together until they reach this size.
const BATCH_BYTES: usize = 32 << 10;

/// The messages of a response. An error ends the call with that gRPC status.
pub(super) type Items = BoxStream<'static, Result<Item, tonic::Status>>;

/// A protobuf message of any type.
pub(super) type Item = Box<dyn Encode>;

/// The part of [`prost::Message`] that a trait object needs.
pub(super) trait Encode: Send {
    fn append_to(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: prost::Message> Encode for M {
    fn append_to(&self, buffer: &mut EncodeBuf<'_>) {
        buffer.reserve(self.encoded_len());
        self.encode_raw(buffer);
    }
}

/// Erases the type of `message`.
pub(super) fn item(message: impl prost::Message + 'static) -> Item {
    Box::new(message)
}

/// A response that has only a status. It fits every call, since the status is field 1 of all responses.
pub(super) fn status_item(status: Status) -> Item {
    item(HeartbeatResponse { status: Some(status) })
}

/// A response of one message.
pub(super) fn single(item: Item) -> Items {
    stream::iter([Ok(item)]).boxed()
}

/// A response that has only a gRPC status.
pub(super) fn failure(status: tonic::Status) -> Items {
    stream::iter([Err(status)]).boxed()
}

/// Builds the HTTP response. Its unsent bytes count in `activity`.
pub(super) fn build(items: Items, activity: Arc<Activity>) -> http::Response<Body> {
    let compression = SingleMessageCompressionOverride::default();
    let encoded = EncodeBody::new_server(ItemEncoder, items, None, compression, None);
    let mut response = http::Response::new(Body { encoded: Box::pin(encoded), activity });
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

struct ItemEncoder;

impl Encoder for ItemEncoder {
    type Item = Item;
    type Error = tonic::Status;

    fn encode(&mut self, item: Item, buffer: &mut EncodeBuf<'_>) -> Result<(), tonic::Status> {
        item.append_to(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}

/// The body and the trailers of a response.
pub(super) struct Body {
    encoded: Pin<Box<EncodeBody<ItemEncoder, Items>>>,
    activity: Arc<Activity>,
}

impl http_body::Body for Body {
    type Data = Chunk;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, tonic::Status>>> {
        let frame = self.encoded.as_mut().poll_frame(task);
        frame.map_ok(|frame| frame.map_data(|bytes| self.activity.track(bytes)))
    }
}

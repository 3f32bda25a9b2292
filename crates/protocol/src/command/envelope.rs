//! [`Command`]: a decoded frame whose header fields are still untyped.

use std::fmt::Display;

use bytes::Bytes;

use crate::ext::{ExtFields, FieldError};
use crate::language::Language;
use crate::version::VERSION;

/// Bit of [`Command::flag`]: this is a response.
const RESPONSE_FLAG: i32 = 1;
/// Bit of [`Command::flag`]: the sender expects no response.
const ONEWAY_FLAG: i32 = 2;

/// The serialization of a frame's header. Each frame declares its own, so the two directions of a connection
/// may differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum HeaderEncoding {
    /// Type 0. Supported by every client.
    #[default]
    Json,
    /// Type 1, `ROCKETMQ`. C++ clients cannot read it, so send it only to a peer that has used it.
    Binary,
}

impl HeaderEncoding {
    /// The type byte of the frame.
    pub fn number(self) -> u8 {
        match self {
            Self::Json => 0,
            Self::Binary => 1,
        }
    }

    /// Returns the encoding for a type byte, or `None` if it is unknown.
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Json),
            1 => Some(Self::Binary),
            _ => None,
        }
    }
}

/// A request or a response, depending on bit 0 of [`Command::flag`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The request code, or in a response the response code. See [`crate::code`].
    pub code: i32,
    /// The language of the sender.
    pub language: Language,
    /// The release of the sender. See [`crate::version`].
    pub version: i32,
    /// The request id, echoed in the response. Each side numbers its own requests.
    pub opaque: i32,
    /// Bit 0: response. Bit 1: oneway.
    pub flag: i32,
    /// Human-readable text; in an error response, the reason.
    pub remark: Option<String>,
    /// The custom header fields.
    pub ext: ExtFields,
    /// The body, which may be empty.
    pub body: Bytes,
    /// The encoding of this frame's header.
    pub encoding: HeaderEncoding,
}

/// A typed header: the fields of one kind of request or response.
pub trait Header: Sized {
    /// Reads the fields of `command`.
    ///
    /// # Errors
    /// Fails if a required field is missing, or a field is invalid.
    fn read(command: &Command) -> Result<Self, FieldError>;

    /// Writes the fields into `ext`; absent ones are omitted.
    fn write(&self, ext: &mut ExtFields);
}

impl Command {
    /// Creates a client request. Its opaque is 0 until the transport assigns one.
    pub fn request(code: i32) -> Self {
        Self {
            code,
            language: Language::Rust,
            version: VERSION,
            opaque: 0,
            flag: 0,
            remark: None,
            ext: ExtFields::new(),
            body: Bytes::new(),
            encoding: HeaderEncoding::Json,
        }
    }

    /// Creates a request from a broker or name server.
    ///
    /// It claims to be from Java, because old Java clients drop the connection on an unknown language (3.x:
    /// `No enum constant LanguageCode.RUST`).
    pub fn request_of_broker(code: i32) -> Self {
        Self { language: Language::Java, ..Self::request(code) }
    }

    /// Creates the response to `request`, with the request's opaque and header encoding, and the language and
    /// version that clients expect from a broker.
    pub fn response_to(request: &Self, code: i32) -> Self {
        Self {
            opaque: request.opaque,
            flag: RESPONSE_FLAG,
            encoding: request.encoding,
            ..Self::request_of_broker(code)
        }
    }

    /// Marks the request as oneway.
    #[must_use]
    pub fn oneway(mut self) -> Self {
        self.flag |= ONEWAY_FLAG;
        self
    }

    /// Sets the remark.
    #[must_use]
    pub fn with_remark(mut self, remark: impl Into<String>) -> Self {
        self.remark = Some(remark.into());
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets a header field.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Display) -> Self {
        self.ext.insert_display(name, value);
        self
    }

    /// Sets the fields of a typed header.
    #[must_use]
    pub fn with_header(mut self, header: &impl Header) -> Self {
        header.write(&mut self.ext);
        self
    }

    /// Whether this is a response.
    pub fn is_response(&self) -> bool {
        self.flag & RESPONSE_FLAG != 0
    }

    /// Whether this is a request that expects no response.
    pub fn is_oneway(&self) -> bool {
        self.flag & ONEWAY_FLAG != 0
    }
}

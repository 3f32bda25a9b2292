//! RocketMQ's wire formats: frames, headers, codes, stored messages and JSON bodies.
//!
//! This crate does no I/O and uses no clock or randomness. It validates all external input and reports
//! problems as typed errors. No input can make it panic, or allocate memory for a length that the input
//! merely claims.
//!
//! Start with [`frame`], which decodes bytes into a [`Command`]. [`command`] has the typed headers of each
//! request family, and [`message`] has the *unit*, the layout in which a message is both stored and pulled.

pub mod allocate;
mod base64;
pub mod code;
pub mod command;
pub mod compression;
pub mod delay;
mod ext;
pub mod frame;
mod frame_error;
mod header;
pub mod json;
mod language;
pub mod message;
pub mod names;
pub mod perm;
pub mod pop;
pub mod proof;
// Not part of the stable API: the broker matches it exhaustively, and it will grow.
#[doc(hidden)]
pub mod reason;
pub mod route;
pub mod signature;
pub mod subscription;
mod text;
pub mod version;

pub use code::{request as RequestCode, response as ResponseCode};
pub use command::{Command, Header, HeaderEncoding};
pub use ext::{ExtFields, FieldError};
pub use frame::{FRAME_BYTES_MAX, FrameError};
pub use header::HeaderError;
pub use json::JsonError;
pub use language::Language;
pub use version::VERSION;

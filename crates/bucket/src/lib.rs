//! [`platform::Bucket`] for `s3://` and `file://` URLs, on top of the `object_store` crate.
//!
//! A URL names only a place. The endpoint and the credentials come from this machine, so that they never enter the log,
//! and so that setting a URL cannot send them elsewhere.

mod client;
mod error;
mod location;
mod profile;
mod retry;
mod s3;

pub use client::{Client, open};
pub use location::Location;
pub use retry::{Retries, retry_if_stalled};

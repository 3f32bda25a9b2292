//! Object storage. The `bucket` crate has the real implementation, which clients of this crate need not compile.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

/// A request, which ends within a deadline. One that fails or is dropped may still take effect.
pub type BucketRequest<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// Opens the given directory below the given URL, without any I/O.
pub type OpenBucket = Arc<dyn Fn(&str, &str) -> io::Result<Arc<dyn Bucket>> + Send + Sync>;

/// The objects below one prefix. Names are relative to it, with `/` as the separator.
pub trait Bucket: Send + Sync {
    /// Reads exactly `range`. `NotFound` may also mean that the whole bucket is missing.
    fn get(&self, name: &str, range: Range<u64>) -> BucketRequest<Bytes>;

    /// Creates or replaces an object, atomically and durably.
    fn put(&self, name: &str, contents: Bytes) -> BucketRequest<()>;

    /// Deletes an object, if it exists.
    fn delete(&self, name: &str) -> BucketRequest<()>;

    /// The names and sizes of the objects below `dir`, in any order.
    fn list(&self, dir: &str) -> BucketRequest<Vec<(String, u64)>>;

    /// Runs a request in the background, for a caller that has no runtime, and discards its result.
    fn spawn(&self, request: BucketRequest<()>);

    /// How long a thread may block for a request that it has spawned. A simulation has only one thread.
    fn blocking_limit(&self) -> Duration;
}

//! Requests and their deadlines. They run on threads of their own, since signing an upload hashes all of it.

use std::io;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{TryFutureExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use platform::{Bucket, BucketRequest};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Semaphore;

use crate::error::convert;
use crate::location::Location;
use crate::profile::{self, Profile};
use crate::retry::Retries;
use crate::s3;

/// For a request, or for one page of a listing. A transfer also gets a second per MiB.
const TIMEOUT: Duration = Duration::from_secs(20);
const LISTING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Clients wait for 3 s.
const BLOCKING_LIMIT: Duration = Duration::from_secs(2);
/// A hung file system keeps each thread that touches it.
const REQUESTS_MAX: usize = 128;

static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).thread_name("bucket").enable_all().build()
});

type Store = Arc<dyn ObjectStore>;

/// The objects below one prefix.
pub struct Client {
    runtime: Handle,
    /// Empty, or ending with a slash.
    prefix: String,
    connector: Arc<Connector>,
    permits: Arc<Semaphore>,
}

struct Connector {
    location: Location,
    retries: Retries,
    /// Replaced when the profile changes, so that credentials can be rotated.
    s3: Mutex<Option<(Profile, Store)>>,
}

/// Opens the directory `dir` below `url`. See [`platform::OpenBucket`].
///
/// # Errors
/// If the URL is invalid, or no thread can be started.
pub fn open(url: &str, dir: &str) -> io::Result<Arc<dyn Bucket>> {
    let location =
        Location::parse(url).ok_or_else(|| io::Error::other(format!("expected {}", Location::SYNTAX)))?;
    Ok(Arc::new(Client::new(location, dir, Retries::Few)?))
}

impl Connector {
    /// Blocks on the disk.
    fn store(&self) -> io::Result<Store> {
        match &self.location {
            Location::Directory(path) => Ok(Arc::new(
                LocalFileSystem::new_with_prefix(path).map_err(|error| convert(&error))?.with_fsync(true),
            )),
            Location::S3 { bucket, .. } => {
                let (profile, mut cached) = (profile::read()?, self.s3.lock());
                let store = match cached.take() {
                    Some((known, store)) if known == profile => store,
                    _ => Arc::new(s3::build(bucket, &profile, self.retries)?),
                };
                Ok(Arc::clone(&cached.insert((profile, store)).1))
            }
        }
    }
}

impl Client {
    /// Opens the directory `dir` below `location`, or `location` itself if that is empty. Does no I/O.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn new(location: Location, dir: &str, retries: Retries) -> io::Result<Self> {
        let base = match &location {
            Location::S3 { prefix, .. } => prefix,
            Location::Directory(_) => "",
        };
        Ok(Self {
            runtime: RUNTIME.as_ref().map_err(io::Error::other)?.handle().clone(),
            prefix: base
                .split('/')
                .chain([dir])
                .filter(|name| !name.is_empty())
                .flat_map(|name| [name, "/"])
                .collect(),
            connector: Arc::new(Connector { location, retries, s3: Mutex::default() }),
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
        })
    }

    /// Reads one version of an object of unknown size. It fails beyond `bytes_max`.
    pub fn get_whole(&self, name: &str, bytes_max: u64) -> BucketRequest<Bytes> {
        self.request(name, transfer_timeout(bytes_max), move |store, path| async move {
            let object = within(TIMEOUT, store.get(&path).map_err(|error| convert(&error))).await?;
            if object.meta.size > bytes_max {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            within(transfer_timeout(object.meta.size), object.bytes().map_err(|error| convert(&error))).await
        })
    }

    /// Waits for requests, on a thread that runs no tasks.
    pub fn block_on<T>(&self, requests: impl Future<Output = T>) -> T {
        self.runtime.block_on(requests)
    }

    fn request<T: Send + 'static, F: Future<Output = io::Result<T>> + Send>(
        &self,
        name: &str,
        limit: Duration,
        work: impl FnOnce(Store, Path) -> F + Send + 'static,
    ) -> BucketRequest<T> {
        let (connector, permits) = (Arc::clone(&self.connector), Arc::clone(&self.permits));
        let path = Path::from(format!("{}{name}", self.prefix));
        let task = self.runtime.spawn(within(limit, async move {
            let permit = permits.acquire_owned().await;
            let (store, _permit) = tokio::task::spawn_blocking(move || (connector.store(), permit)).await?;
            work(store?, path).await
        }));
        Box::pin(async { task.await? })
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(timed_out)?
}

fn transfer_timeout(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes >> 20)
}

impl Bucket for Client {
    fn get(&self, name: &str, range: Range<u64>) -> BucketRequest<Bytes> {
        let expected = range.end.saturating_sub(range.start);
        self.request(name, transfer_timeout(expected), move |store, path| async move {
            let bytes = store.get_range(&path, range).await.map_err(|error| convert(&error))?;
            // A range that passes the end succeeds.
            if bytes.len() as u64 != expected {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the object is truncated"));
            }
            // A slice would keep the connection's whole read buffer in the cache.
            Ok(Bytes::copy_from_slice(&bytes))
        })
    }

    fn put(&self, name: &str, contents: Bytes) -> BucketRequest<()> {
        self.request(name, transfer_timeout(contents.len() as u64), |store, path| async move {
            store.put(&path, contents.into()).await.map(drop).map_err(|error| convert(&error))
        })
    }

    fn delete(&self, name: &str) -> BucketRequest<()> {
        self.request(name, TIMEOUT, |store, path| async move {
            match store.delete(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map_err(|error| convert(&error)),
            }
        })
    }

    fn list(&self, dir: &str) -> BucketRequest<Vec<(String, u64)>> {
        let prefix = self.prefix.clone();
        self.request(dir, LISTING_TIMEOUT, |store, path| async move {
            let (mut listing, mut objects) =
                (store.list(Some(&path)).map_err(|error| convert(&error)), Vec::new());
            while let Some(object) = within(TIMEOUT, listing.try_next()).await? {
                objects.extend(
                    object.location.as_ref().strip_prefix(&prefix).map(|name| (name.to_owned(), object.size)),
                );
            }
            Ok(objects)
        })
    }

    fn spawn(&self, request: BucketRequest<()>) {
        self.runtime.spawn(request);
    }

    fn blocking_limit(&self) -> Duration {
        BLOCKING_LIMIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_works_as_a_bucket_but_is_never_created() {
        let dir = tempfile::Builder::new().prefix("共享 100% ").tempdir().unwrap();
        let bucket = open(&format!("file://{}", dir.path().display()), "group").unwrap();
        assert_eq!(bucket.list("parts").await.unwrap(), []);
        bucket.put("parts/a", "hello".into()).await.unwrap();
        assert_eq!(bucket.list("parts").await.unwrap(), [("parts/a".to_owned(), 5)]);
        assert_eq!(bucket.get("parts/a", 1..3).await.unwrap(), "el");
        assert_eq!(bucket.get("parts/a", 1..6).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        for _ in 0..2 {
            bucket.delete("parts/a").await.unwrap();
        }
        assert_eq!(bucket.get("parts/a", 0..1).await.unwrap_err().kind(), io::ErrorKind::NotFound);
        drop(dir);
        bucket.put("parts/a", "hello".into()).await.unwrap_err();
    }
}

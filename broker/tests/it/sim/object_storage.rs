//! Simulated object storage, which all machines share.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use platform::{Bucket, BucketRequest, OpenBucket};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(20);

/// By full URL.
pub type Objects = BTreeMap<String, Bytes>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Every request times out.
    Unreachable,
    /// Every request takes effect after this long, even if its sender has died.
    Slow(Duration),
    /// One request in this many is refused.
    Throttled(u64),
    /// Writes take effect, but report an error.
    LostResponses,
    /// Parts are listed, but cannot be read.
    Glacier,
    /// This directory is listed as empty.
    Unlisted(&'static str),
}

#[derive(Default)]
pub struct State {
    pub objects: Objects,
    pub fault: Fault,
    /// The machines whose credentials have expired.
    pub expired: BTreeSet<u64>,
    /// The machines that may not write.
    pub read_only: BTreeSet<u64>,
    pub requests: u64,
    pub started_puts: u64,
}

#[derive(Clone, Default)]
pub struct ObjectStorage(Arc<Mutex<State>>);

impl ObjectStorage {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub fn opener(&self, machine: u64) -> OpenBucket {
        let storage = self.clone();
        Arc::new(move |url, dir| {
            Ok(Arc::new(SimBucket { storage: storage.clone(), machine, prefix: format!("{url}/{dir}/") }))
        })
    }
}

struct SimBucket {
    storage: ObjectStorage,
    machine: u64,
    prefix: String,
}

impl SimBucket {
    fn request<T: Send + 'static>(
        &self,
        name: &str,
        is_write: bool,
        work: impl FnOnce(&mut Objects, String) -> io::Result<T> + Send + 'static,
    ) -> BucketRequest<T> {
        let (mut state, url, storage) =
            (self.storage.lock(), format!("{}{name}", self.prefix), self.storage.clone());
        state.requests += 1;
        let result = match state.fault {
            _ if state.expired.contains(&self.machine) => Err(io::Error::other("ExpiredToken")),
            _ if is_write && state.read_only.contains(&self.machine) => {
                Err(io::ErrorKind::PermissionDenied.into())
            }
            Fault::Glacier if !is_write && name.starts_with("parts/") => {
                Err(io::ErrorKind::PermissionDenied.into())
            }
            Fault::Unlisted(dir) if name == dir => work(&mut Objects::new(), url),
            Fault::Unreachable => {
                return Box::pin(sleep(TIMEOUT).map(|()| Err(io::ErrorKind::TimedOut.into())));
            }
            Fault::Slow(delay) => {
                let task = tokio::spawn(sleep(delay).map(move |()| work(&mut storage.lock().objects, url)));
                return Box::pin(async { task.await? });
            }
            Fault::Throttled(period) if state.requests.is_multiple_of(period) => {
                Err(io::Error::other("SlowDown"))
            }
            Fault::LostResponses if is_write => {
                work(&mut state.objects, url).and(Err(io::ErrorKind::ConnectionReset.into()))
            }
            _ => work(&mut state.objects, url),
        };
        Box::pin(async { result })
    }
}

impl Bucket for SimBucket {
    fn get(&self, name: &str, range: Range<u64>) -> BucketRequest<Bytes> {
        self.request(name, false, move |objects, url| {
            let object = objects.get(&url).ok_or(io::ErrorKind::NotFound)?;
            Ok(object.slice_ref(
                object.get(range.start as usize..range.end as usize).ok_or(io::ErrorKind::UnexpectedEof)?,
            ))
        })
    }

    fn put(&self, name: &str, contents: Bytes) -> BucketRequest<()> {
        self.storage.lock().started_puts += u64::from(name.starts_with("parts/"));
        self.request(name, true, move |objects, url| {
            assert!(
                objects.insert(url, contents.clone()).is_none_or(|old| old == contents),
                "a name was reused"
            );
            Ok(())
        })
    }

    fn delete(&self, name: &str) -> BucketRequest<()> {
        self.request(name, true, |objects, url| {
            objects.remove(&url);
            Ok(())
        })
    }

    fn list(&self, dir: &str) -> BucketRequest<Vec<(String, u64)>> {
        let skipped = self.prefix.len();
        self.request(dir, false, move |objects, dir| {
            let below = objects.iter().filter(|(url, _)| url.starts_with(&dir));
            Ok(below.map(|(url, object)| (url[skipped..].to_owned(), object.len() as u64)).collect())
        })
    }

    fn spawn(&self, mut request: BucketRequest<()>) {
        if (&mut request).now_or_never().is_none() {
            tokio::spawn(request);
        }
    }

    fn blocking_limit(&self) -> Duration {
        Duration::ZERO
    }
}

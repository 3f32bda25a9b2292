//! Objects in S3. Each write first confirms the lease.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bucket::{Client, Location, Retries, retry_if_stalled};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::{Bucket, BucketRequest, DiskLock, OsRng, RngSource};
use rand::Rng;
use tokio::time::timeout;

use super::lease::Lease;
use super::objects::{Objects, RECORD_BYTES_MAX, RangeRequest};

const REQUESTS_IN_FLIGHT: usize = 8;
/// A lease that is left behind only delays the next writer.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Remote {
    client: Arc<Client>,
    lease: Arc<Lease>,
}

struct LeaseGuard(Remote);

impl DiskLock for LeaseGuard {}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        let _ = self.0.client.block_on(async { timeout(RELEASE_TIMEOUT, self.0.lease.release()).await });
    }
}

impl Remote {
    /// Fails at once if the bucket cannot be listed.
    pub fn new(location: Location) -> io::Result<Self> {
        let (url, client) = (location.to_string(), Arc::new(Client::new(location, "", Retries::Many)?));
        client
            .block_on(client.list(super::objects::WRITER_DIR))
            .map_err(|error| io::Error::other(format!("cannot list {url}: {error}")))?;
        Ok(Self { lease: Lease::new(client.clone(), OsRng.rng("lease").random()), client })
    }

    /// See [`Lease::await_vacancy`].
    pub fn await_vacancy(&self, on_wait: impl FnOnce()) -> io::Result<bool> {
        self.client.block_on(self.lease.await_vacancy(on_wait))
    }

    fn all<T>(
        &self,
        requests: impl Iterator<Item = impl Future<Output = io::Result<T>>>,
    ) -> io::Result<Vec<T>> {
        self.client.block_on(stream::iter(requests).buffered(REQUESTS_IN_FLIGHT).try_collect())
    }

    async fn write(&self, request: impl Fn() -> BucketRequest<()>) -> io::Result<()> {
        self.lease.confirm().await?;
        request().await
    }
}

impl Objects for Remote {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        // A missing bucket must not pass for a missing file.
        self.client.block_on(retry_if_stalled(|| self.client.list(dir))).map_err(io::Error::other)
    }

    fn get(&self, requests: &[RangeRequest<'_>]) -> io::Result<Vec<Bytes>> {
        self.all(
            requests
                .iter()
                .map(|request| retry_if_stalled(|| self.client.get(request.name, request.range.clone()))),
        )
    }

    fn get_record(&self, name: &str) -> io::Result<Bytes> {
        self.client.block_on(retry_if_stalled(|| self.client.get_whole(name, RECORD_BYTES_MAX)))
    }

    fn put(&self, objects: Vec<(String, Vec<u8>)>) -> io::Result<()> {
        let objects = objects.into_iter().map(|(name, contents)| (name, Bytes::from(contents)));
        self.all(objects.map(|(name, contents)| self.write(move || self.client.put(&name, contents.clone()))))
            .map(drop)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        self.all(names.iter().map(|name| self.write(|| self.client.delete(name)))).map(drop)
    }

    fn lock(&self) -> io::Result<Option<Box<dyn DiskLock>>> {
        let is_acquired = self.client.block_on(self.lease.acquire())?;
        Ok(is_acquired.then(|| Box::new(LeaseGuard(self.clone())) as _))
    }
}

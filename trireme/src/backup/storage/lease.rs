//! The lease of a backup's only writer. It needs consistent listings, but neither conditional writes nor synchronized clocks.
//!
//! The holder keeps replacing an object with one of a new name. A contender that sees no new name for [`EXPIRY`] deletes the
//! old one. Both write before they list, so either the holder misses its object, or the contender sees the holder's next one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use platform::Bucket;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::objects::WRITER_DIR;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// For how long after a renewal the holder starts writes.
const VALIDITY: Duration = Duration::from_secs(20);
pub(super) const EXPIRY: Duration = Duration::from_secs(30);

pub(super) struct Lease {
    bucket: Arc<dyn Bucket>,
    /// The start of the names of this process's objects.
    prefix: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number in the last name that was tried.
    sequence: u64,
    /// The last confirmed object, and the time just before it was written.
    held: Option<(String, Instant)>,
}

impl Lease {
    /// `holder` is random. Once acquired, the lease renews itself until it is released or dropped.
    pub fn new(bucket: Arc<dyn Bucket>, holder: u64) -> Arc<Self> {
        let lease = Arc::new(Self {
            bucket,
            prefix: format!("{WRITER_DIR}/{holder:016x}-"),
            state: Mutex::default(),
        });
        let weak = Arc::downgrade(&lease);
        lease.bucket.spawn(Box::pin(async move {
            loop {
                sleep(POLL_INTERVAL).await;
                let Some(lease) = weak.upgrade() else { return Ok(()) };
                let _ = lease.renew_after(RENEWAL_INTERVAL).await; // the next write reports a failure
            }
        }));
        lease
    }

    /// Returns false if another writer is alive. Otherwise it deletes what dead ones have left.
    pub async fn await_vacancy(&self, on_wait: impl FnOnce()) -> io::Result<bool> {
        let (_, first) = self.list().await?;
        let (deadline, mut others) = (Instant::now() + EXPIRY, first.clone());
        if !others.is_empty() {
            on_wait();
        }
        while !others.is_empty() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            (_, others) = self.list().await?;
            if others.iter().any(|name| !first.contains(name)) {
                return Ok(false);
            }
        }
        self.delete(&others).await.map(|()| true)
    }

    /// Returns false if another writer is alive.
    pub async fn acquire(&self) -> io::Result<bool> {
        let mut state = self.state.lock().await;
        state.held = None;
        Ok(self.await_vacancy(|| ()).await? && self.advance(&mut state).await?)
    }

    /// Fails unless this process may start a write now.
    pub async fn confirm(&self) -> io::Result<()> {
        self.renew_after(VALIDITY).await
    }

    pub async fn release(&self) -> io::Result<()> {
        let mut state = self.state.lock().await;
        state.held = None;
        self.delete(&self.list().await?.0).await
    }

    async fn renew_after(&self, age: Duration) -> io::Result<()> {
        let mut state = self.state.lock().await;
        if state.held.as_ref().is_some_and(|(_, at)| at.elapsed() >= age) {
            self.advance(&mut state).await?;
        }
        match &state.held {
            Some((_, at)) if at.elapsed() < VALIDITY => Ok(()),
            Some(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the bucket is too slow to renew the writer's lease",
            )),
            None => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "another process has taken over or deleted the writer's lease",
            )),
        }
    }

    /// Writes the next object, and returns whether the lease is held.
    async fn advance(&self, state: &mut State) -> io::Result<bool> {
        state.sequence += 1;
        let (name, started_at) = (format!("{}{:016x}.lease", self.prefix, state.sequence), Instant::now());
        self.bucket.put(&name, "A backup is being written.\n".into()).await?;
        let (mut own, others) = self.list().await?;
        if !own.contains(&name) {
            return Err(io::Error::other("the bucket does not list an object that was just written"));
        }
        let is_held = state.held.take().map_or(others.is_empty(), |(previous, _)| own.contains(&previous));
        if is_held {
            own.retain(|other| *other != name);
            state.held = Some((name, started_at));
        }
        self.delete(&own).await.map(|()| is_held)
    }

    /// The objects of this process, and those of others.
    async fn list(&self) -> io::Result<(Vec<String>, Vec<String>)> {
        let names = self.bucket.list(WRITER_DIR).await?.into_iter().map(|(name, _)| name);
        let leases = names.filter(|name| {
            name.strip_suffix(".lease").is_some_and(|stem| stem.len() == self.prefix.len() + 16)
        });
        Ok(leases.partition(|name| name.starts_with(&self.prefix)))
    }

    async fn delete(&self, names: &[String]) -> io::Result<()> {
        for name in names {
            self.bucket.delete(name).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use bytes::Bytes;
    use platform::BucketRequest;
    use rand::prelude::*;

    use super::*;

    /// A bucket in which this share of the delays before and after a request is long.
    #[derive(Clone)]
    struct SlowBucket(Arc<parking_lot::Mutex<(BTreeSet<String>, StdRng)>>, f64);

    impl SlowBucket {
        fn leases(seed: u64, share: f64) -> [Arc<Lease>; 3] {
            let bucket =
                Arc::new(Self(Arc::new((BTreeSet::new(), StdRng::seed_from_u64(seed)).into()), share));
            [1, 2, 3].map(|holder| Lease::new(bucket.clone(), holder))
        }

        fn delay(&self) -> Duration {
            let rng = &mut self.0.lock().1;
            let ms_max = if rng.random_bool(self.1) { 60_000 } else { 50 };
            Duration::from_millis(rng.random_range(0..ms_max))
        }

        fn request<T: Send + 'static>(
            &self,
            name: &str,
            work: fn(&mut BTreeSet<String>, String) -> T,
        ) -> BucketRequest<T> {
            let (bucket, name) = (self.clone(), name.to_owned());
            Box::pin(async move {
                sleep(bucket.delay()).await;
                let result = work(&mut bucket.0.lock().0, name);
                sleep(bucket.delay()).await;
                Ok(result)
            })
        }
    }

    impl Bucket for SlowBucket {
        fn get(&self, _: &str, _: Range<u64>) -> BucketRequest<Bytes> {
            unreachable!("a lease reads only names")
        }

        fn put(&self, name: &str, _: Bytes) -> BucketRequest<()> {
            self.request(name, |names, name| names.extend([name]))
        }

        fn delete(&self, name: &str) -> BucketRequest<()> {
            self.request(name, |names, name| names.retain(|other| *other != name))
        }

        fn list(&self, dir: &str) -> BucketRequest<Vec<(String, u64)>> {
            self.request(dir, |names, _| names.iter().map(|name| (name.clone(), 0)).collect())
        }

        fn spawn(&self, request: BucketRequest<()>) {
            tokio::spawn(request);
        }

        fn blocking_limit(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_contender_yields_to_a_live_writer_and_waits_only_for_a_dead_one() {
        let [first, second, third] = SlowBucket::leases(0, 0.0);
        assert!(first.acquire().await.unwrap() && !second.acquire().await.unwrap());
        first.release().await.unwrap();
        first.confirm().await.unwrap_err();
        let start = Instant::now();
        assert!(second.acquire().await.unwrap() && start.elapsed() < POLL_INTERVAL);
        drop(second);
        assert!(third.acquire().await.unwrap() && start.elapsed() >= EXPIRY);
    }

    #[tokio::test(start_paused = true)]
    async fn no_writer_is_confirmed_after_another_has_taken_over() {
        let takeovers = std::cell::Cell::new(0);
        for seed in 0..20 {
            println!("seed {seed}");
            // Each acquisition gets the next number at its first write.
            let write = async |lease: Arc<Lease>| {
                loop {
                    let (is_held, mut number) = (lease.acquire().await.unwrap_or(false), None);
                    while is_held && lease.confirm().await.is_ok() {
                        let own = *number.get_or_insert_with(|| takeovers.replace(takeovers.get() + 1) + 1);
                        assert_eq!(own, takeovers.get());
                        sleep(POLL_INTERVAL).await;
                    }
                }
            };
            let writers = futures_util::future::join_all(SlowBucket::leases(seed, 0.03).map(write));
            tokio::time::timeout(Duration::from_secs(1_000), writers).await.unwrap_err();
        }
        assert!(takeovers.get() > 60, "{takeovers:?}");
    }
}

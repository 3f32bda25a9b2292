//! Parts in a bucket: footers, the cache, and the number of requests.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use platform::{Bucket, BucketRequest};

use super::*;

/// One object, and the number of reads.
struct OneObject(Bytes, AtomicU64);

fn at_once<T>(future: impl Future<Output = T>) -> T {
    let Poll::Ready(output) = std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("it waits")
    };
    output
}

impl Bucket for OneObject {
    fn get(&self, _: &str, range: Range<u64>) -> BucketRequest<Bytes> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(Ok(self.0.slice(range.start as usize..range.end as usize))))
    }

    fn put(&self, _: &str, _: Bytes) -> BucketRequest<()> {
        unreachable!("the archive only reads")
    }

    fn delete(&self, _: &str) -> BucketRequest<()> {
        unreachable!("the archive only reads")
    }

    fn list(&self, _: &str) -> BucketRequest<Vec<(String, u64)>> {
        unreachable!("the archive only reads")
    }

    fn spawn(&self, request: BucketRequest<()>) {
        at_once(request).unwrap();
    }

    fn blocking_limit(&self) -> Duration {
        Duration::ZERO
    }
}

/// Returns the archive as it is after a restart.
fn upload(disk: &SimDisk, part: BuiltPart, cache_bytes: u64) -> io::Result<(Archive, Arc<OneObject>)> {
    let (id, bucket) = (part.id, Arc::new(OneObject(part.into_object(), 0.into())));
    archive_of(disk, &[]).add_object(&at_once(Footer::download(&*bucket, id))?, true)?;
    let archive = archive_of(disk, &[]);
    archive.set_listed(&[id].into());
    archive.attach(bucket.clone(), cache_bytes);
    Ok((archive, bucket))
}

#[test]
fn an_object_reads_like_a_file_even_without_room_in_the_cache() {
    for cache_bytes in [0, 1 << 20] {
        assert_holds(&upload(&SimDisk::new(), build(0..2_000), cache_bytes).unwrap().0, 5..2_000);
    }
}

#[test]
fn a_replay_downloads_each_window_once_and_ahead_of_time() {
    let (mut builder, mut rng, mut body) =
        (PartBuilder::default(), StdRng::seed_from_u64(1), vec![0_u8; 100_000]);
    for at in 0..300 {
        rng.fill(&mut body[..]);
        let stored = unit(QUEUE.0, QUEUE.1, &body, "", 0);
        builder
            .push(
                QUEUE,
                at,
                QueueUnit { offset: offset_of(at), size: stored.len() as u32, tag_hash: 0 },
                Some(&stored),
            )
            .unwrap();
    }
    let part = builder.finish(offset_of(0)..offset_of(300), 1).unwrap();
    let windows = part.id.bytes.div_ceil(remote::LARGE_WINDOW_BYTES);
    let (archive, bucket) = upload(&SimDisk::new(), part, 16 << 20).unwrap();
    let requests_for = |offsets: Range<u64>| {
        offsets.for_each(|at| assert!(archive.message(QUEUE, at).unwrap().is_some()));
        bucket.1.swap(0, Ordering::Relaxed)
    };
    let [first, rest, again] = [0..1, 1..300, 0..1].map(requests_for);
    assert!(
        first > 8 && (windows..windows + 6).contains(&(first + rest)),
        "{first} and {rest} for {windows}"
    );
    assert!(again > 0, "the cache has outgrown its budget");
}

#[test]
fn a_long_footer_takes_two_requests_and_a_damaged_copy_is_dropped() {
    let (disk, mut builder) = (SimDisk::new(), PartBuilder::default());
    for queue_id in 0..2_000 {
        builder.push((QUEUE.0, queue_id), 0, QueueUnit::lost(offset_of(0)), None).unwrap();
    }
    let part = builder.finish(offset_of(0)..offset_of(1), 1).unwrap();
    let (id, (archive, bucket)) = (part.id, upload(&disk, part, 0).unwrap());
    assert_eq!((archive.intact(id).unwrap().runs().count(), bucket.1.load(Ordering::Relaxed)), (2_000, 2));
    disk.corrupt(format!("/archive/footers/{id}").as_ref(), 5_000);
    assert!(archive_of(&disk, &[]).intact(id).is_none());
}

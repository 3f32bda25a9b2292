//! Tests with a stalled disk: the queues and the key index keep working from memory.

use std::sync::Arc;
use std::time::Duration;

use platform::Disk;

use super::*;
use crate::QueueUnit;
use crate::sim::{Gate, HookedDisk, SimDisk};
use crate::{CommitlogOffset, KeyIndex, QueueOffset};

/// Generous enough for a loaded machine. A passing test never waits this long.
const TIMEOUT: Duration = Duration::from_secs(30);

fn unit(n: u64) -> QueueUnit {
    QueueUnit { offset: CommitlogOffset(n * 100), size: 100, tag_hash: 0 }
}

/// Runs `work` on a new thread, and returns once it is blocked on the disk.
fn spawn_stalled(gate: &Gate, work: impl FnOnce() + Send + 'static) -> std::thread::JoinHandle<()> {
    gate.set_closed(true);
    let thread = std::thread::spawn(work);
    assert!(gate.blocks_within(TIMEOUT));
    thread
}

/// Applying entries and reading new messages must not wait for a thread that is blocked on the disk.
#[test]
fn appends_and_reads_continue_while_the_disk_stalls() {
    let (disk, gate) = (SimDisk::new(), Gate::default());
    let stall = gate.clone();
    let shared: Arc<dyn Disk> = Arc::new(HookedDisk::new(disk.clone(), move |_, _| {
        stall.pass();
        Ok(())
    }));
    let queues = Arc::new(Queues::open(Arc::clone(&shared), "/q", QueueOptions::default()).unwrap());
    let index = Arc::new(KeyIndex::open(shared, "/i").unwrap());
    let end = std::cell::Cell::new(0);
    let append = |count: u64| {
        let next = end.get();
        for n in next..next + count {
            queues.append("T", 0, QueueOffset(n), unit(n));
            index.put("T", &format!("k{n}"), CommitlogOffset(n * 100), n);
        }
        end.set(next + count);
        let read = queues.get("T", 0).unwrap().read(QueueOffset(next), 10).unwrap();
        assert_eq!(read.len() as u64, count.min(10));
        let newest = end.get() - 1;
        // Limit the time range, since older runs are on disk.
        let found = index.query("T", &format!("k{newest}"), 9, newest, u64::MAX).unwrap();
        assert_eq!(found, [CommitlogOffset(newest * 100)]);
    };
    for (number, work) in [
        (|queues: &Queues, _: &KeyIndex| queues.write_out().unwrap()) as fn(&Queues, &KeyIndex),
        |_, index| index.write_out().unwrap(),
        |queues, _| queues.flush().unwrap(),
        |_, index| index.flush().unwrap(),
    ]
    .into_iter()
    .enumerate()
    {
        append(100_000); // more than a run of the index
        let topic = format!("New{number}");
        let (theirs, other) = (Arc::clone(&queues), Arc::clone(&index));
        let thread = spawn_stalled(&gate, move || work(&theirs, &other));
        append(10);
        queues.append(&topic, 7, QueueOffset(0), unit(1));
        queues.drop_topic(&topic);
        assert_eq!(queues.get(&topic, 7).unwrap().min(), QueueOffset(1));
        let _ = (
            queues.seal_state(),
            queues.backlog(),
            queues.is_backlog_full(),
            index.backlog(),
            index.is_backlog_full(),
        );
        gate.set_closed(false);
        thread.join().unwrap();
    }
    queues.flush().unwrap();
    index.flush().unwrap();
    let reopened = Queues::open(Arc::new(disk.clone()), "/q", QueueOptions::default()).unwrap();
    // A large buffer is written in chunks, which must end on unit boundaries.
    let read = reopened.get("T", 0).unwrap().read(QueueOffset(0), usize::MAX).unwrap();
    assert!(read.into_iter().eq((0..end.get()).map(unit)));
    let reopened = KeyIndex::open(Arc::new(disk), "/i").unwrap();
    for n in [0, 65_535, 65_536, 99_999, end.get() - 1] {
        let found = reopened.query("T", &format!("k{n}"), 9, 0, u64::MAX).unwrap();
        assert_eq!(found, [CommitlogOffset(n * 100)], "key {n}");
    }
}

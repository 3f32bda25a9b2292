//! Measures transaction throughput, rolling back one transaction in ten. Kill the leader while it runs to see
//! the broker check back on the transactions whose outcome was lost.
//!
//! Run with `cargo run --profile dist -p trireme-client --example transactions -- [NAMESRV] [SECONDS] [IN_FLIGHT]
//! [BODY_BYTES]`. The defaults are `127.0.0.1:9876 10 256 256`.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{Decision, Message, Producer, ReceivedMessage, TransactionProducer};

/// The broker's allocator, which leaves more CPU for a broker on the same machine.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TOPIC: &str = "Transactions";

#[derive(Default)]
struct Counts {
    started: AtomicU64,
    committed: AtomicU64,
    rolled_back: AtomicU64,
    failed: AtomicU64,
    checked: AtomicU64,
}

/// The outcome of the local transaction. A real application would look it up in durable storage.
fn decision(order: &str) -> Decision {
    if order.ends_with('7') { Decision::Rollback } else { Decision::Commit }
}

#[tokio::main]
#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default: u64| args.get(at).map_or(Ok(default), |text| text.parse());
    let namesrv = args.first().cloned().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let (seconds, in_flight) = (number(1, 10)?, number(2, 256)?);
    let body = Bytes::from(vec![b'x'; number(3, 256)? as usize]);

    let counts = Arc::new(Counts::default());
    let shared_counts = Arc::clone(&counts);
    let producer = Producer::builder("transaction_producers", namesrv)
        .send_timeout(Duration::from_secs(10))
        .start_transactional(move |message: ReceivedMessage| {
            shared_counts.checked.fetch_add(1, Ordering::Relaxed);
            async move { decision(message.keys().next().unwrap_or_default()) }
        })
        .await?;
    producer.producer().send(Message::new(TOPIC, "makes the topic")).await?;
    let producer = Arc::new(producer);
    let start_time = Instant::now();
    let until = start_time + Duration::from_secs(seconds);
    let tasks: Vec<_> = (0..in_flight)
        .map(|task| tokio::spawn(run(Arc::clone(&producer), task, body.clone(), until, Arc::clone(&counts))))
        .collect();
    for task in tasks {
        task.await?;
    }
    let elapsed = start_time.elapsed().as_secs_f64();
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    println!(
        "{:.0} commits/s; {} started, {} committed, {} rolled back, {} failed, {} checked back, in \
         {elapsed:.1} s",
        count(&counts.committed) as f64 / elapsed,
        count(&counts.started),
        count(&counts.committed),
        count(&counts.rolled_back),
        count(&counts.failed),
        count(&counts.checked),
    );
    producer.shutdown().await;
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
async fn run(
    producer: Arc<TransactionProducer>,
    task: u64,
    body: Bytes,
    until: Instant,
    counts: Arc<Counts>,
) {
    let mut number = 0_u64;
    while Instant::now() < until {
        number += 1;
        let order = format!("{task}-{number}");
        let message = Message::new(TOPIC, body.clone()).with_keys([&order]);
        let Ok(transaction) = producer.begin(message).await else {
            counts.failed.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        counts.started.fetch_add(1, Ordering::Relaxed);
        let (ended, counter) = match decision(&order) {
            Decision::Commit => (transaction.commit().await, &counts.committed),
            _ => (transaction.rollback().await, &counts.rolled_back),
        };
        let counter = if ended.is_ok() { counter } else { &counts.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

//! Sends in bulk with batches, compression, and asynchronous and oneway sends.
//!
//! Run with `cargo run -p trireme-client --example many [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 ManyTest`.

use std::error::Error;

use client::{Compression, Message, Producer};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "ManyTest".to_owned());

    let producer = Producer::builder("example_many_producers", namesrv)
        .compression(Compression::Zstd)
        .compress_above(Some(1_024))
        .async_max(64, 1 << 20)
        .start()
        .await?;

    // A batch is one request. It is stored atomically, at consecutive offsets in one queue.
    let batch = (0..100).map(|number| Message::new(&topic, format!("batched {number}"))).collect();
    let sent = producer.send_batch(batch).await?;
    println!("100 messages starting at offset {} of {}", sent.queue_offset, sent.queue);

    // Large bodies are compressed, which is transparent to consumers.
    let sent = producer.send(Message::new(&topic, "all work and no play ".repeat(50_000))).await?;
    println!("1 MB, compressed, at offset {} of {}", sent.queue_offset, sent.queue);

    // Up to 64 sends are in flight at once. Beyond that, `send_async` waits.
    let mut in_flight = Vec::new();
    for number in 0..1_000 {
        in_flight.push(producer.send_async(Message::new(&topic, format!("async {number}"))).await?);
    }
    let mut stored = 0;
    for sending in in_flight {
        match sending.await {
            Ok(_) => stored += 1,
            Err(error) => println!("{error}"),
        }
    }
    println!("{stored} of 1000 asynchronous sends stored");

    // A oneway message is never acknowledged.
    producer.send_oneway(Message::new(&topic, "if it arrives, it arrives")).await?;
    producer.shutdown().await;
    Ok(())
}

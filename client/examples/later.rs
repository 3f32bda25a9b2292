//! Sends delayed messages, and recalls one before it is delivered.
//!
//! Run with `cargo run -p trireme-client --example later [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 LaterTest`.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage};
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "LaterTest".to_owned());

    let producer = Producer::builder("example_later_producers", namesrv.as_str()).start().await?;
    let start = Instant::now();
    for ms in [3_000, 250, 1_500] {
        let message = Message::new(&topic, format!("{ms} ms")).with_delay(Duration::from_millis(ms));
        producer.send(message).await?;
    }
    let to_recall = Message::new(&topic, "never").with_delay(Duration::from_secs(2));
    if let Some(handle) = producer.send(to_recall).await?.recall_handle {
        println!("recalled: {:?}", producer.recall(&topic, &handle).await?);
    }

    let (sender, mut receiver) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder("example_later_consumers", namesrv.as_str())
        .subscribe(&topic, "*")
        .consume_from(ConsumeFrom::First)
        .start(move |message: Arc<ReceivedMessage>| {
            let _ = sender.send(message); // fails only during shutdown
            async { Consume::Success }
        })
        .await?;
    for _ in 0..3 {
        let message = tokio::time::timeout(TIMEOUT, receiver.recv()).await?.ok_or("the consumer is gone")?;
        println!("{} arrived after {:?}", String::from_utf8_lossy(&message.body), start.elapsed());
    }
    consumer.shutdown().await;
    producer.shutdown().await;
    Ok(())
}

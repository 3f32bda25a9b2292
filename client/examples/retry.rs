//! Shows how failed messages are redelivered and finally dead-lettered.
//!
//! Run with `cargo run -p trireme-client --example retry [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 RetryTest`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use client::protocol::names;
use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage};
use tokio::sync::mpsc;

const GROUP: &str = "example_hesitant";
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "RetryTest".to_owned());

    let (sender, mut deliveries) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(GROUP, namesrv.as_str())
        .subscribe(&topic, "*")
        .consume_from(ConsumeFrom::First)
        .reconsume_max(2)
        .consume_timeout(Duration::from_secs(60)) // a slower handler counts as `Consume::Later`
        .start(move |message: Arc<ReceivedMessage>| {
            println!("{:?}, delivery {}", message.body, message.reconsume_times + 1);
            let _ = sender.send(message.reconsume_times); // fails only during shutdown
            async move {
                if message.body == "hopeless" || message.reconsume_times == 0 {
                    // Retry in one second. `Consume::Later` would back off further each time.
                    Consume::LaterAt { delay_level: 1 }
                } else {
                    Consume::Success
                }
            }
        })
        .await?;
    let producer = Producer::builder("example_retry_producers", namesrv.as_str()).start().await?;
    for body in ["good the second time", "hopeless"] {
        producer.send(Message::new(&topic, body)).await?;
    }
    producer.shutdown().await;
    let mut times = 0;
    while times < 5 {
        tokio::time::timeout(TIMEOUT, deliveries.recv()).await?.ok_or("the consumer is gone")?;
        times += 1;
    }

    // Dead letters are a topic like any other.
    let (sender, mut dead_letters) = mpsc::unbounded_channel();
    let dead_letter_consumer = PushConsumer::builder("example_undertakers", namesrv.as_str())
        .subscribe(names::dlq_topic(GROUP), "*")
        .consume_from(ConsumeFrom::First)
        .start(move |message: Arc<ReceivedMessage>| {
            let _ = sender.send(message);
            async { Consume::Success }
        })
        .await?;
    let letter = tokio::time::timeout(TIMEOUT, dead_letters.recv()).await?.ok_or("the consumer is gone")?;
    println!("{:?} is in {}", letter.body, letter.queue.topic);
    dead_letter_consumer.shutdown().await;
    consumer.shutdown().await;
    Ok(())
}

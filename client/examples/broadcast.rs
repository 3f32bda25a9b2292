//! Runs two members of a broadcasting group. Each receives every message and stores its offsets in its own
//! file.
//!
//! Run with `cargo run -p trireme-client --example broadcast [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 BroadcastTest`.

use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use client::{Consume, ConsumeFrom, Message, MessageModel, Producer, PushConsumer, ReceivedMessage};
use tokio::sync::mpsc;

const MESSAGES: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "BroadcastTest".to_owned());

    let producer = Producer::builder("example_speakers", namesrv.as_str()).start().await?;
    let run = producer.client_id().to_owned(); // distinguishes this run's messages from earlier ones
    for number in 0..MESSAGES {
        producer.send(Message::new(&topic, format!("news {number}")).with_property("run", &run)).await?;
    }
    producer.shutdown().await;

    // A temporary directory. A real consumer must keep its offsets, or it starts from the first message every
    // time.
    let offsets_dir = std::env::temp_dir().join(format!("example-offsets-{}", std::process::id()));
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let mut members = Vec::new();
    for name in ["first", "second"] {
        let (sender, run) = (sender.clone(), run.clone());
        let member = PushConsumer::builder("example_listeners", namesrv.as_str())
            .subscribe(&topic, "*")
            .consume_from(ConsumeFrom::First)
            .model(MessageModel::Broadcasting)
            .instance_name(name)
            .offsets_dir(&offsets_dir)
            .start(move |message: Arc<ReceivedMessage>| {
                if message.property("run") == Some(&run) {
                    let _ = sender.send((name, message.msg_id())); // fails only during shutdown
                }
                async { Consume::Success }
            })
            .await?;
        members.push(member);
    }
    // Count distinct ids, since a message may be redelivered.
    let (mut first, mut second) = (HashSet::new(), HashSet::new());
    while first.len() + second.len() < 2 * MESSAGES {
        match tokio::time::timeout(TIMEOUT, receiver.recv()).await?.ok_or("no member is left")? {
            ("first", id) => first.insert(id),
            (_, id) => second.insert(id),
        };
    }
    let (first, second) = (first.len(), second.len());
    println!("{MESSAGES} messages sent; the first member received {first} and the second {second}");
    for member in members {
        member.shutdown().await;
    }
    std::fs::remove_dir_all(offsets_dir)?;
    Ok(())
}

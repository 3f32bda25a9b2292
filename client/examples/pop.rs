//! Processes tasks with a pop consumer. A task that is not acknowledged is redelivered, to any worker.
//!
//! Run with `cargo run -p trireme-client --example pop [NAMESRV] [TOPIC]`. The defaults are `127.0.0.1:9876 PopTest`.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use client::{ConsumeFrom, Message, PopConsumer, Producer};

const MESSAGES: usize = 100;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "PopTest".to_owned());

    let producer = Producer::builder("example_pop_producers", namesrv.as_str()).start().await?;
    for number in 0..MESSAGES {
        producer.send(Message::new(&topic, format!("task {number}"))).await?;
    }
    producer.shutdown().await;

    let worker = PopConsumer::builder("example_workers", namesrv.as_str())
        .invisible_for(Duration::from_secs(10))
        .consume_from(ConsumeFrom::First)
        .start()
        .await?;
    let mut tries: HashMap<String, u32> = HashMap::new();
    let mut done = 0;
    while done < MESSAGES {
        for mut task in worker.pop(&topic, Duration::from_secs(5)).await? {
            let tries = tries.entry(task.msg_id()).or_default();
            *tries += 1;
            if *tries == 1 && task.queue_offset % 10 == 0 {
                // Simulate a failure, and ask for redelivery in one second.
                worker.postpone(&mut task, Duration::from_secs(1)).await?;
                continue;
            }
            worker.ack(&task).await?;
            done += 1;
        }
    }
    let retried = tries.values().filter(|tries| **tries > 1).count();
    println!("{done} tasks done, {retried} of them on the second attempt");
    worker.shutdown().await;
    Ok(())
}

//! Sends orders with properties, and consumes those that match an SQL92 expression. The broker does the
//! filtering, so the other orders never cross the network.
//!
//! Run with `cargo run -p trireme-client --example sql [NAMESRV] [TOPIC]
//! [EXPRESSION]`. The defaults are `127.0.0.1:9876 Orders "region = 'hangzhou' AND amount BETWEEN 20 AND
//! 60"`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage, Selector};
use tokio::sync::mpsc;

const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "Orders".to_owned());
    let expression =
        args.next().unwrap_or_else(|| "region = 'hangzhou' AND amount BETWEEN 20 AND 60".to_owned());

    let producer = Producer::builder("example_producers", namesrv.as_str()).start().await?;
    for number in 0..100 {
        let region = ["hangzhou", "shanghai"][number % 2];
        let message = Message::new(&topic, format!("order {number} in {region}"))
            .with_property("region", region)
            .with_property("amount", number.to_string());
        producer.send(message).await?;
    }
    producer.shutdown().await;

    let (sender, mut receiver) = mpsc::unbounded_channel();
    // An invalid expression fails here, with the broker's error message.
    let consumer = PushConsumer::builder("example_sql_consumers", namesrv)
        .subscribe(topic, Selector::sql(expression))
        .consume_from(ConsumeFrom::First)
        .start(move |message: Arc<ReceivedMessage>| {
            let _ = sender.send(String::from_utf8_lossy(&message.body).into_owned());
            async { Consume::Success }
        })
        .await?;
    let mut count = 0;
    while let Ok(Some(order)) = tokio::time::timeout(IDLE_TIMEOUT, receiver.recv()).await {
        println!("{order}");
        count += 1;
    }
    consumer.shutdown().await;
    println!("{count} of 100 orders");
    Ok(())
}

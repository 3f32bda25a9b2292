//! Request-reply: a producer sends numbers, and a consumer replies with their squares.
//!
//! Run with `cargo run -p trireme-client --example request [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 RequestTest`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "RequestTest".to_owned());

    // Replies are sent through a producer, like any other message.
    let replier = Arc::new(Producer::builder("example_repliers", namesrv.as_str()).start().await?);
    let handler_replier = replier.clone();
    let consumer = PushConsumer::builder("example_calculators", namesrv.as_str())
        .subscribe(&topic, "*")
        .consume_from(ConsumeFrom::First)
        .start(move |request: Arc<ReceivedMessage>| {
            let replier = handler_replier.clone();
            async move {
                let number: u64 = String::from_utf8_lossy(&request.body).parse().unwrap_or_default();
                let square = number.saturating_mul(number).to_string();
                if let Err(error) = replier.reply(&request, square).await {
                    println!("failed to reply with the square of {number}: {}", error.source);
                }
                Consume::Success
            }
        })
        .await?;

    let requester = Producer::builder("example_requesters", namesrv.as_str()).start().await?;
    for number in 1..=5 {
        let reply = requester.request(Message::new(&topic, number.to_string()), TIMEOUT).await?;
        println!("{number} squared is {}", String::from_utf8_lossy(&reply.body));
    }
    requester.shutdown().await;
    consumer.shutdown().await;
    replier.shutdown().await;
    Ok(())
}

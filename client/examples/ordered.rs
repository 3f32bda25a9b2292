//! Sends the steps of several orders, keyed by order, and consumes them in order. At the end, it reports how
//! many steps arrived out of order or more than once.
//!
//! Run with `cargo run -p trireme-client --example ordered [NAMESRV] [TOPIC]`. The defaults are
//! `127.0.0.1:9876 OrderTest`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::{Arc, Mutex};

use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage};
use tokio::sync::Notify;

const ORDERS: u64 = 20;
const STEPS: u64 = 25;

/// The steps received so far for each order.
#[derive(Default)]
struct Received {
    steps: BTreeMap<u64, BTreeSet<u64>>,
    out_of_order: u64,
    /// Duplicates come from retried sends and from redelivery.
    duplicates: u64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "OrderTest".to_owned());

    let producer = Producer::builder("example_order_producers", namesrv.as_str()).start().await?;
    let run = producer.client_id().to_owned(); // distinguishes this run's messages from earlier ones
    for step in 0..STEPS {
        for order in 0..ORDERS {
            let message = Message::new(&topic, format!("{order} {step}")).with_property("run", &run);
            producer.send_by_key(message, format!("order-{order}")).await?;
        }
    }
    println!("{} messages sent", ORDERS * STEPS);

    let (received, all_received) = (Arc::new(Mutex::new(Received::default())), Arc::new(Notify::new()));
    let handler = {
        let (received, all_received, run) = (received.clone(), all_received.clone(), run.clone());
        move |message: Arc<ReceivedMessage>| {
            if message.property("run") == Some(&run) && record(&received, &message) {
                all_received.notify_one();
            }
            async { Consume::Success }
        }
    };
    let consumer = PushConsumer::builder("example_order_consumers", namesrv.as_str())
        .subscribe(topic, "*")
        .consume_from(ConsumeFrom::First)
        .start_in_order(handler)
        .await?;
    all_received.notified().await;
    consumer.shutdown().await;
    producer.shutdown().await;
    let received = received.lock().expect("no handler panics");
    println!(
        "all steps received: {} out of order, {} duplicates",
        received.out_of_order, received.duplicates
    );
    Ok(())
}

/// Records a message, and returns whether every step has now arrived.
fn record(received: &Mutex<Received>, message: &ReceivedMessage) -> bool {
    let text = String::from_utf8_lossy(&message.body);
    let numbers = text.split_once(' ').and_then(|(order, step)| {
        let (order, step): (u64, u64) = (order.parse().ok()?, step.parse().ok()?);
        Some((order, step))
    });
    let Some((order, step)) = numbers else { return false };
    let mut received = received.lock().expect("no handler panics");
    let steps: &mut BTreeSet<u64> = received.steps.entry(order).or_default();
    let expected = steps.last().map_or(0, |last| last + 1);
    if !steps.insert(step) {
        received.duplicates += 1;
    } else if step != expected {
        received.out_of_order += 1;
    }
    received.steps.len() as u64 == ORDERS && received.steps.values().all(|steps| steps.len() as u64 == STEPS)
}

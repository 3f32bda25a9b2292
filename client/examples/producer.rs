//! Sends 50 messages per second, and reports sends that fail, are slow, or reach a new leader. Start it
//! against `trireme up` and kill the leader to watch a failover. `RUST_LOG=client=debug` shows each attempt.
//!
//! Run with `cargo run -p trireme-client --example producer [NAMESRV] [TOPIC]
//! [COUNT]`. The defaults are `127.0.0.1:9876 TopicTest 500`.

use std::error::Error;
use std::time::{Duration, Instant};

use client::{Message, Producer};

/// Sends that take longer than this are reported.
const SLOW: Duration = Duration::from_millis(100);

#[tokio::main]
#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).init();
    let mut args = std::env::args().skip(1);
    let namesrv = args.next().unwrap_or_else(|| "127.0.0.1:9876".to_owned());
    let topic = args.next().unwrap_or_else(|| "TopicTest".to_owned());
    let count: u64 = args.next().map_or(Ok(500), |text| text.parse())?;

    let producer =
        Producer::builder("example_producers", namesrv).send_timeout(Duration::from_secs(10)).start().await?;
    let mut node = String::new();
    let mut interval = tokio::time::interval(Duration::from_millis(20));
    let stop = tokio::signal::ctrl_c();
    tokio::pin!(stop); // shared by all iterations, since Ctrl-C may arrive during a send
    let mut stored = 0;
    for number in 0..count {
        tokio::select! {
            _ = interval.tick() => {}
            _ = &mut stop => break,
        }
        let message = Message::new(&topic, format!("Hello RocketMQ {number}"))
            .with_tag("TagA")
            .with_keys([format!("order-{number}")]);
        let start = Instant::now();
        match producer.send(message).await {
            Ok(sent) => {
                stored += 1;
                if sent.node != node || start.elapsed() > SLOW {
                    println!(
                        "message {number} was acknowledged by {} after {:?}",
                        sent.node,
                        start.elapsed()
                    );
                    node.clone_from(&sent.node);
                }
                if number.is_multiple_of(100) {
                    println!("{} is at {}, offset {}", sent.msg_id, sent.queue, sent.queue_offset);
                }
            }
            Err(error) => {
                let outcome = if error.is_unknown() { "may have been stored" } else { "was not stored" };
                let cause = error.source().map(ToString::to_string).unwrap_or_default();
                println!("message {number} {outcome}: {cause}");
            }
        }
    }
    producer.shutdown().await;
    println!("{stored} messages stored");
    Ok(())
}

//! Checks of pop consumption across a leader failure.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use client::{ConsumeFrom, Message, PopConsumer, Producer};
use tokio::time::Instant;

use crate::{Options, Outcome, emit, error_chain};

const COUNT: usize = 400;
/// The time a worker has to acknowledge a message.
const INVISIBLE_TIME: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the check and prints its result.
pub async fn run(options: &Options) -> Outcome {
    emit("READY");
    let result = acknowledged_once(options).await;
    emit(
        result.map_or_else(
            |error| format!("CHECK pop {}", error_chain(&*error)),
            |()| "CHECK pop ok".to_owned(),
        ),
    );
    Ok(())
}

/// Checks that acknowledged messages are never redelivered, and that all others are.
async fn acknowledged_once(options: &Options) -> Outcome {
    let topic = options.text("topic");
    let producer = Producer::builder(options.text("group"), options.config()).start().await?;
    for number in 0..COUNT {
        producer.send(Message::new(&topic, number.to_string())).await?;
    }
    producer.shutdown().await;
    let worker = PopConsumer::builder(options.text("group"), options.config())
        .messages_max(8)
        .invisible_for(INVISIBLE_TIME)
        .consume_from(ConsumeFrom::First)
        .start()
        .await?;
    let (mut done, mut tries) = (BTreeSet::new(), HashMap::new());
    let (start, mut last_delivery, mut is_killed) = (Instant::now(), Instant::now(), false);
    while done.len() < COUNT || last_delivery.elapsed() < 2 * INVISIBLE_TIME {
        if start.elapsed() > TIMEOUT {
            return Err(format!("{} of {COUNT} are done", done.len()).into());
        }
        let Ok(messages) = worker.pop(&topic, Duration::from_secs(1)).await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let mut finished = Vec::new();
        for mut message in messages {
            last_delivery = Instant::now();
            let number: usize = std::str::from_utf8(&message.body)?.parse()?;
            if done.contains(&number) {
                return Err(format!("{number} was acknowledged, and comes again").into());
            }
            let tries = tries.entry(number).or_insert(0);
            *tries += 1;
            // Some messages fail on first delivery: they are either postponed or left unacknowledged.
            match (*tries, number % 20) {
                (1, 3) => drop(worker.postpone(&mut message, Duration::from_secs(1)).await),
                (1, 7) => {}
                // Batch the acks only before the kill. After it they can be late, and the response to a batch
                // does not report which ones were.
                _ if !is_killed => finished.push((number, message)),
                _ if worker.ack(&message).await.is_ok() => drop(done.insert(number)),
                _ => {}
            }
        }
        let (numbers, messages): (Vec<_>, Vec<_>) = finished.into_iter().unzip();
        worker.ack_all(&messages).await?;
        done.extend(numbers);
        if !is_killed && done.len() > COUNT / 3 {
            is_killed = true;
            emit("KILL");
        }
    }
    worker.shutdown().await;
    Ok(())
}

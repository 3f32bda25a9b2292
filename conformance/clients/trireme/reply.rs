//! Checks of request-reply messaging, before and after the leader is killed.

use std::sync::Arc;
use std::time::Duration;

use client::protocol::message::properties;
use client::protocol::names;
use client::{Admin, ClientConfig, Consume, ConsumeFrom, Message, Producer, PushConsumer, ReceivedMessage};
use tokio::time::Instant;

use crate::odd::{check, expect};
use crate::{Options, Outcome, emit, error_chain, wait_for_line};

const REQUESTS: u32 = 20;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first reply, which has to wait until the consumer is assigned its queues.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for one attempt. After a kill, one request may go to the dead leader, but the next one does not.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs all checks and prints the result of each.
pub async fn run(options: &Options) -> Outcome {
    let (config, group, topic) = (options.config(), options.text("group"), options.text("topic"));
    let replier = Arc::new(Producer::builder(format!("{group}-repliers"), &config).start().await?);
    let shared_replier = replier.clone();
    let consumer = PushConsumer::builder(&group, &config)
        .subscribe(&topic, "*")
        .consume_from(ConsumeFrom::First)
        .start(move |request: Arc<ReceivedMessage>| {
            let replier = shared_replier.clone();
            async move {
                let body = format!("re: {}", String::from_utf8_lossy(&request.body));
                if let Err(error) = replier.reply(&request, body).await {
                    // The request was sent just before the kill, and its sender has stopped waiting.
                    eprintln!("no reply to {:?}: {}", request.body, error_chain(&error));
                }
                Consume::Success
            }
        })
        .await?;
    // Without heartbeats, the broker can only find this producer through its requests.
    let requester = Producer::builder(format!("{group}-p"), &config).heartbeats(false).start().await?;
    emit("READY");
    check("first-request", request_until_replied(&requester, &topic)).await;
    check("requests", requests(&requester, &topic)).await;
    check("requester-gone", requester_gone(&config, &replier)).await;
    emit("KILL");
    wait_for_line("KILLED").await;
    check("request-after-a-kill", request_until_replied(&requester, &topic)).await;
    check("requests-after-a-kill", requests(&requester, &topic)).await;
    requester.shutdown().await;
    consumer.shutdown().await;
    replier.shutdown().await;
    Ok(())
}

/// Repeats a request until it gets a reply.
async fn request_until_replied(requester: &Producer, topic: &str) -> Outcome {
    let deadline = Instant::now() + FIRST_REPLY_TIMEOUT;
    while let Err(error) = requester.request(Message::new(topic, "early"), ATTEMPT_TIMEOUT).await {
        expect(
            Instant::now() < deadline,
            format!("no reply in {} s: {}", FIRST_REPLY_TIMEOUT.as_secs(), error_chain(&error)),
        )?;
    }
    Ok(())
}

async fn requests(requester: &Producer, topic: &str) -> Outcome {
    for number in 0..REQUESTS {
        let body = format!("question {number}");
        let reply = requester.request(Message::new(topic, body.clone()), REPLY_TIMEOUT).await?;
        expect(reply.body == format!("re: {body}"), format!("another reply: {:?}", reply.body))?;
    }
    Ok(())
}

/// Checks that a reply fails quickly if the requester is gone.
async fn requester_gone(config: &ClientConfig, replier: &Producer) -> Outcome {
    let admin = Admin::start(config).await?;
    let clusters = admin.cluster_info().await?.cluster_addr_table;
    admin.shutdown().await;
    let cluster = clusters.keys().next().ok_or("no cluster")?;
    let reply = Message::new(names::reply_topic(cluster), "anybody there?")
        .with_property(properties::MESSAGE_TYPE, "reply")
        .with_property(properties::CORRELATION_ID, "long-ago")
        .with_property(properties::MESSAGE_REPLY_TO_CLIENT, "nobody@1");
    let start = Instant::now();
    match replier.send(reply).await {
        Ok(_) => Err("a reply to nobody was taken".into()),
        Err(error) => {
            let text = error_chain(&error);
            expect(text.contains("not found") && start.elapsed() < ATTEMPT_TIMEOUT, text)
        }
    }
}

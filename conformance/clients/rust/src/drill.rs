//! The workloads of the failover drill, with default settings. `conformance/README.md` describes them.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use rocketmq_client_rust::{
    ClientResult, ClientRuntime, ConsumeConcurrentlyContext, ConsumeConcurrentlyStatus,
    ConsumeOrderlyContext, ConsumeOrderlyStatus, DefaultMQProducer, DefaultMQPushConsumer,
    LocalTransactionState, MQPushConsumer, MessageListenerConcurrently, MessageListenerOrderly,
    TransactionListener, TransactionMQProducer,
};
use rocketmq_model::common::consumer::consume_from_where::ConsumeFromWhere;
use rocketmq_model::common::message::MessageTrait;
use rocketmq_model::common::message::message_ext::MessageExt;
use rocketmq_model::common::message::message_single::Message;
use rocketmq_model::result::{SendResult, SendStatus};

use crate::{Done, Options, say, stopped};

const KEYS: usize = 8;
const ROLLED_BACK: usize = 3;
const UNDECIDED: usize = 7;

/// Runs the workloads until the runner sends `STOP`.
pub async fn run(client: Arc<ClientRuntime>, options: &Options) -> Done {
    let interval = Duration::from_millis(options.number("interval-ms"));
    let mut consumers = Vec::new();
    for name in options.text("workloads").split(',') {
        let workload = Workload {
            name: name.to_owned(),
            topic: format!("{}-{name}", options.text("topic")),
            namesrv: options.text("namesrv"),
        };
        consumers.push(workload.start_consumer(client.clone()).await?);
        if !interval.is_zero() {
            let producer = workload.start_producer(client.clone()).await?;
            tokio::spawn(workload.produce(producer, interval));
        }
    }
    say("READY");
    stopped().await;
    Ok(())
}

enum Producer {
    Plain(DefaultMQProducer),
    Keyed(DefaultMQProducer),
    Transactional(TransactionMQProducer),
}

#[derive(Clone)]
struct Workload {
    name: String,
    /// Also the name of the consumer group.
    topic: String,
    namesrv: String,
}

impl Workload {
    async fn start_consumer(&self, client: Arc<ClientRuntime>) -> ClientResult<DefaultMQPushConsumer> {
        let mut consumer = DefaultMQPushConsumer::builder(client)
            .consumer_group(self.topic.clone())
            .name_server_addr(self.namesrv.clone())
            .consume_from_where(ConsumeFromWhere::ConsumeFromFirstOffset)
            .client_rebalance(self.name != "pop")
            .build();
        consumer.subscribe(self.topic.clone(), "*").await?;
        if self.name == "orderly" {
            consumer.register_message_listener_orderly(self.clone());
        } else {
            consumer.register_message_listener_concurrently(self.clone());
        }
        consumer.start().await?;
        Ok(consumer)
    }

    async fn start_producer(&self, client: Arc<ClientRuntime>) -> ClientResult<Producer> {
        let group = format!("{}-p", self.topic);
        if self.name == "transaction" {
            let mut producer = TransactionMQProducer::builder(client)
                .producer_group(group)
                .name_server_addr(self.namesrv.clone())
                .transaction_listener(Decider)
                .build();
            producer.start().await?;
            return Ok(Producer::Transactional(producer));
        }
        let mut producer = DefaultMQProducer::builder(client)
            .producer_group(group)
            .name_server_addr(self.namesrv.clone())
            .build();
        producer.start().await?;
        Ok(if self.name == "orderly" { Producer::Keyed(producer) } else { Producer::Plain(producer) })
    }

    /// Sends until the process ends.
    async fn produce(self, producer: Producer, interval: Duration) {
        let mut number = 0;
        loop {
            say(format!("TRY {number} {}", self.name));
            match self.send(&producer, number).await {
                Ok(Some(result)) if result.send_status == SendStatus::SendOk => {
                    say(format!("ACK {number} {}", self.name));
                    number += 1;
                }
                Ok(result) => {
                    say(format!("FAIL {number} {} {:?}", self.name, result.map(|sent| sent.send_status)))
                }
                Err(error) => say(format!("FAIL {number} {} {error}", self.name)),
            }
            tokio::time::sleep(interval).await;
        }
    }

    async fn send(&self, producer: &Producer, number: usize) -> ClientResult<Option<SendResult>> {
        let message =
            Message::builder().topic(self.topic.as_str()).body(number.to_string()).build_unchecked();
        match producer {
            Producer::Plain(producer) => producer.send(message).await,
            Producer::Keyed(producer) => {
                let key = number % KEYS;
                producer
                    .send_with_selector(
                        message,
                        |queues, _, key| queues.get(key % queues.len()).cloned(),
                        key,
                    )
                    .await
            }
            Producer::Transactional(producer) => {
                Ok(producer.send_message_in_transaction::<(), _>(message, None).await?.send_result)
            }
        }
    }

    fn report(&self, messages: &[&MessageExt]) {
        for message in messages {
            let number = number_of(*message);
            let broker = Some(message.broker_name()).filter(|name| !name.is_empty()).unwrap_or("-");
            say(format!(
                "RECV {number} {} {broker} {} {}",
                self.name,
                message.queue_id(),
                message.queue_offset()
            ));
            if self.name == "pop" && message.property(&"POP_CK".into()).is_none() {
                say(format!("BAD {number} pop pulled instead of popped"));
            }
        }
    }
}

impl MessageListenerConcurrently for Workload {
    fn consume_message(
        &self,
        messages: &[&MessageExt],
        _context: &ConsumeConcurrentlyContext,
    ) -> ClientResult<ConsumeConcurrentlyStatus> {
        self.report(messages);
        Ok(ConsumeConcurrentlyStatus::ConsumeSuccess)
    }
}

impl MessageListenerOrderly for Workload {
    fn consume_message(
        &self,
        messages: &[&MessageExt],
        _context: &mut ConsumeOrderlyContext,
    ) -> ClientResult<ConsumeOrderlyStatus> {
        self.report(messages);
        Ok(ConsumeOrderlyStatus::Success)
    }
}

fn number_of(message: &dyn MessageTrait) -> usize {
    let body = message.get_body().expect("the drill sends no empty body");
    String::from_utf8_lossy(body).parse().expect("the body is a number")
}

/// Commits or rolls back a transaction, depending on the last digit of its number.
struct Decider;

fn decide(message: &dyn MessageTrait) -> LocalTransactionState {
    match number_of(message) % 10 {
        ROLLED_BACK => LocalTransactionState::RollbackMessage,
        _ => LocalTransactionState::CommitMessage,
    }
}

impl TransactionListener for Decider {
    fn execute_local_transaction(
        &self,
        message: &dyn MessageTrait,
        _argument: Option<&(dyn Any + Send + Sync)>,
    ) -> LocalTransactionState {
        if number_of(message) % 10 == UNDECIDED { LocalTransactionState::Unknown } else { decide(message) }
    }

    fn check_local_transaction(&self, message: &MessageExt) -> LocalTransactionState {
        decide(message)
    }
}

//! The clients that the program holds, and the operations on them.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rocketmq::conf::{ProducerOption, SimpleConsumerOption};
use rocketmq::error::ClientError;
use rocketmq::model::message::MessageView;
use rocketmq::model::transaction::{Transaction, TransactionResolution};
use rocketmq::{Producer, SimpleConsumer};
use serde_json::{Value, json};
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};

use crate::commands::{Connection, Message, Operation, Subscription, describe};

/// Commits a transaction if its argument is true, and otherwise rolls it back. The SDK's type has no name.
type Resolver = Box<dyn FnOnce(bool) -> Pin<Box<dyn Future<Output = Result<(), ClientError>> + Send>> + Send>;

#[derive(Default)]
pub struct Program {
    producers: Clients<Producer>,
    consumers: Clients<(SimpleConsumer, Subscription)>,
    transactions: Mutex<HashMap<String, Resolver>>,
    /// The received messages, indexed by delivery number.
    received: Mutex<Vec<Arc<MessageView>>>,
}

impl Program {
    pub async fn execute(&self, operation: Operation) -> Result<Value> {
        match operation {
            Operation::Producer { connection, topics, transactional } => {
                self.start_producer(connection, topics, transactional).await?;
            }
            Operation::Simple { connection, subscription, await_ms } => {
                self.start_consumer(connection, subscription, Duration::from_millis(await_ms)).await?;
            }
            Operation::Close { client } => self.close(&client).await?,
            Operation::Send { client, message } => return self.send(&client, message).await,
            Operation::SendBatch { client, messages } => return self.send_batch(&client, messages).await,
            Operation::Prepare { client, message, transaction } => {
                return self.prepare(&client, message, transaction).await;
            }
            Operation::Commit { transaction } => self.resolve(&transaction, true).await?,
            Operation::Rollback { transaction } => self.resolve(&transaction, false).await?,
            Operation::Receive { client, max, invisible_ms } => {
                return self.receive(&client, max, Duration::from_millis(invisible_ms)).await;
            }
            Operation::Ack { client, delivery } => self.ack(&client, delivery).await?,
            Operation::Unsupported => bail!("the SDK does not support this operation"),
        }
        Ok(json!({}))
    }

    async fn start_producer(
        &self,
        connection: Connection,
        topics: Vec<String>,
        is_transactional: bool,
    ) -> Result<()> {
        let mut options = ProducerOption::default();
        options.set_topics(topics);
        let mut producer = if is_transactional {
            let client = connection.client.clone();
            let checker = Box::new(move |_, view: MessageView| check(&client, &view));
            Producer::new_transaction_producer(options, connection.options(), checker)?
        } else {
            Producer::new(options, connection.options())?
        };
        producer.start().await?;
        self.producers.insert(connection.client, producer).await;
        Ok(())
    }

    async fn start_consumer(
        &self,
        connection: Connection,
        subscription: Subscription,
        wait: Duration,
    ) -> Result<()> {
        let mut options = SimpleConsumerOption::default();
        options.set_consumer_group(&subscription.group);
        options.set_topics(vec![&subscription.topic]);
        let mut client_options = connection.options();
        client_options.set_long_polling_timeout(wait);
        let mut consumer = SimpleConsumer::new(options, client_options)?;
        consumer.start().await?;
        self.consumers.insert(connection.client, (consumer, subscription)).await;
        Ok(())
    }

    async fn close(&self, client: &str) -> Result<()> {
        if let Some(producer) = self.producers.remove(client).await {
            return Ok(producer.shutdown().await?);
        }
        let (consumer, _) = self.consumers.remove(client).await.context("unknown client")?;
        Ok(consumer.shutdown().await?)
    }

    async fn send(&self, client: &str, message: Message) -> Result<Value> {
        let receipt = self.producers.get(client).await?.send(message.builder()?.build()?).await?;
        Ok(json!({ "message_id": receipt.message_id() }))
    }

    async fn send_batch(&self, client: &str, messages: Vec<Message>) -> Result<Value> {
        let messages =
            messages.into_iter().map(|message| Ok(message.builder()?.build()?)).collect::<Result<_>>()?;
        let receipts = self.producers.get(client).await?.batch_send(messages).await?;
        let receipts: Vec<_> =
            receipts.iter().map(|receipt| json!({ "message_id": receipt.message_id() })).collect();
        Ok(json!({ "receipts": receipts }))
    }

    async fn prepare(&self, client: &str, message: Message, name: String) -> Result<Value> {
        let message = message.builder()?.enable_transaction().build()?;
        let transaction = self.producers.get(client).await?.send_transaction_message(message).await?;
        let receipt = json!({ "message_id": transaction.message_id() });
        let resolver = move |commits| if commits { transaction.commit() } else { transaction.rollback() };
        self.transactions.lock().await.insert(name, Box::new(resolver));
        Ok(receipt)
    }

    async fn resolve(&self, name: &str, commits: bool) -> Result<()> {
        let resolver = self.transactions.lock().await.remove(name).context("unknown transaction")?;
        Ok(resolver(commits).await?)
    }

    async fn receive(&self, client: &str, max: i32, invisible: Duration) -> Result<Value> {
        let (consumer, subscription) = &*self.consumers.get(client).await?;
        let views =
            consumer.receive_with(&subscription.topic, &subscription.filter(), max, invisible).await?;
        let mut received = self.received.lock().await;
        let messages: Vec<_> =
            views.iter().zip(received.len()..).map(|(view, n)| describe(view, n)).collect();
        received.extend(views.into_iter().map(Arc::new));
        Ok(json!({ "messages": messages }))
    }

    async fn ack(&self, client: &str, delivery: usize) -> Result<()> {
        let view = self.received.lock().await.get(delivery).cloned().context("unknown delivery")?;
        let (consumer, _) = &*self.consumers.get(client).await?;
        Ok(consumer.ack(&*view).await?)
    }
}

/// Resolves a transaction as its message's `check` property says.
fn check(client: &str, view: &MessageView) -> TransactionResolution {
    println!("{}", json!({ "event": "check", "client": client, "message_id": view.message_id() }));
    match view.properties().get("check").map(String::as_str) {
        Some("commit") => TransactionResolution::COMMIT,
        Some("rollback") => TransactionResolution::ROLLBACK,
        _ => TransactionResolution::UNKNOWN,
    }
}

/// Clients by name. The SDK shuts a client down by value, so removing one waits for its calls to finish.
struct Clients<T>(Mutex<HashMap<String, Arc<RwLock<Option<T>>>>>);

impl<T> Default for Clients<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Clients<T> {
    async fn insert(&self, name: String, client: T) {
        self.0.lock().await.insert(name, Arc::new(RwLock::new(Some(client))));
    }

    async fn get(&self, name: &str) -> Result<OwnedRwLockReadGuard<Option<T>, T>> {
        let slot = self.0.lock().await.get(name).cloned().context("unknown client")?;
        OwnedRwLockReadGuard::try_map(slot.read_owned().await, Option::as_ref)
            .ok()
            .context("the client is closed")
    }

    async fn remove(&self, name: &str) -> Option<T> {
        let slot = self.0.lock().await.remove(name)?;
        slot.write().await.take()
    }
}

//! Recalling a delayed message before it is delivered.

use protocol::command::recall::{RecallHandle, RecallMessage};
use protocol::{Command, Header, RequestCode, ResponseCode};

use super::Producer;
use crate::error::ClientError;

/// The result of a recall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recalled {
    /// The message will never be delivered.
    Yes,
    /// It was too late, or the message does not exist.
    No,
}

impl Producer {
    /// Cancels a delayed message, given the [`recall_handle`](crate::SendResult::recall_handle) from its
    /// send. It is safe to retry after an error.
    ///
    /// ```no_run
    /// # async fn example(producer: client::Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// use client::{Message, Recalled};
    ///
    /// let sent = producer.send(Message::new("TopicTest", "Pay!").with_delay(Duration::from_secs(60))).await?;
    /// if let Some(handle) = sent.recall_handle
    ///     && producer.recall("TopicTest", &handle).await? == Recalled::Yes
    /// {
    ///     println!("recalled");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the handle is invalid or no broker responds. The message may then still be delivered.
    pub async fn recall(&self, topic: &str, handle: &str) -> Result<Recalled, ClientError> {
        let broker_name = RecallHandle::decode(handle)?.broker_name;
        let header = RecallMessage {
            producer_group: Some(self.sender.group.clone()),
            topic: topic.to_owned(),
            recall_handle: handle.to_owned(),
            broker_name: Some(broker_name.clone()),
        };
        let mut request = Command::request(RequestCode::RECALL_MESSAGE);
        Header::write(&header, &mut request.ext);
        let deadline = self.sender.retry.deadline;
        match self.sender.core.call_leader(topic, &broker_name, request, deadline).await {
            Ok(_) => Ok(Recalled::Yes),
            Err(error) if error.code() == Some(ResponseCode::ILLEGAL_OPERATION) => Ok(Recalled::No),
            Err(error) => Err(error),
        }
    }
}

//! Request-reply messaging.

use std::time::Duration;

use bytes::Bytes;
use protocol::message::properties;

use super::reply::{PendingReply, Reply, reply_to};
use super::{Producer, SendOptions, SendResult, unsent_error};
use crate::error::{RequestError, SendError};
use crate::message::Message;
use crate::received::ReceivedMessage;
use crate::retry::RetryPolicy;

impl Producer {
    /// Sends a message and waits for a consumer to [reply](Producer::reply). `timeout` covers both steps, and
    /// is passed on to the consumer.
    ///
    /// Like any message, a request may be delivered more than once. The first reply wins.
    ///
    /// ```no_run
    /// # async fn example(producer: client::Producer) -> Result<(), client::RequestError> {
    /// use std::time::Duration;
    /// use client::Message;
    ///
    /// let reply = producer.request(Message::new("Questions", "6 * 7"), Duration::from_secs(3)).await?;
    /// println!("{:?}", reply.body);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`RequestError::NotSent`] if the send fails, and [`RequestError::NoReply`] if no reply arrives
    /// in time.
    pub async fn request(&self, message: Message, timeout: Duration) -> Result<Reply, RequestError> {
        let start = self.sender.core.now();
        let correlation_id = self.sender.unique_key();
        let message = message
            .with_property(properties::CORRELATION_ID, &correlation_id)
            .with_property(properties::MESSAGE_REPLY_TO_CLIENT, self.client_id())
            .with_property(properties::MESSAGE_TTL, timeout.as_millis().to_string());
        let mut pending = PendingReply::new(&self.replies, correlation_id);
        let retry = RetryPolicy { deadline: timeout, ..self.sender.retry };
        let sending = self.send_with(message, SendOptions { retry: Some(retry), ..SendOptions::default() });
        let sent = tokio::select! {
            biased;
            reply = &mut pending.reply => return reply.map_err(|_| RequestError::Stopped),
            sent = sending => sent.map_err(RequestError::NotSent)?,
        };
        let remaining = timeout.saturating_sub(self.sender.core.now().saturating_sub(start));
        match tokio::time::timeout(remaining, &mut pending.reply).await {
            Ok(reply) => reply.map_err(|_| RequestError::Stopped),
            Err(_) => Err(RequestError::NoReply { msg_id: sent.msg_id, waited: timeout }),
        }
    }

    /// Replies to a message that any client sent with [`Producer::request`]. Returns once the requester has
    /// received the reply.
    ///
    /// # Errors
    /// Fails like [`Producer::send`], if the message is not a request, or with code 1 if the requester has
    /// disconnected.
    pub async fn reply(
        &self,
        request: &ReceivedMessage,
        body: impl Into<Bytes>,
    ) -> Result<SendResult, SendError> {
        let reply = reply_to(request, body).map_err(|error| unsent_error(error.into()))?;
        self.send(reply).await
    }
}

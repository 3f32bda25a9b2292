//! Pipelined sends: several in flight on one connection, written in the order in which they were started.

use std::future::ready;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, poll};
use remoting::{CallError, Connection};

use super::{Queue, RawClient, SendAck, key_property, send_result, sign};
use crate::outcome::Outcome;

/// A dedicated connection to one node. It closes once this value is dropped and all of its sends have
/// completed.
pub struct Pipeline {
    shared: Arc<Shared>,
}

struct Shared {
    client: RawClient,
    connection: Arc<Connection>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.connection.close();
    }
}

impl Pipeline {
    /// Connects to `addr` with the producer group and the credentials of `client`.
    ///
    /// # Errors
    /// If the connection cannot be established.
    pub async fn open(client: &RawClient, addr: &str) -> Result<Self, CallError> {
        let client = client.for_group(client.group());
        let connection = client.client.connection(addr).await?;
        Ok(Self { shared: Arc::new(Shared { client, connection }) })
    }

    /// The connection's ID, which is unique in this process.
    pub fn id(&self) -> u64 {
        self.shared.connection.id()
    }

    /// Whether the connection was open a moment ago.
    pub fn is_open(&self) -> bool {
        self.shared.connection.is_open()
    }

    /// Starts sending a message with a unique key, and returns a future for its outcome.
    ///
    /// When this returns, the request is queued behind all earlier ones, provided that they fit in the
    /// connection's queue (64 MiB).
    pub async fn start_send(
        &self,
        queue: &Queue,
        body: Vec<u8>,
        unique_key: &str,
        timeout: Duration,
    ) -> BoxFuture<'static, (Outcome, Option<SendAck>)> {
        let shared = self.shared.clone();
        let request = shared.client.send_request(queue, body, &key_property(unique_key));
        let request = sign(shared.client.user.as_ref(), request);
        let call = async move { send_result(shared.connection.call(request, timeout).await) };
        let mut call = call.boxed();
        // The first poll queues the request, so later polls cannot affect the order.
        match poll!(&mut call) {
            Poll::Ready(outcome) => ready(outcome).boxed(),
            Poll::Pending => call,
        }
    }
}

#[cfg(test)]
mod tests {

    use futures_util::future::join_all;
    use parking_lot::Mutex;
    use platform::TokioNet;
    use protocol::{Command, ResponseCode};
    use remoting::{Handler, Responder, Server, ServerConfig};

    use super::*;

    const SENDS: usize = 50;

    /// Waits for all sends to arrive, and then responds in reverse order.
    #[derive(Default)]
    struct ReversingServer(Mutex<Vec<(Command, Responder)>>);

    impl Handler for ReversingServer {
        fn on_request(&self, _connection: &Arc<Connection>, request: Command, responder: Responder) {
            let mut waiting = self.0.lock();
            waiting.push((request, responder));
            if waiting.len() == SENDS {
                for (at, (request, responder)) in waiting.drain(..).enumerate().rev() {
                    let remark = format!("{} came as number {at}", String::from_utf8_lossy(&request.body));
                    let rejection = Command::response_to(&request, ResponseCode::SYSTEM_BUSY);
                    responder.send(rejection.with_remark(remark).with("outcome", "none"));
                }
            }
        }
    }

    #[tokio::test]
    async fn sends_arrive_in_the_order_in_which_they_were_started() {
        let any = "127.0.0.1:0".parse().unwrap();
        let server =
            Server::start(&TokioNet, any, Arc::<ReversingServer>::default(), ServerConfig::default());
        let server = server.await.unwrap();
        let pipeline = Pipeline::open(&RawClient::new("g"), &server.local_addr().to_string()).await.unwrap();
        let queue = Queue { topic: "t".into(), queue_id: 0 };
        let mut sends = Vec::new();
        for number in 0..SENDS {
            sends.push(
                pipeline.start_send(&queue, number.to_string().into(), "K", Duration::from_secs(20)).await,
            );
        }
        drop(pipeline); // sends in flight still get their responses
        for (number, (outcome, sent)) in join_all(sends.into_iter().rev()).await.into_iter().rev().enumerate()
        {
            let Outcome::Failed(cause) = outcome else { panic!("{outcome:?}") };
            assert!(cause.ends_with(&format!("{number} came as number {number}")), "{cause}");
            assert_eq!(sent, None);
        }
        server.shutdown().await;
    }
}

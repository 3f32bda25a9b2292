//! One HTTP/2 connection. It identifies the caller of each call, and passes the call to its handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::access::authorize::authenticate_call;
use broker_core::access::networks::needs_credentials;
use broker_core::access::{networks, report};
use broker_core::node::Node;
use broker_core::node::services::access::denied::AccessDenied;
use broker_tables::config::AccessMode;
use futures_util::stream::{BoxStream, StreamExt};
use grpc::messages::{
    AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse,
    Code, EndTransactionRequest, ForwardMessageToDeadLetterQueueRequest, HeartbeatRequest,
    NotifyClientTerminationRequest, QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest,
    QueryRouteResponse, RecallMessageRequest, RecallMessageResponse, ReceiveMessageRequest, Resource,
    SendMessageRequest, SendMessageResponse, Status, SyncLiteSubscriptionRequest, TelemetryCommand,
};
use grpc::{Delivery, Link, Messaging, Metadata, Outcome, TelemetryStream};
use platform::watch;
use remoting::LocalConnection;
use settings::Standing;

use super::ack_batch::AckBatcher;
use super::caller::Caller;
use super::departures::Departures;
use super::members::{Members, Streamless};
use super::pipeline::Pipeline;
use super::renewal::{CloseCause, Renewals};
use super::sdk::Sdk;
use super::{ack, lite_subscriptions, names, namespace, receive, route, send, telemetry, transaction};
use crate::frontend::grpc::route::cache::RouteCache;

/// The state of one connection.
pub struct Channel {
    node: Arc<Node>,
    routes: Arc<RouteCache>,
    link: Link,
    connection: Arc<LocalConnection>,
    members: Arc<Members>,
    renewals: Renewals,
    acks: AckBatcher,
    leaving: watch::Sender<bool>,
    /// Whether the connection has a client that tries the other nodes' addresses, and stays with the one it finds.
    can_move: AtomicBool,
    /// Each open receive and stream holds a clone, which counts them.
    long_calls: Arc<()>,
    /// Whether this is an SDK's own connection: a call without a forwarding header has overlapped one of those. nginx makes
    /// one call at a time, and Envoy adds such a header. The end of a gateway's connection says nothing about the client.
    is_direct: AtomicBool,
    /// An SDK asks for routes only at its configured addresses, so those lead here.
    has_asked_for_route: AtomicBool,
}

impl Channel {
    pub fn new(
        node: &Arc<Node>,
        routes: &Arc<RouteCache>,
        pipeline: &Arc<Pipeline>,
        streamless: &Arc<Streamless>,
        departures: &Arc<Departures>,
        link: Link,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            routes: Arc::clone(routes),
            connection: pipeline.open(&link),
            members: Arc::new(Members::new(Arc::clone(pipeline), Arc::clone(streamless), link.clone())),
            link,
            renewals: Renewals::new(Arc::clone(departures)),
            acks: AckBatcher::default(),
            leaving: watch::channel(false).0,
            can_move: AtomicBool::new(false),
            long_calls: Arc::default(),
            is_direct: AtomicBool::new(false),
            has_asked_for_route: AtomicBool::new(false),
        }
    }

    /// Tells the clients to reconnect. Their streams and polls end, and their other calls finish.
    pub fn go_away(&self) {
        if !self.leaving.send_replace(true) {
            self.link.go_away();
        }
    }

    /// Whether a client would settle on another node if this one turned it away for a moment.
    pub fn can_move(&self) -> bool {
        self.can_move.load(Ordering::Relaxed)
    }

    /// Whether the broker has closed the connection on its side, as it does after a pause.
    pub fn is_rejected(&self) -> bool {
        !self.connection.connection().is_open()
    }

    /// Refuses an unsigned call from outside the lists before it is looked at. The gate decides about all others.
    fn refuse_stranger(&self, metadata: &Metadata) -> Result<(), Status> {
        let (node, from) = (&self.node, self.link.peer());
        if metadata.signature.is_some()
            || node.live().access.mode == AccessMode::Enforce
            || networks::allows(node, from.ip(), Standing::Client)
        {
            return Ok(());
        }
        let denied = networks::refusal(node, from.ip(), Standing::Client, &AccessDenied::NoUser);
        let caller =
            report::Caller { user: "", from, connection: None, client_id: Some(&metadata.client_id) };
        report::record(node, &caller, vec![(None, denied.clone())]);
        Err(Status::new(Code::Unauthorized, denied.to_string()))
    }

    /// Identifies the caller of a call that names `resources`.
    fn caller<'a>(
        &self,
        metadata: Metadata,
        resources: impl IntoIterator<Item = &'a Resource>,
    ) -> Result<Caller, Status> {
        self.refuse_stranger(&metadata)?;
        if Arc::strong_count(&self.long_calls) > 1 && !metadata.is_forwarded {
            self.is_direct.store(true, Ordering::Relaxed);
        }
        // Any call counts, because a client that has been moved once may no longer have a stream.
        if !self.can_move() && Sdk::of(&metadata).can_move {
            self.can_move.store(true, Ordering::Relaxed);
        }
        let caller =
            Caller::new(&self.node, &self.routes, &self.connection, self.leaving.subscribe(), metadata)?;
        namespace::check(&caller, resources)?;
        Ok(caller)
    }
}

impl Messaging for Channel {
    fn is_stranger(&self, metadata: &Metadata) -> bool {
        needs_credentials(&self.node, self.link.peer().ip())
            && authenticate_call(&self.node, metadata).is_err()
    }

    fn query_route(
        self: Arc<Self>,
        metadata: Metadata,
        request: QueryRouteRequest,
    ) -> Outcome<QueryRouteResponse> {
        Box::pin(async move {
            let caller = self.caller(metadata, &request.topic)?;
            self.has_asked_for_route.store(true, Ordering::Relaxed);
            route::query_route(&caller, request).await
        })
    }

    fn query_assignment(
        self: Arc<Self>,
        metadata: Metadata,
        request: QueryAssignmentRequest,
    ) -> Outcome<QueryAssignmentResponse> {
        Box::pin(async move {
            let caller = self.caller(metadata, request.topic.iter().chain(&request.group))?;
            // A gateway spreads a client's calls over its connections.
            let may_be_referred =
                self.is_direct.load(Ordering::Relaxed) && !self.has_asked_for_route.load(Ordering::Relaxed);
            route::query_assignment(&caller, request, may_be_referred).await
        })
    }

    fn heartbeat(self: Arc<Self>, metadata: Metadata, request: HeartbeatRequest) -> Outcome<()> {
        Box::pin(async move {
            let caller = self.caller(metadata, &request.group)?;
            self.members.heartbeat(&caller, request).await
        })
    }

    fn notify_termination(
        self: Arc<Self>,
        metadata: Metadata,
        request: NotifyClientTerminationRequest,
    ) -> Outcome<()> {
        Box::pin(async move {
            let caller = self.caller(metadata, &request.group)?;
            let group = request.group.as_ref().filter(|group| !group.name.is_empty());
            let group = group.map(|group| names::group(Some(group))).transpose()?;
            self.members.terminate(&caller, group).await?;
            if let Some(group) = group {
                self.renewals.release(&caller, group);
                lite_subscriptions::clear(&caller, group).await;
            }
            Ok(())
        })
    }

    fn send(
        self: Arc<Self>,
        metadata: Metadata,
        request: SendMessageRequest,
    ) -> Outcome<SendMessageResponse> {
        Box::pin(async move {
            let caller =
                self.caller(metadata, request.messages.iter().filter_map(|message| message.topic.as_ref()))?;
            send::send(&caller, &self.members, request).await
        })
    }

    fn end_transaction(self: Arc<Self>, metadata: Metadata, request: EndTransactionRequest) -> Outcome<()> {
        Box::pin(async move {
            let caller = self.caller(metadata, &request.topic)?;
            transaction::end(&caller, request).await
        })
    }

    fn recall(
        self: Arc<Self>,
        metadata: Metadata,
        request: RecallMessageRequest,
    ) -> Outcome<RecallMessageResponse> {
        Box::pin(async move {
            let caller = self.caller(metadata, &request.topic)?;
            send::recall(&caller, request).await
        })
    }

    fn receive(self: Arc<Self>, metadata: Metadata, mut request: ReceiveMessageRequest) -> Outcome<Delivery> {
        Box::pin(async move {
            let topic = request.message_queue.as_ref().and_then(|queue| queue.topic.as_ref());
            let caller = self.caller(metadata, request.group.iter().chain(topic))?;
            let _open = Arc::clone(&self.long_calls);
            let topic = names::topic(topic)?;
            route::share_subscription(&caller, names::group(request.group.as_ref())?, topic);
            self.members.record_receive(&caller, &mut request)?;
            let subscribed_at = self.members.subscribed_at(&caller, &request);
            let client_type = self.members.client_type(&caller);
            let is_direct = self.is_direct.load(Ordering::Relaxed);
            receive::receive(caller, self.renewals.clone(), request, subscribed_at, client_type, is_direct)
                .await
        })
    }

    fn ack(self: Arc<Self>, metadata: Metadata, request: AckMessageRequest) -> Outcome<AckMessageResponse> {
        Box::pin(async move {
            let caller = self.caller(metadata, request.topic.iter().chain(&request.group))?;
            ack::ack(&caller, &self.acks, request).await
        })
    }

    fn change_invisible(
        self: Arc<Self>,
        metadata: Metadata,
        request: ChangeInvisibleDurationRequest,
    ) -> Outcome<ChangeInvisibleDurationResponse> {
        Box::pin(async move {
            let caller = self.caller(metadata, request.topic.iter().chain(&request.group))?;
            ack::change_invisible(&caller, request).await
        })
    }

    fn dead_letter(
        self: Arc<Self>,
        metadata: Metadata,
        request: ForwardMessageToDeadLetterQueueRequest,
    ) -> Outcome<()> {
        Box::pin(async move {
            let caller = self.caller(metadata, request.topic.iter().chain(&request.group))?;
            ack::dead_letter(&caller, request).await
        })
    }

    fn sync_lite(self: Arc<Self>, metadata: Metadata, request: SyncLiteSubscriptionRequest) -> Outcome<()> {
        Box::pin(async move {
            let caller = self.caller(metadata, request.topic.iter().chain(&request.group))?;
            lite_subscriptions::sync(&caller, request).await
        })
    }

    fn telemetry(
        self: Arc<Self>,
        metadata: Metadata,
        incoming: BoxStream<'static, TelemetryCommand>,
    ) -> TelemetryStream {
        match self.caller(metadata, None).and_then(|caller| self.members.join(&caller, true)) {
            Ok(member) => {
                let open = Arc::clone(&self.long_calls);
                // The scan's state lives as long as the stream.
                telemetry::serve(member, incoming)
                    .scan(open, |_, item| std::future::ready(Some(item)))
                    .boxed()
            }
            Err(status) => telemetry::refuse(status),
        }
    }

    fn flush(&self) {
        self.connection.flush();
        self.acks.flush();
    }

    fn on_close(&self) {
        let is_displaced = *self.leaving.borrow() || self.is_rejected();
        let ends_clients = is_displaced || self.is_direct.load(Ordering::Relaxed);
        self.members.close(is_displaced, ends_clients);
        self.renewals.close(match (is_displaced, ends_clients) {
            (true, _) => CloseCause::Displaced,
            (false, true) => CloseCause::Broken,
            (false, false) => CloseCause::CallEnded,
        });
    }
}

//! The door behind the group's second name.
//!
//! Requests are handled as at the first name, with three exceptions. Tools add up the statistics of all names, so this one reports none.
//! Consumers that subscribe to its queues get no messages and store no offsets, because the same queues exist under the first name.
//! And its write-only permission cannot be written back to a topic.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::command::admin::{
    BrokerConsumeStats, BrokerStatsData, ConsumeStats, ConsumeTimeSpan, CreateTopic, CreateTopics,
};
use protocol::command::offset::ResetOffsetBody;
use protocol::command::pull::{PullRequest, PullResponse, sys_flag};
use protocol::route::KvTable;
use protocol::{Command, RequestCode, ResponseCode as code, perm};
use remoting::{Connection, Handler, Responder};
use tokio::time::sleep;

use crate::admin::runtime;
use crate::frontend::remoting::RemotingService;
use crate::node::Node;
use crate::request::{error_response, success};

/// Whoever pulls here waits for as long as a pull without messages does.
const LONG_POLL_DELAY: Duration = Duration::from_secs(15);
/// Figures of a node that tools add up.
const SUMMED_SUFFIXES: [&str; 4] = ["Tps", "Total", "TodayNow", "Morning"];

/// Takes requests for the second name.
pub struct SecondNameService(pub RemotingService);

impl Handler for SecondNameService {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        if self.0.close_if_stale(connection) {
            return;
        }
        let mut passed = Vec::with_capacity(requests.len());
        for (request, responder) in requests {
            let intercepted = intercept(&self.0.node, &request);
            if intercepted.is_some()
                && let Err(rejection) = self.0.permit(connection, &request)
            {
                responder.send(error_response(&request, rejection.code, rejection.remark));
                continue;
            }
            match intercepted {
                None => passed.push((request, responder)),
                Some(Intercepted::Immediate(reply)) => responder.send(reply),
                Some(Intercepted::Delayed(reply)) => drop(platform::spawn(async move {
                    sleep(LONG_POLL_DELAY).await;
                    responder.send(reply);
                })),
            }
        }
        self.0.on_requests(connection, passed);
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.0.on_open(connection);
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        self.0.on_close(connection);
    }
}

enum Intercepted {
    Immediate(Command),
    Delayed(Command),
}

/// The answer to a request that is not done here as behind the first name; `None` for all others.
fn intercept(node: &Arc<Node>, request: &Command) -> Option<Intercepted> {
    use RequestCode as asked;
    let with_body = |body: Bytes| Some(Intercepted::Immediate(success(request).with_body(body)));
    match request.code {
        asked::PULL_MESSAGE | asked::LITE_PULL_MESSAGE => {
            let header = PullRequest::read(request).ok()?;
            // A single lookup, such as of the queue and offset in a send result. Consumers use long polling or commit offsets.
            if request.code == asked::PULL_MESSAGE
                && header.sys_flag & (sys_flag::SUSPEND | sys_flag::COMMIT_OFFSET) == 0
            {
                return None;
            }
            let from = header.queue_offset;
            let response =
                PullResponse { next_begin_offset: from, max_offset: from, ..PullResponse::default() };
            let not_found =
                error_response(request, code::PULL_NOT_FOUND, "nothing is read from the second name");
            Some(Intercepted::Delayed(not_found.with_header(&response)))
        }
        asked::POP_MESSAGE | asked::NOTIFICATION | asked::PEEK_MESSAGE => Some(Intercepted::Delayed(
            error_response(request, code::POLLING_TIMEOUT, "nothing is read from the second name"),
        )),
        // The queues are idle here, so their offsets would overwrite the progress made under the first name.
        asked::UPDATE_CONSUMER_OFFSET => Some(Intercepted::Immediate(success(request))),
        // Tools send each change to both names. One without the read permission may be this name's own route entry, written back.
        asked::UPDATE_AND_CREATE_TOPIC => {
            let topic = CreateTopic::read(request).ok()?;
            (!perm::is_readable(topic.perm)).then(|| Intercepted::Immediate(success(request)))
        }
        asked::UPDATE_AND_CREATE_TOPIC_LIST => {
            let topics = CreateTopics::read(&request.body).ok()?.topic_config_list;
            topics
                .iter()
                .all(|topic| !perm::is_readable(topic.perm))
                .then(|| Intercepted::Immediate(success(request)))
        }
        asked::QUERY_MESSAGE => Some(Intercepted::Immediate(error_response(
            request,
            code::QUERY_NOT_FOUND,
            "the first name knows what there is",
        ))),
        asked::INVOKE_BROKER_TO_RESET_OFFSET => with_body(ResetOffsetBody::default().to_bytes()),
        asked::GET_CONSUME_STATS => with_body(ConsumeStats::default().to_bytes()),
        asked::GET_BROKER_CONSUME_STATS => with_body(BrokerConsumeStats::default().to_bytes()),
        asked::QUERY_CONSUME_TIME_SPAN => with_body(ConsumeTimeSpan::default().to_bytes()),
        asked::VIEW_BROKER_STATS_DATA => with_body(BrokerStatsData::default().to_bytes()),
        asked::GET_BROKER_RUNTIME_INFO => {
            let mut table = runtime::table(node);
            for (name, value) in &mut table {
                if SUMMED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
                    *value = value.split(' ').map(|_| "0").collect::<Vec<_>>().join(" ");
                }
            }
            with_body(KvTable { table }.to_bytes())
        }
        _ => None,
    }
}

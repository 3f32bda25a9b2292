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
use crate::door::remoting::ClientDoor;
use crate::node::Node;
use crate::request::{done, refuse};

/// Whoever pulls here waits for as long as a pull without messages does.
const HELD_FOR: Duration = Duration::from_secs(15);
/// Figures of a node that tools add up.
const ADDED_UP: [&str; 4] = ["Tps", "Total", "TodayNow", "Morning"];

/// Takes requests for the second name.
pub struct SecondDoor(pub ClientDoor);

impl Handler for SecondDoor {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        if self.0.is_over(connection) {
            return;
        }
        let mut others = Vec::with_capacity(requests.len());
        for (request, responder) in requests {
            let told = answer(&self.0.node, &request);
            if told.is_some()
                && let Err(refusal) = self.0.permit(connection, &request)
            {
                responder.send(refuse(&request, refusal.code, refusal.remark));
                continue;
            }
            match told {
                None => others.push((request, responder)),
                Some(Told::Now(reply)) => responder.send(reply),
                Some(Told::Later(reply)) => drop(platform::spawn(async move {
                    sleep(HELD_FOR).await;
                    responder.send(reply);
                })),
            }
        }
        self.0.on_requests(connection, others);
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.0.on_open(connection);
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        self.0.on_close(connection);
    }
}

enum Told {
    Now(Command),
    Later(Command),
}

/// The answer to a request that is not done here as behind the first name; `None` for all others.
fn answer(node: &Arc<Node>, request: &Command) -> Option<Told> {
    use RequestCode as asked;
    let with = |body: Bytes| Some(Told::Now(done(request).with_body(body)));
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
            let nothing = refuse(request, code::PULL_NOT_FOUND, "nothing is read from the second name");
            Some(Told::Later(nothing.with_header(&response)))
        }
        asked::POP_MESSAGE | asked::NOTIFICATION | asked::PEEK_MESSAGE => {
            Some(Told::Later(refuse(request, code::POLLING_TIMEOUT, "nothing is read from the second name")))
        }
        // The queues are idle here, so their offsets would overwrite the progress made under the first name.
        asked::UPDATE_CONSUMER_OFFSET => Some(Told::Now(done(request))),
        // Tools send each change to both names. One without the read permission may be this name's own route entry, written back.
        asked::UPDATE_AND_CREATE_TOPIC => {
            let topic = CreateTopic::read(request).ok()?;
            (!perm::is_readable(topic.perm)).then(|| Told::Now(done(request)))
        }
        asked::UPDATE_AND_CREATE_TOPIC_LIST => {
            let topics = CreateTopics::read(&request.body).ok()?.topic_config_list;
            topics.iter().all(|topic| !perm::is_readable(topic.perm)).then(|| Told::Now(done(request)))
        }
        asked::QUERY_MESSAGE => {
            Some(Told::Now(refuse(request, code::QUERY_NOT_FOUND, "the first name knows what there is")))
        }
        asked::INVOKE_BROKER_TO_RESET_OFFSET => with(ResetOffsetBody::default().to_bytes()),
        asked::GET_CONSUME_STATS => with(ConsumeStats::default().to_bytes()),
        asked::GET_BROKER_CONSUME_STATS => with(BrokerConsumeStats::default().to_bytes()),
        asked::QUERY_CONSUME_TIME_SPAN => with(ConsumeTimeSpan::default().to_bytes()),
        asked::VIEW_BROKER_STATS_DATA => with(BrokerStatsData::default().to_bytes()),
        asked::GET_BROKER_RUNTIME_INFO => {
            let mut table = runtime::table(node);
            for (name, value) in &mut table {
                if ADDED_UP.iter().any(|ending| name.ends_with(ending)) {
                    *value = value.split(' ').map(|_| "0").collect::<Vec<_>>().join(" ");
                }
            }
            with(KvTable { table }.to_bytes())
        }
        _ => None,
    }
}

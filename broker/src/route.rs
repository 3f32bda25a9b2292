//! The table of requests: who answers each code, what it needs, what is done where a leader is lost with it, and which function does it.
//!
//! A new request of a client or a tool: a function in the folder of its feature, and a row here. What each needs is RocketMQ 5.5's.

use bytes::Bytes;
use protocol::{Command, RequestCode as code};

use crate::request::needs::Resource::{Cluster, Group, Groups, Topic, Topics};
use crate::request::needs::{Need, Needs};
use crate::request::{Answers, Function, Lost, Request, Route, done};
use crate::state::Action::{Create, Delete, Get, List, Pub, Sub, Update};
use crate::{
    access, admin, assignment, clients, consumer, locks, lookup, pop, pull, reply, send, timer, topics,
    transaction,
};

/// A function that answers from memory.
macro_rules! now {
    ($function:path) => {
        Function::Now($function)
    };
}

/// A function that answers from memory, and refuses nothing.
macro_rules! always {
    ($function:path) => {
        Function::Now(|node, request| Ok($function(node, request)))
    };
}

/// A function that may have to wait.
macro_rules! later {
    ($function:path) => {
        Function::Later(|node, request| Box::pin($function(node, request)))
    };
}

/// Any node answers, from what it holds itself.
const fn any(needs: Needs, function: Function) -> Route {
    Route {
        answers: Answers::Any,
        needs,
        reads: false,
        names_client: false,
        lost: Lost::Once,
        is_replayable: true,
        function,
    }
}

/// Only the leader answers.
const fn leader(lost: Lost, needs: Needs, function: Function) -> Route {
    Route { answers: Answers::Leader, lost, is_replayable: false, ..any(needs, function) }
}

/// It may have to read a cold file.
const fn reading(route: Route) -> Route {
    Route { reads: true, ..route }
}

/// Doing it twice is harmless as long as the order is kept.
const fn replayable(route: Route) -> Route {
    Route { is_replayable: true, ..route }
}

/// It reaches another client, which would notice a second attempt.
const fn at_most_once(route: Route) -> Route {
    Route { is_replayable: false, ..route }
}

/// One change, of which its client hears no more than that it is made.
const CHANGE: Lost = Lost::Numbered(made, &Lost::Once);

#[expect(clippy::unnecessary_wraps, reason = "as others have it, which read what applying gave")]
fn made(request: &Request, _: &[Bytes]) -> Option<Command> {
    Some(done(request))
}

const NOTHING: Needs = &[];
const SENDS: Needs = &[Need(Topic, &[Pub])];
const CONSUMES: Needs = &[Need(Topic, &[Sub]), Need(Group, &[Sub])];
const GETS_TOPIC: Needs = &[Need(Topic, &[Get])];
const GETS_GROUP: Needs = &[Need(Group, &[Get])];
const GETS_BOTH: Needs = &[Need(Topic, &[Get]), Need(Group, &[Get])];
const GETS_CLUSTER: Needs = &[Need(Cluster, &[Get])];
const UPDATES_CLUSTER: Needs = &[Need(Cluster, &[Update])];
const UPDATES_BOTH: Needs = &[Need(Topic, &[Update]), Need(Group, &[Update])];

/// The row of a request code; `None` for one that is not supported.
pub fn route(request_code: i32) -> Option<Route> {
    use Lost::{Again, FindOut, IfNotDone, Numbered, Once};
    Some(match request_code {
        // Before the group knows numbers of sends. Else they take a way of their own: `send/pass.rs`.
        code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE => send::unnumbered::ROUTE,
        code::CONSUMER_SEND_MSG_BACK => leader(
            Numbered(made, &FindOut(send::back_fate::find_out)),
            &[Need(Group, &[Sub])],
            later!(send::requests::send_back),
        ),
        code::SEND_REPLY_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            at_most_once(any(SENDS, later!(reply::requests::reply)))
        }
        code::PUSH_REPLY_MESSAGE_TO_CLIENT => at_most_once(any(NOTHING, later!(reply::requests::push))),
        // Asked twice, it gives the same answer.
        code::RECALL_MESSAGE => leader(Again, SENDS, later!(timer::requests::recall)),
        // Told again, the same end changes nothing.
        code::END_TRANSACTION => leader(Again, SENDS, later!(transaction::requests::end)),
        code::RESUME_CHECK_HALF_MESSAGE => {
            leader(Once, &[Need(Topic, &[Update])], later!(transaction::requests::resume_check))
        }
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => any(CONSUMES, Function::Keeps(pull::requests::pull)),
        // A pop that was lost gives its messages back in time.
        code::POP_MESSAGE => leader(Again, CONSUMES, later!(pop::requests::pop)),
        code::ACK_MESSAGE => {
            let lost = Numbered(pop::requests::acked, &FindOut(pop::fate::find_out));
            leader(lost, CONSUMES, later!(pop::requests::ack))
        }
        // Nobody is told of a batch what was over.
        code::BATCH_ACK_MESSAGE => leader(Again, CONSUMES, later!(pop::requests::batch_ack)),
        code::CHANGE_MESSAGE_INVISIBLETIME => {
            let lost = Numbered(pop::requests::invisible_changed, &IfNotDone);
            leader(lost, CONSUMES, later!(pop::requests::change_invisible))
        }
        code::NOTIFICATION => leader(Again, CONSUMES, later!(pop::requests::notification)),
        code::PEEK_MESSAGE => leader(Again, CONSUMES, later!(pop::requests::peek)),
        code::POLLING_INFO => leader(Again, GETS_BOTH, now!(pop::requests::polling_info)),
        code::HEART_BEAT => any(CONSUMES, later!(clients::requests::heartbeat)),
        code::UNREGISTER_CLIENT => any(&[Need(Group, &[Sub])], always!(clients::requests::unregister)),
        code::CHECK_CLIENT_CONFIG => any(CONSUMES, now!(clients::requests::check_config)),
        code::GET_CONSUMER_LIST_BY_GROUP => {
            any(&[Need(Group, &[Sub, Get])], later!(clients::requests::consumer_list))
        }
        code::QUERY_CONSUMER_OFFSET => any(
            &[Need(Topic, &[Sub, Get]), Need(Group, &[Sub, Get])],
            later!(consumer::requests::query_offset),
        ),
        // One that comes late could undo a newer one.
        code::UPDATE_CONSUMER_OFFSET => {
            let needs = &[Need(Topic, &[Sub, Update]), Need(Group, &[Sub, Update])];
            Route {
                names_client: true,
                ..replayable(leader(Once, needs, later!(consumer::requests::update_offset)))
            }
        }
        // Unlike in RocketMQ, `Pub` is enough: Java producers probe brokers with it, and every send result shows the offset anyway.
        code::GET_MAX_OFFSET => {
            leader(Again, &[Need(Topic, &[Get, Pub])], now!(consumer::requests::max_offset))
        }
        code::GET_MIN_OFFSET => leader(Again, GETS_TOPIC, now!(consumer::requests::min_offset)),
        code::SEARCH_OFFSET_BY_TIMESTAMP => {
            reading(leader(Again, GETS_TOPIC, now!(consumer::requests::search_by_time)))
        }
        code::GET_EARLIEST_MSG_STORETIME => {
            reading(leader(Again, GETS_TOPIC, now!(consumer::requests::earliest_store_time)))
        }
        code::GET_ALL_DELAY_OFFSET => any(GETS_CLUSTER, always!(consumer::requests::all_delay_offsets)),
        code::GET_ALL_CONSUMER_OFFSET => any(GETS_CLUSTER, always!(consumer::requests::all_consumer_offsets)),
        code::INVOKE_BROKER_TO_RESET_OFFSET => {
            reading(leader(Once, UPDATES_BOTH, later!(consumer::requests::reset_offsets)))
        }
        code::VIEW_MESSAGE_BY_ID => reading(any(GETS_TOPIC, now!(lookup::requests::message_by_id))),
        code::QUERY_MESSAGE => {
            reading(any(&[Need(Topic, &[Sub, Get])], now!(lookup::requests::messages_by_key)))
        }
        code::QUERY_CONSUME_QUEUE => reading(any(GETS_BOTH, now!(lookup::requests::consume_queue))),
        // A late unlock would give away a newer lock.
        code::LOCK_BATCH_MQ => replayable(leader(Once, CONSUMES, later!(locks::requests::lock))),
        code::UNLOCK_BATCH_MQ => replayable(leader(Once, CONSUMES, later!(locks::requests::unlock))),
        code::UPDATE_AND_CREATE_TOPIC => {
            leader(CHANGE, &[Need(Topic, &[Create])], later!(topics::requests::update_topic))
        }
        code::UPDATE_AND_CREATE_TOPIC_LIST => {
            leader(CHANGE, &[Need(Topic, &[Create])], later!(topics::requests::update_topic_list))
        }
        code::DELETE_TOPIC_IN_BROKER => {
            leader(CHANGE, &[Need(Topic, &[Delete])], later!(topics::requests::delete_topic))
        }
        code::GET_ALL_TOPIC_CONFIG => any(&[Need(Topics, &[List])], always!(topics::requests::all_topics)),
        code::GET_TOPIC_CONFIG => any(GETS_TOPIC, now!(topics::requests::topic)),
        code::GET_TOPIC_STATS_INFO => reading(leader(Again, GETS_TOPIC, now!(topics::requests::topic_stats))),
        code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            any(&[Need(Topics, &[List])], always!(topics::requests::system_topics))
        }
        code::QUERY_TOPIC_CONSUME_BY_WHO => any(GETS_TOPIC, now!(topics::requests::topic_consumed_by)),
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            leader(CHANGE, &[Need(Group, &[Create])], later!(topics::requests::update_group))
        }
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            leader(CHANGE, &[Need(Group, &[Create])], later!(topics::requests::update_group_list))
        }
        code::DELETE_SUBSCRIPTIONGROUP => {
            leader(CHANGE, &[Need(Group, &[Delete])], later!(topics::requests::delete_group))
        }
        code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
            any(&[Need(Groups, &[List])], always!(topics::requests::all_groups))
        }
        code::GET_SUBSCRIPTIONGROUP_CONFIG => any(GETS_GROUP, later!(topics::requests::group)),
        code::GET_CONSUMER_CONNECTION_LIST => {
            any(GETS_GROUP, later!(clients::requests::consumer_connections))
        }
        code::GET_PRODUCER_CONNECTION_LIST => {
            any(GETS_CLUSTER, later!(clients::requests::producer_connections))
        }
        code::GET_ALL_PRODUCER_INFO => any(GETS_CLUSTER, later!(clients::requests::all_producers)),
        code::QUERY_SUBSCRIPTION_BY_CONSUMER => any(GETS_BOTH, later!(clients::requests::subscription)),
        code::UPDATE_AND_GET_GROUP_FORBIDDEN => leader(Once, UPDATES_BOTH, later!(topics::requests::forbid)),
        code::GET_CONSUME_STATS => reading(leader(Again, GETS_BOTH, later!(consumer::requests::group_stats))),
        code::GET_BROKER_CONSUME_STATS => {
            reading(leader(Again, GETS_CLUSTER, later!(consumer::requests::broker_stats)))
        }
        code::QUERY_CONSUME_TIME_SPAN => {
            reading(leader(Again, GETS_BOTH, now!(consumer::requests::time_span)))
        }
        code::QUERY_TOPICS_BY_CONSUMER => any(GETS_GROUP, now!(consumer::requests::topics)),
        code::QUERY_CORRECTION_OFFSET => leader(Again, GETS_BOTH, now!(consumer::requests::corrections)),
        code::CLONE_GROUP_OFFSET => leader(Once, UPDATES_BOTH, later!(consumer::requests::clone_offsets)),
        code::GET_CONSUMER_RUNNING_INFO => any(GETS_GROUP, later!(clients::requests::running_info)),
        code::CONSUME_MESSAGE_DIRECTLY => {
            at_most_once(reading(any(CONSUMES, later!(clients::requests::consume_directly))))
        }
        code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            any(GETS_BOTH, later!(clients::requests::consumer_status))
        }
        code::QUERY_ASSIGNMENT => any(CONSUMES, later!(assignment::requests::query_assignment)),
        code::SET_MESSAGE_REQUEST_MODE => leader(
            Once,
            &[Need(Topic, &[Sub]), Need(Group, &[Update])],
            later!(assignment::requests::set_mode),
        ),
        code::GET_ALL_MESSAGE_REQUEST_MODE => {
            any(&[Need(Topics, &[List]), Need(Groups, &[List])], always!(assignment::requests::all_modes))
        }
        code::GET_BROKER_RUNTIME_INFO => reading(any(GETS_CLUSTER, always!(admin::requests::runtime_info))),
        code::GET_BROKER_CONFIG => any(GETS_CLUSTER, always!(admin::requests::config)),
        code::UPDATE_BROKER_CONFIG => leader(CHANGE, UPDATES_CLUSTER, later!(admin::requests::update_config)),
        code::VIEW_BROKER_STATS_DATA => any(GETS_CLUSTER, later!(admin::requests::stats)),
        code::GET_BROKER_HA_STATUS => any(GETS_CLUSTER, always!(admin::requests::ha_status)),
        code::DELETE_EXPIRED_COMMITLOG => any(UPDATES_CLUSTER, later!(admin::requests::delete_expired)),
        code::CLEAN_EXPIRED_CONSUMEQUEUE | code::CLEAN_UNUSED_TOPIC => {
            any(UPDATES_CLUSTER, always!(admin::requests::nothing_to_do))
        }
        code::AUTH_CREATE_USER => leader(CHANGE, UPDATES_CLUSTER, later!(access::requests::create_user)),
        code::AUTH_UPDATE_USER => leader(CHANGE, UPDATES_CLUSTER, later!(access::requests::update_user)),
        code::AUTH_DELETE_USER => leader(CHANGE, UPDATES_CLUSTER, later!(access::requests::delete_user)),
        code::AUTH_GET_USER => leader(Again, GETS_CLUSTER, now!(access::requests::get_user)),
        code::AUTH_LIST_USER => leader(Again, GETS_CLUSTER, now!(access::requests::list_users)),
        code::AUTH_CREATE_ACL | code::AUTH_UPDATE_ACL => {
            leader(CHANGE, UPDATES_CLUSTER, later!(access::requests::set_acl))
        }
        code::AUTH_DELETE_ACL => leader(CHANGE, UPDATES_CLUSTER, later!(access::requests::delete_acl)),
        code::AUTH_GET_ACL => leader(Again, GETS_CLUSTER, now!(access::requests::get_acl)),
        code::AUTH_LIST_ACL => leader(Again, GETS_CLUSTER, now!(access::requests::list_acls)),
        _ => return None,
    })
}

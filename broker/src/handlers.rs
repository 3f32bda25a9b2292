//! The handler table, which maps each request code to its handler.
//!
//! A row also specifies which node serves the request, the permissions it requires, and how it is retried if
//! the leader fails while it is in flight. The permissions follow RocketMQ 5.5. They also decide whether a caller without
//! credentials must be in `adminNetworks`, unless the row says otherwise.
//!
//! To support a new request, write its handler in the `requests.rs` of its feature and add a row here.

use std::sync::Arc;

use broker_core::access;
use broker_core::access::networks::Need;
use broker_core::access::permissions::Resource::{Cluster, Group, Groups, Topic, Topics};
use broker_core::access::permissions::{Permission, RequiredPermissions};
use broker_core::consume::{assignment, consumer, lite, locks, pop, pull, retry};
use broker_core::node::Node;
use broker_core::produce::{reply, send};
use broker_core::read::lookup;
use broker_core::registry::{clients, filter, topics};
use broker_core::request::success;
use broker_core::schedule::{timer, transaction};
use broker_core::storage::usage;
use broker_tables::state::Action::{Create, Delete, Get, List, Pub, Sub, Update};
use bytes::Bytes;
use protocol::code::dry_run;
use protocol::{Command, RequestCode as code};

use crate::frontend::{combined_port, http};
use crate::router::{BatchHandler, HandlerFn, HandlerSpec, RetryPolicy, ServedBy};
use crate::{admin, catalog, why};

/// Wraps a handler that responds immediately.
macro_rules! sync_handler {
    ($function:path) => {
        HandlerFn::Sync(|router, request| $function(&router.node, request))
    };
}

/// Wraps a handler that responds immediately and cannot fail.
macro_rules! infallible_handler {
    ($function:path) => {
        HandlerFn::Sync(|router, request| Ok($function(&router.node, request)))
    };
}

/// Wraps an `async` handler. It gets the `state` field of `Features`, if one is named.
macro_rules! async_handler {
    ($function:path $(, $state:ident)?) => {
        HandlerFn::Async(|router, request| {
            Box::pin($function(Arc::clone(&router.node), $(Arc::clone(&router.features.$state),)? request))
        })
    };
}

/// A request that any node serves from its local state.
const fn any_node(permissions: RequiredPermissions, handler: HandlerFn) -> HandlerSpec {
    HandlerSpec {
        served_by: ServedBy::AnyNode,
        need: Need::of(permissions),
        permissions,
        reads_disk: false,
        needs_whole_log: false,
        forwards_client_id: false,
        retry: RetryPolicy::Never,
        is_replayable: true,
        handler,
    }
}

/// A request that only the leader serves.
const fn leader_only(
    retry: RetryPolicy,
    permissions: RequiredPermissions,
    handler: HandlerFn,
) -> HandlerSpec {
    HandlerSpec { served_by: ServedBy::Leader, retry, is_replayable: false, ..any_node(permissions, handler) }
}

/// Requests that are handled in batches. The handler takes care of failover, so the row has no retry policy.
const fn batched(permissions: RequiredPermissions, handler: BatchHandler) -> HandlerSpec {
    leader_only(RetryPolicy::Never, permissions, HandlerFn::Batch(handler))
}

/// Marks a request that only operators make, although its permissions are an application's.
const fn for_admins(spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { need: Need::Admin, ..spec }
}

/// Marks an operator's request that applications may make if `is_harmless`.
const fn for_admins_unless(is_harmless: fn(&Node, &Command) -> bool, spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { need: Need::AdminUnless(is_harmless), ..spec }
}

/// Marks a handler that may read cold data from disk.
const fn reads_disk(spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { reads_disk: true, ..spec }
}

/// Marks a handler that a partial copy must not run.
const fn needs_whole_log(spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { needs_whole_log: true, ..spec }
}

/// A read-only request that may go through whole tables, and therefore stays off the broker's runtime.
const fn listing(permissions: RequiredPermissions, handler: HandlerFn) -> HandlerSpec {
    reads_disk(leader_only(RetryPolicy::Idempotent, permissions, handler))
}

/// Marks a request that is safe to execute twice, as long as the order of requests is preserved.
const fn replayable(spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { is_replayable: true, ..spec }
}

/// Marks a request that is relayed to another client, which would notice a second attempt.
const fn at_most_once(spec: HandlerSpec) -> HandlerSpec {
    HandlerSpec { is_replayable: false, ..spec }
}

/// The retry policy for a single state change whose response carries nothing but success.
const RETRY_CHANGE: RetryPolicy = RetryPolicy::BySequence(success_response);
const RETRY_LITE: RetryPolicy = RetryPolicy::BySequence(lite::wire::rebuild_response);

#[expect(clippy::unnecessary_wraps, reason = "must match the signature of `RebuildResponse`")]
fn success_response(request: &Command, _: &[Bytes]) -> Option<Command> {
    Some(success(request))
}

/// The handler of a request that exists only for its permission check.
const PERMITTED: HandlerFn = HandlerFn::Sync(|_, request| Ok(success(request).into()));

const NO_PERMISSIONS: RequiredPermissions = &[];
const PRODUCE: RequiredPermissions = &[Permission(Topic, &[Pub])];
const CONSUME: RequiredPermissions = &[Permission(Topic, &[Sub]), Permission(Group, &[Sub])];
const GET_TOPIC: RequiredPermissions = &[Permission(Topic, &[Get])];
const GET_GROUP: RequiredPermissions = &[Permission(Group, &[Get])];
const GET_TOPIC_AND_GROUP: RequiredPermissions = &[Permission(Topic, &[Get]), Permission(Group, &[Get])];
const GET_CLUSTER: RequiredPermissions = &[Permission(Cluster, &[Get])];
const UPDATE_CLUSTER: RequiredPermissions = &[Permission(Cluster, &[Update])];
const UPDATE_TOPIC_AND_GROUP: RequiredPermissions =
    &[Permission(Topic, &[Update]), Permission(Group, &[Update])];

/// Returns the row for a request code, or `None` if the code is not supported.
pub fn spec_for(request_code: i32) -> Option<HandlerSpec> {
    use RetryPolicy::{BySequence, Idempotent, Never};
    Some(match request_code {
        code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE => {
            batched(PRODUCE, |router, batch| send::requests::send(&router.features.sends, batch))
        }
        code::CONSUMER_SEND_MSG_BACK => leader_only(
            RETRY_CHANGE,
            &[Permission(Group, &[Sub])],
            async_handler!(retry::requests::send_back),
        ),
        code::RESEND_DEAD_LETTERS => for_admins(leader_only(
            Never,
            &[Permission(Topic, &[Sub, Get]), Permission(Group, &[Sub])],
            async_handler!(retry::requests::resend_letters, resends),
        )),
        code::PLAN_DEAD_LETTERS => {
            leader_only(Idempotent, GET_TOPIC, async_handler!(retry::requests::plan_letters))
        }
        code::SEND_REPLY_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            at_most_once(any_node(PRODUCE, async_handler!(reply::requests::reply, sends)))
        }
        code::PUSH_REPLY_MESSAGE_TO_CLIENT => {
            at_most_once(any_node(NO_PERMISSIONS, async_handler!(reply::requests::push)))
        }
        // Recalling a message twice returns the same response.
        code::RECALL_MESSAGE => leader_only(Idempotent, PRODUCE, async_handler!(timer::requests::recall)),
        // Repeating the same commit or rollback has no effect.
        code::END_TRANSACTION => {
            leader_only(Idempotent, PRODUCE, async_handler!(transaction::requests::end, transactions))
        }
        code::RESUME_CHECK_HALF_MESSAGE => leader_only(
            Never,
            &[Permission(Topic, &[Update])],
            async_handler!(transaction::requests::resume_check, transactions),
        ),
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => {
            any_node(CONSUME, HandlerFn::Deferred(pull::requests::pull))
        }
        // If a pop response is lost, its messages reappear when their invisible time expires.
        code::POP_MESSAGE => leader_only(Idempotent, CONSUME, async_handler!(pop::requests::pop, pops)),
        code::ACK_MESSAGE => {
            let retry = BySequence(pop::requests::acked);
            leader_only(retry, CONSUME, async_handler!(pop::requests::ack))
        }
        // The response to a batch does not report expired receipts, so a retry looks the same.
        code::BATCH_ACK_MESSAGE => leader_only(Idempotent, CONSUME, async_handler!(pop::requests::batch_ack)),
        // A repeated request finds its messages acknowledged.
        code::ACK_LEASES => leader_only(Idempotent, CONSUME, async_handler!(pop::ack_leases::ack_leases)),
        code::CHANGE_MESSAGE_INVISIBLETIME => {
            let retry = BySequence(pop::requests::invisible_changed);
            leader_only(retry, CONSUME, async_handler!(pop::requests::change_invisible))
        }
        code::RENEW_LEASES => leader_only(Idempotent, CONSUME, async_handler!(pop::requests::renew)),
        // The entry that stores the dead letter also ends the lease, so a repeated request stores nothing.
        code::DEAD_LETTER_POPPED => {
            let retry = BySequence(pop::requests::acked);
            leader_only(retry, CONSUME, async_handler!(pop::requests::dead_letter, pops))
        }
        code::NOTIFICATION => {
            leader_only(Idempotent, CONSUME, async_handler!(pop::requests::notification, pops))
        }
        code::PEEK_MESSAGE => leader_only(Idempotent, CONSUME, async_handler!(pop::requests::peek)),
        code::POLLING_INFO => {
            leader_only(Idempotent, GET_TOPIC_AND_GROUP, sync_handler!(pop::requests::polling_info))
        }
        code::SYNC_LITE_SUBSCRIPTIONS => {
            leader_only(RETRY_LITE, CONSUME, async_handler!(lite::subscribe::sync))
        }
        // A repeated request first gives back what the earlier one has leased.
        code::LEASE_LITE_MESSAGES => leader_only(Idempotent, CONSUME, async_handler!(lite::receive::lease)),
        code::SETTLE_LITE_LEASES => {
            leader_only(RETRY_LITE, CONSUME, async_handler!(lite::settle::settle, lite))
        }
        code::GET_BROKER_LITE_INFO => listing(GET_CLUSTER, infallible_handler!(lite::info::broker)),
        code::GET_PARENT_TOPIC_INFO => listing(GET_TOPIC, sync_handler!(lite::info::parent)),
        code::GET_LITE_TOPIC_INFO => listing(GET_TOPIC, sync_handler!(lite::info::topic)),
        code::GET_LITE_CLIENT_INFO => listing(GET_TOPIC_AND_GROUP, sync_handler!(lite::info::client)),
        code::GET_LITE_GROUP_INFO => listing(GET_GROUP, sync_handler!(lite::info::group)),
        code::TRIGGER_LITE_DISPATCH => leader_only(Idempotent, GET_GROUP, sync_handler!(lite::info::trigger)),
        code::HEART_BEAT => any_node(CONSUME, async_handler!(clients::requests::heartbeat)),
        code::UNREGISTER_CLIENT => {
            any_node(&[Permission(Group, &[Sub])], infallible_handler!(clients::requests::unregister))
        }
        code::CHECK_CLIENT_CONFIG => any_node(CONSUME, sync_handler!(clients::requests::check_config)),
        code::GET_CONSUMER_LIST_BY_GROUP => {
            any_node(&[Permission(Group, &[Sub, Get])], async_handler!(clients::requests::consumer_list))
        }
        code::QUERY_CONSUMER_OFFSET => any_node(
            &[Permission(Topic, &[Sub, Get]), Permission(Group, &[Sub, Get])],
            async_handler!(consumer::requests::query_offset),
        ),
        // A delayed retry could overwrite a newer offset.
        code::UPDATE_CONSUMER_OFFSET => {
            let permissions = &[Permission(Topic, &[Sub, Update]), Permission(Group, &[Sub, Update])];
            HandlerSpec {
                forwards_client_id: true,
                ..replayable(leader_only(
                    Never,
                    permissions,
                    async_handler!(consumer::requests::update_offset),
                ))
            }
        }
        // Unlike in RocketMQ, `Pub` is enough: Java producers probe brokers with it, and every send result
        // shows the offset anyway.
        code::GET_MAX_OFFSET => leader_only(
            Idempotent,
            &[Permission(Topic, &[Get, Pub])],
            sync_handler!(consumer::requests::max_offset),
        ),
        code::GET_MIN_OFFSET => {
            needs_whole_log(leader_only(Idempotent, GET_TOPIC, sync_handler!(consumer::requests::min_offset)))
        }
        code::SEARCH_OFFSET_BY_TIMESTAMP => needs_whole_log(reads_disk(leader_only(
            Idempotent,
            GET_TOPIC,
            sync_handler!(consumer::requests::search_by_time),
        ))),
        code::GET_EARLIEST_MSG_STORETIME => needs_whole_log(reads_disk(leader_only(
            Idempotent,
            GET_TOPIC,
            sync_handler!(consumer::requests::earliest_store_time),
        ))),
        code::GET_ALL_DELAY_OFFSET => {
            any_node(GET_CLUSTER, infallible_handler!(consumer::requests::all_delay_offsets))
        }
        code::GET_ALL_CONSUMER_OFFSET => {
            any_node(GET_CLUSTER, infallible_handler!(consumer::requests::all_consumer_offsets))
        }
        code::INVOKE_BROKER_TO_RESET_OFFSET => needs_whole_log(reads_disk(leader_only(
            Never,
            UPDATE_TOPIC_AND_GROUP,
            async_handler!(consumer::requests::reset_offsets),
        ))),
        code::VIEW_MESSAGE_BY_ID => {
            needs_whole_log(reads_disk(any_node(GET_TOPIC, sync_handler!(lookup::requests::message_by_id))))
        }
        code::QUERY_MESSAGE => needs_whole_log(reads_disk(any_node(
            &[Permission(Topic, &[Sub, Get])],
            async_handler!(lookup::requests::messages_by_key),
        ))),
        code::QUERY_CONSUME_QUEUE => {
            reads_disk(any_node(GET_TOPIC_AND_GROUP, sync_handler!(lookup::requests::consume_queue)))
        }
        // The handler leaves out the topics and groups that the caller may not read.
        code::EXPLAIN_MESSAGE => leader_only(
            Idempotent,
            &[Permission(Topic, &[Sub, Get]), Permission(Group, &[Sub, Get])],
            async_handler!(why::requests::explain, why),
        ),
        // A delayed unlock could release a newer lock.
        code::LOCK_BATCH_MQ => replayable(leader_only(Never, CONSUME, async_handler!(locks::requests::lock))),
        code::UNLOCK_BATCH_MQ => {
            replayable(leader_only(Never, CONSUME, async_handler!(locks::requests::unlock)))
        }
        code::UPDATE_AND_CREATE_TOPIC | code::UPDATE_AND_CREATE_TOPIC_LIST => for_admins_unless(
            topics::requests::changes_no_topic,
            leader_only(
                RETRY_CHANGE,
                &[Permission(Topic, &[Create])],
                async_handler!(usage::requests::update_topics),
            ),
        ),
        code::DELETE_TOPIC_IN_BROKER => leader_only(
            RETRY_CHANGE,
            &[Permission(Topic, &[Delete])],
            async_handler!(topics::requests::delete_topic),
        ),
        // Each deletion has an entry of its own, so no sequence number covers the whole list.
        code::DELETE_TOPIC_IN_BROKER_LIST => leader_only(
            Never,
            &[Permission(Topic, &[Delete])],
            async_handler!(topics::requests::delete_topic_list),
        ),
        code::DELETE_SUBSCRIPTION_GROUP_LIST => leader_only(
            Never,
            &[Permission(Group, &[Delete])],
            async_handler!(topics::requests::delete_group_list),
        ),
        code::GET_ALL_TOPIC_CONFIG => {
            any_node(&[Permission(Topics, &[List])], infallible_handler!(topics::requests::all_topics))
        }
        code::GET_TOPIC_CONFIG => any_node(GET_TOPIC, sync_handler!(topics::requests::topic)),
        code::GET_TOPIC_STATS_INFO => needs_whole_log(reads_disk(leader_only(
            Idempotent,
            GET_TOPIC,
            sync_handler!(topics::requests::topic_stats),
        ))),
        code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            any_node(&[Permission(Topics, &[List])], infallible_handler!(topics::requests::system_topics))
        }
        code::QUERY_TOPIC_CONSUME_BY_WHO => {
            any_node(GET_TOPIC, sync_handler!(topics::requests::topic_consumed_by))
        }
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => for_admins_unless(
            topics::requests::changes_no_group,
            leader_only(
                RETRY_CHANGE,
                &[Permission(Group, &[Create])],
                async_handler!(topics::requests::update_group),
            ),
        ),
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => for_admins_unless(
            topics::requests::changes_no_group,
            leader_only(
                RETRY_CHANGE,
                &[Permission(Group, &[Create])],
                async_handler!(topics::requests::update_group_list),
            ),
        ),
        code::DELETE_SUBSCRIPTIONGROUP => leader_only(
            RETRY_CHANGE,
            &[Permission(Group, &[Delete])],
            async_handler!(topics::requests::delete_group),
        ),
        code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
            any_node(&[Permission(Groups, &[List])], infallible_handler!(topics::requests::all_groups))
        }
        code::GET_SUBSCRIPTIONGROUP_CONFIG => any_node(GET_GROUP, async_handler!(topics::requests::group)),
        code::GET_CONSUMER_CONNECTION_LIST => {
            any_node(GET_GROUP, async_handler!(clients::requests::consumer_connections))
        }
        code::GET_PRODUCER_CONNECTION_LIST => {
            any_node(GET_CLUSTER, async_handler!(clients::requests::producer_connections))
        }
        code::GET_ALL_PRODUCER_INFO => {
            any_node(GET_CLUSTER, async_handler!(clients::requests::all_producers))
        }
        code::QUERY_SUBSCRIPTION_BY_CONSUMER => {
            any_node(GET_TOPIC_AND_GROUP, async_handler!(clients::requests::subscription))
        }
        code::UPDATE_AND_GET_GROUP_FORBIDDEN => {
            leader_only(Never, UPDATE_TOPIC_AND_GROUP, async_handler!(topics::requests::forbid))
        }
        code::GET_CONSUME_STATS => reads_disk(leader_only(
            Idempotent,
            GET_TOPIC_AND_GROUP,
            async_handler!(consumer::requests::group_stats),
        )),
        code::GET_BROKER_CONSUME_STATS => {
            reads_disk(leader_only(Idempotent, GET_CLUSTER, async_handler!(consumer::requests::broker_stats)))
        }
        code::QUERY_CONSUME_TIME_SPAN => reads_disk(leader_only(
            Idempotent,
            GET_TOPIC_AND_GROUP,
            sync_handler!(consumer::requests::time_span),
        )),
        code::QUERY_TOPICS_BY_CONSUMER => any_node(GET_GROUP, sync_handler!(consumer::requests::topics)),
        code::QUERY_CORRECTION_OFFSET => {
            leader_only(Idempotent, GET_TOPIC_AND_GROUP, sync_handler!(consumer::requests::corrections))
        }
        code::CLONE_GROUP_OFFSET => {
            leader_only(Never, UPDATE_TOPIC_AND_GROUP, async_handler!(consumer::requests::clone_offsets))
        }
        code::GIVE_UP_LEASES => {
            leader_only(Never, UPDATE_TOPIC_AND_GROUP, async_handler!(pop::give_up::give_up_leases))
        }
        code::DELETE_OFFSETS => {
            leader_only(Never, UPDATE_TOPIC_AND_GROUP, async_handler!(consumer::delete::delete_offsets))
        }
        code::GET_CONSUMER_RUNNING_INFO => {
            any_node(GET_GROUP, async_handler!(clients::requests::running_info))
        }
        code::CONSUME_MESSAGE_DIRECTLY => for_admins(at_most_once(reads_disk(any_node(
            CONSUME,
            async_handler!(clients::requests::consume_directly),
        )))),
        code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            any_node(GET_TOPIC_AND_GROUP, async_handler!(clients::requests::consumer_status))
        }
        code::QUERY_ASSIGNMENT => any_node(CONSUME, async_handler!(assignment::requests::query_assignment)),
        code::SET_MESSAGE_REQUEST_MODE => leader_only(
            Never,
            &[Permission(Topic, &[Sub]), Permission(Group, &[Update])],
            async_handler!(assignment::requests::set_mode),
        ),
        code::GET_ALL_MESSAGE_REQUEST_MODE => any_node(
            &[Permission(Topics, &[List]), Permission(Groups, &[List])],
            infallible_handler!(assignment::requests::all_modes),
        ),
        code::GET_BROKER_RUNTIME_INFO => {
            reads_disk(any_node(GET_CLUSTER, infallible_handler!(admin::requests::runtime_info)))
        }
        code::GET_BROKER_CONFIG => any_node(GET_CLUSTER, infallible_handler!(admin::requests::config)),
        code::UPDATE_BROKER_CONFIG => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(admin::requests::update_config))
        }
        code::VIEW_BROKER_STATS_DATA => any_node(GET_CLUSTER, async_handler!(admin::requests::stats)),
        code::GET_BROKER_HA_STATUS => any_node(GET_CLUSTER, infallible_handler!(admin::requests::ha_status)),
        code::DELETE_EXPIRED_COMMITLOG => {
            any_node(UPDATE_CLUSTER, async_handler!(admin::requests::delete_expired))
        }
        code::CLEAN_EXPIRED_CONSUMEQUEUE | code::CLEAN_UNUSED_TOPIC => {
            any_node(UPDATE_CLUSTER, infallible_handler!(admin::requests::no_op))
        }
        code::AUTH_CREATE_USER => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(access::requests::create_user))
        }
        code::AUTH_UPDATE_USER => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(access::requests::update_user))
        }
        code::UPDATE_USER_ATTRIBUTES => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(usage::requests::update_user_attributes))
        }
        code::AUTH_DELETE_USER => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(access::requests::delete_user))
        }
        code::AUTH_GET_USER => {
            for_admins(leader_only(Idempotent, GET_CLUSTER, sync_handler!(access::requests::get_user)))
        }
        code::AUTH_LIST_USER => {
            for_admins(leader_only(Idempotent, GET_CLUSTER, sync_handler!(access::requests::list_users)))
        }
        code::AUTH_CREATE_ACL | code::AUTH_UPDATE_ACL => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(access::requests::set_acl))
        }
        code::AUTH_DELETE_ACL => {
            leader_only(RETRY_CHANGE, UPDATE_CLUSTER, async_handler!(access::requests::delete_acl))
        }
        code::AUTH_GET_ACL => {
            for_admins(leader_only(Idempotent, GET_CLUSTER, sync_handler!(access::requests::get_acl)))
        }
        code::AUTH_LIST_ACL => {
            for_admins(leader_only(Idempotent, GET_CLUSTER, sync_handler!(access::requests::list_acls)))
        }
        // A listing needs only a user, because it leaves out the rows that the user may not see.
        code::GET_USAGE => listing(GET_CLUSTER, sync_handler!(usage::requests::usage)),
        code::LIST_TOPICS => listing(NO_PERMISSIONS, async_handler!(catalog::requests::list_topics)),
        code::LIST_GROUPS => listing(NO_PERMISSIONS, async_handler!(catalog::requests::list_groups)),
        code::LIST_CLIENTS => listing(NO_PERMISSIONS, sync_handler!(catalog::requests::list_clients)),
        code::DESCRIBE_TOPIC => listing(GET_TOPIC, async_handler!(catalog::requests::describe_topic)),
        code::DESCRIBE_GROUP => listing(GET_GROUP, async_handler!(catalog::requests::describe_group)),
        code::PREVIEW_RESET => {
            needs_whole_log(listing(GET_TOPIC_AND_GROUP, sync_handler!(catalog::requests::preview_reset)))
        }
        code::RESET_QUEUE_OFFSETS => needs_whole_log(leader_only(
            Never,
            UPDATE_TOPIC_AND_GROUP,
            async_handler!(catalog::requests::reset_queue_offsets),
        )),
        code::CREATE_NEW_TOPIC => for_admins_unless(
            topics::requests::creates_open_topic,
            leader_only(
                RETRY_CHANGE,
                &[Permission(Topic, &[Create])],
                async_handler!(topics::requests::create_new_topic),
            ),
        ),
        code::ORDER_TOPIC => leader_only(Idempotent, PRODUCE, async_handler!(send::order::order_topic)),
        code::REPORT_FILTER => {
            leader_only(Idempotent, CONSUME, async_handler!(filter::reported::report_filter))
        }
        // For gRPC calls that only read the tables.
        code::CHECK_PRODUCE_ACCESS => any_node(PRODUCE, PERMITTED),
        code::CHECK_CONSUME_ACCESS => any_node(CONSUME, PERMITTED),
        code::CHECK_ROUTE_ACCESS => any_node(&[Permission(Topic, &[Pub, Sub])], PERMITTED),
        code::RELAY_HTTP_GET => for_admins_unless(
            http::relay::is_for_clients,
            any_node(GET_CLUSTER, async_handler!(http::relay::get)),
        ),
        code::GET_NODE_SHARE => any_node(GET_CLUSTER, sync_handler!(catalog::requests::node_share)),
        other => HandlerSpec { retry: Idempotent, ..spec_for(dry_run::change(other)?)? },
    })
}

/// The table of the port that also serves routes.
pub fn spec_with_routes(request_code: i32) -> Option<HandlerSpec> {
    match request_code {
        code::GET_ROUTEINFO_BY_TOPIC => Some(any_node(NO_PERMISSIONS, async_handler!(combined_port::route))),
        other => spec_for(other),
    }
}

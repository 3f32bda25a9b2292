//! Checks the typed headers against every recorded request and response.

use bytes::BytesMut;
use protocol::code::request;
use protocol::command::{admin, heartbeat, offset, pull, query, route, send};
use protocol::frame::decode;
use protocol::{Command, ExtFields, FieldError, Header};

use crate::vectors::{Recorded, frames};

/// Fields that every client may add and no header has.
const EXTRA_FIELDS: [&str; 14] = [
    "bname",
    "n",
    "ns",
    "nsd",
    "oway",
    "lo",
    "ReqT",
    "AccessKey",
    "Signature",
    "OnsChannel",
    "SecurityToken",
    "force",
    "MSG_REGION",
    "TRACE_ON",
];

/// Response fields that are not part of the typed header.
const EXTRA_RESPONSE_FIELDS: [&str; 2] = ["recallHandle", "batchUniqId"];

/// Asserts that parsing and writing a header preserves its fields.
fn round_trip<H: Header>(name: &str, command: &Command) -> Result<(), FieldError> {
    let header = H::read(command)?;
    let mut written = ExtFields::new();
    header.write(&mut written);
    for (field, value) in command.ext.iter() {
        if EXTRA_FIELDS.contains(&field)
            || EXTRA_RESPONSE_FIELDS.contains(&field)
            || written.get(field) == Some(value)
        {
            continue;
        }
        let is_boolean = matches!(written.get(field), Some("true" | "false"));
        assert!(
            is_boolean && !value.eq_ignore_ascii_case("true"),
            "{name}: {field} is {:?}",
            written.get(field)
        );
    }
    Ok(())
}

/// Round-trips a request's header. Returns `None` if the code has no typed header.
fn request_check(code: i32, name: &str, command: &Command) -> Option<Result<(), FieldError>> {
    Some(match code {
        request::SEND_MESSAGE | request::SEND_REPLY_MESSAGE => {
            send::SendRequest::read(command).map(|header| {
                assert_eq!(header.to_command(code).ext.get("topic"), command.ext.get("topic"), "{name}");
            })
        }
        request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE | request::SEND_REPLY_MESSAGE_V2 => {
            round_trip::<send::SendRequest>(name, command)
        }
        request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => round_trip::<pull::PullRequest>(name, command),
        request::QUERY_MESSAGE => round_trip::<query::QueryMessage>(name, command),
        request::VIEW_MESSAGE_BY_ID => round_trip::<query::ViewMessage>(name, command),
        request::QUERY_CONSUME_QUEUE => round_trip::<query::QueryConsumeQueue>(name, command),
        request::QUERY_CONSUMER_OFFSET => round_trip::<offset::QueryConsumerOffset>(name, command),
        request::UPDATE_CONSUMER_OFFSET => round_trip::<offset::UpdateConsumerOffset>(name, command),
        request::SEARCH_OFFSET_BY_TIMESTAMP => round_trip::<offset::SearchOffset>(name, command),
        request::GET_MIN_OFFSET => round_trip::<offset::QueueOffsetRequest>(name, command),
        request::GET_EARLIEST_MSG_STORETIME => round_trip::<offset::EarliestStoreTime>(name, command),
        request::INVOKE_BROKER_TO_RESET_OFFSET => round_trip::<offset::ResetOffset>(name, command),
        request::QUERY_CORRECTION_OFFSET => round_trip::<offset::QueryCorrectionOffset>(name, command),
        request::CLONE_GROUP_OFFSET => round_trip::<offset::CloneGroupOffset>(name, command),
        request::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => round_trip::<offset::ConsumerStatus>(name, command),
        request::UNREGISTER_CLIENT => round_trip::<heartbeat::UnregisterClient>(name, command),
        request::GET_CONSUMER_LIST_BY_GROUP => round_trip::<heartbeat::GetConsumerList>(name, command),
        request::NOTIFY_CONSUMER_IDS_CHANGED => {
            round_trip::<heartbeat::NotifyConsumerIdsChanged>(name, command)
        }
        request::CONSUMER_SEND_MSG_BACK => round_trip::<send::SendBackRequest>(name, command),
        request::END_TRANSACTION => round_trip::<send::EndTransaction>(name, command),
        request::CHECK_TRANSACTION_STATE => round_trip::<send::CheckTransactionState>(name, command),
        request::PUSH_REPLY_MESSAGE_TO_CLIENT => round_trip::<send::PushReply>(name, command),
        request::RECALL_MESSAGE => round_trip::<send::RecallMessage>(name, command),
        request::REGISTER_BROKER => round_trip::<route::RegisterBroker>(name, command),
        request::UNREGISTER_BROKER => round_trip::<route::UnregisterBroker>(name, command),
        request::QUERY_DATA_VERSION => round_trip::<route::QueryDataVersion>(name, command),
        request::BROKER_HEARTBEAT => round_trip::<route::BrokerHeartbeat>(name, command),
        request::GET_ROUTEINFO_BY_TOPIC => round_trip::<route::GetRouteInfo>(name, command),
        request::GET_BROKER_MEMBER_GROUP => round_trip::<route::GetBrokerMemberGroup>(name, command),
        request::PUT_KV_CONFIG => round_trip::<route::PutKvConfig>(name, command),
        request::GET_KV_CONFIG => round_trip::<route::GetKvConfig>(name, command),
        request::DELETE_KV_CONFIG => round_trip::<route::DeleteKvConfig>(name, command),
        request::GET_KVLIST_BY_NAMESPACE => round_trip::<route::GetKvList>(name, command),
        request::WIPE_WRITE_PERM_OF_BROKER | request::ADD_WRITE_PERM_OF_BROKER => {
            round_trip::<route::WritePerm>(name, command)
        }
        request::DELETE_TOPIC_IN_NAMESRV => round_trip::<route::DeleteTopicInNamesrv>(name, command),
        request::REGISTER_TOPIC_IN_NAMESRV => round_trip::<route::RegisterTopic>(name, command),
        request::GET_TOPICS_BY_CLUSTER => round_trip::<route::GetTopicsByCluster>(name, command),
        request::UPDATE_AND_CREATE_TOPIC => round_trip::<admin::CreateTopic>(name, command),
        request::DELETE_TOPIC_IN_BROKER
        | request::GET_TOPIC_STATS_INFO
        | request::QUERY_TOPIC_CONSUME_BY_WHO => round_trip::<admin::TopicRequest>(name, command),
        request::GET_TOPIC_CONFIG => round_trip::<admin::GetTopicConfig>(name, command),
        request::GET_ALL_TOPIC_CONFIG => round_trip::<admin::GetAllTopicConfig>(name, command),
        request::DELETE_SUBSCRIPTIONGROUP => round_trip::<admin::DeleteGroup>(name, command),
        request::GET_SUBSCRIPTIONGROUP_CONFIG | request::QUERY_TOPICS_BY_CONSUMER => {
            round_trip::<admin::GroupRequest>(name, command)
        }
        request::GET_CONSUMER_CONNECTION_LIST => round_trip::<admin::GetConsumerConnections>(name, command),
        request::GET_PRODUCER_CONNECTION_LIST => round_trip::<admin::GetProducerConnections>(name, command),
        request::GET_CONSUME_STATS => round_trip::<admin::GetConsumeStats>(name, command),
        request::QUERY_CONSUME_TIME_SPAN | request::QUERY_SUBSCRIPTION_BY_CONSUMER => {
            round_trip::<admin::TopicGroupRequest>(name, command)
        }
        request::GET_BROKER_CONSUME_STATS => round_trip::<admin::GetBrokerConsumeStats>(name, command),
        request::VIEW_BROKER_STATS_DATA => round_trip::<admin::ViewBrokerStats>(name, command),
        request::UPDATE_AND_GET_GROUP_FORBIDDEN => round_trip::<admin::UpdateGroupForbidden>(name, command),
        request::GET_CONSUMER_RUNNING_INFO => round_trip::<admin::GetConsumerRunningInfo>(name, command),
        request::CONSUME_MESSAGE_DIRECTLY => round_trip::<admin::ConsumeMessageDirectly>(name, command),
        request::RESUME_CHECK_HALF_MESSAGE => round_trip::<admin::ResumeCheckHalfMessage>(name, command),
        _ => return None,
    })
}

/// Round-trips a successful response's header. Returns `None` if the code has no typed header.
fn response_check(code: i32, name: &str, command: &Command) -> Option<Result<(), FieldError>> {
    Some(match code {
        request::SEND_MESSAGE
        | request::SEND_MESSAGE_V2
        | request::SEND_BATCH_MESSAGE
        | request::SEND_REPLY_MESSAGE
        | request::SEND_REPLY_MESSAGE_V2 => round_trip::<send::SendResponse>(name, command),
        request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => round_trip::<pull::PullResponse>(name, command),
        request::QUERY_MESSAGE => round_trip::<query::QueryMessageResponse>(name, command),
        request::QUERY_CONSUMER_OFFSET
        | request::SEARCH_OFFSET_BY_TIMESTAMP
        | request::GET_MAX_OFFSET
        | request::GET_MIN_OFFSET => round_trip::<offset::OffsetResponse>(name, command),
        request::GET_EARLIEST_MSG_STORETIME => round_trip::<offset::TimestampResponse>(name, command),
        request::REGISTER_BROKER => round_trip::<route::RegisterBrokerResponse>(name, command),
        request::QUERY_DATA_VERSION => round_trip::<route::QueryDataVersionResponse>(name, command),
        request::GET_KV_CONFIG => round_trip::<route::GetKvConfigResponse>(name, command),
        request::WIPE_WRITE_PERM_OF_BROKER => round_trip::<route::WipeWritePermResponse>(name, command),
        request::ADD_WRITE_PERM_OF_BROKER => round_trip::<route::AddWritePermResponse>(name, command),
        request::GET_BROKER_CONFIG => round_trip::<admin::GetBrokerConfigResponse>(name, command),
        request::EXCHANGE_BROKER_HA_INFO => round_trip::<admin::HaInfoResponse>(name, command),
        _ => return None,
    })
}

fn command_of(recorded: &Recorded) -> Command {
    decode(&mut BytesMut::from(recorded.bytes)).unwrap().unwrap()
}

#[test]
fn recorded_request_headers_round_trip() {
    let mut read = 0;
    for recorded in frames().iter().filter(|frame| frame.is_request()) {
        let command = command_of(recorded);
        let checked = request_check(recorded.request_code() as i32, &recorded.name(), &command);
        match checked {
            Some(Ok(())) => read += 1,
            // Hand-made requests omit required fields on purpose.
            Some(Err(error)) => assert!(
                recorded.line["file"].as_str().unwrap().starts_with("handmade"),
                "{}: {error}",
                recorded.name()
            ),
            None => {}
        }
    }
    assert!(read > 1200, "only {read}");
}

#[test]
fn recorded_response_headers_round_trip() {
    let mut read = 0;
    for recorded in frames().iter().filter(|frame| !frame.is_request()) {
        let command = command_of(recorded);
        if command.code != 0 || !command.is_response() || command.ext.is_empty() {
            continue;
        }
        if let Some(checked) = response_check(recorded.request_code() as i32, &recorded.name(), &command) {
            checked.unwrap_or_else(|error| panic!("{}: {error}", recorded.name()));
            read += 1;
        }
    }
    assert!(read > 300, "only {read}");
}

#[test]
fn long_and_short_send_headers_are_equivalent() {
    let header = send::SendRequest {
        producer_group: "PG".to_owned(),
        topic: "T".to_owned(),
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 4,
        queue_id: -1,
        sys_flag: 1,
        born_timestamp_ms: 1_700_000_000_000,
        flag: 7,
        properties: "TAGS\u{1}a\u{2}".to_owned(),
        reconsume_times: 2,
        unit_mode: true,
        max_reconsume_times: Some(16),
        batch: true,
    };
    for code in [10, 310, 320, 324, 325] {
        let command = header.to_command(code);
        assert_eq!(send::SendRequest::read(&command).unwrap(), header, "{code}");
        let is_short = command.ext.contains("b");
        assert_eq!(is_short, [310, 320, 325].contains(&code), "{code}");
    }
    let error = send::SendRequest::read(&Command::request(310).with("a", "PG")).unwrap_err();
    assert_eq!(error, FieldError::missing("b"));
}

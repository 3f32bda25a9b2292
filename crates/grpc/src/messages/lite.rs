//! The messages of subscriptions to lite topics.

use super::common::{Resource, Status};

/// Changes a client's subscriptions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SyncLiteSubscriptionRequest {
    #[prost(enumeration = "LiteSubscriptionAction", tag = "1")]
    pub action: i32,
    #[prost(message, optional, tag = "2")]
    pub topic: Option<Resource>,
    #[prost(message, optional, tag = "3")]
    pub group: Option<Resource>,
    #[prost(string, repeated, tag = "4")]
    pub lite_topic_set: Vec<String>,
    #[prost(int64, optional, tag = "5")]
    pub version: Option<i64>,
    #[prost(message, optional, tag = "6")]
    pub offset_option: Option<OffsetOption>,
}

/// The response to [`SyncLiteSubscriptionRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct SyncLiteSubscriptionResponse {
    #[prost(message, optional, tag = "1")]
    pub status: Option<Status>,
}

/// `CompleteAdd` replaces all subscriptions, and `CompleteRemove` ends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum LiteSubscriptionAction {
    PartialAdd = 0,
    PartialRemove = 1,
    CompleteAdd = 2,
    CompleteRemove = 3,
}

/// Where a subscription starts.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct OffsetOption {
    #[prost(oneof = "OffsetType", tags = "1, 2, 3, 4")]
    pub offset_type: Option<OffsetType>,
}

/// `TailN` counts back from the group's offset.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum OffsetType {
    #[prost(enumeration = "Policy", tag = "1")]
    Policy(i32),
    #[prost(int64, tag = "2")]
    Offset(i64),
    #[prost(int64, tag = "3")]
    TailN(i64),
    #[prost(int64, tag = "4")]
    Timestamp(i64),
}

/// `Last` is the group's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Policy {
    Last = 0,
    Min = 1,
    Max = 2,
}

/// Tells a client that another has taken over its exclusive subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NotifyUnsubscribeLiteCommand {
    #[prost(string, tag = "1")]
    pub lite_topic: String,
}

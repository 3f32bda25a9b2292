//! Fetches a consumer group's details.

use protocol::ResponseCode;
use protocol::command::catalog::{DescribeGroup, GroupDetails};

use crate::context::{Context, NODE};
use crate::page::PageError;
use crate::pages::listing::{self, LIMIT};

pub(super) async fn describe(cx: &Context, name: &str) -> Result<GroupDetails, PageError> {
    let query = DescribeGroup {
        group: name.to_owned(),
        topic_start: listing::start(cx, "topics")?,
        queue_start: listing::start(cx, "queues")?,
        member_start: listing::start(cx, "members")?,
        limit: LIMIT,
    };
    cx.admin().describe_group_at(NODE, &query).await.map_err(|error| match error.code() {
        Some(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST) => PageError::NotFound(tr!(
            cx.lang,
            "The consumer group {name} does not exist.",
            "消费者组 {name} 不存在。"
        )),
        _ => error.into(),
    })
}

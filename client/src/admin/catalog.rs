//! Paged listings of topics, consumer groups and clients, and offset resets with a preview.
//!
//! These are Trireme extensions: RocketMQ answers with code 3. Any node of a broker group
//! can be asked, and the answer covers the whole group.

use std::collections::BTreeMap;

use protocol::command::admin::TopicGroupRequest;
use protocol::command::catalog::{
    ClientPage, DescribeGroup, DescribeTopic, GroupDetails, GroupPage, ListClients, ListGroups, ListTopics,
    PreviewReset, ResetPlan, ResetTargets, TopicDetails, TopicPage,
};
use protocol::command::usage::{GetUsage, Usage};
use protocol::json::{self, FromJson};
use protocol::{Command, Header, RequestCode};

use super::{Admin, parse_body};
use crate::error::ClientError;

impl Admin {
    /// Lists one page of the topics that the user may `Get`.
    ///
    /// # Errors
    /// Fails if the node is unreachable or the group has no leader.
    pub async fn list_topics_at(&self, addr: &str, query: &ListTopics) -> Result<TopicPage, ClientError> {
        self.fetch_listing(addr, RequestCode::LIST_TOPICS, query).await
    }

    /// Returns a topic's configuration and traffic, with one page of its queues and consumer groups.
    ///
    /// # Errors
    /// Fails with code 17 if the topic does not exist.
    pub async fn describe_topic_at(
        &self,
        addr: &str,
        query: &DescribeTopic,
    ) -> Result<TopicDetails, ClientError> {
        self.fetch_listing(addr, RequestCode::DESCRIBE_TOPIC, query).await
    }

    /// Lists one page of the consumer groups that the user may `Get`.
    ///
    /// # Errors
    /// Fails if the node is unreachable or the group has no leader.
    pub async fn list_groups_at(&self, addr: &str, query: &ListGroups) -> Result<GroupPage, ClientError> {
        self.fetch_listing(addr, RequestCode::LIST_GROUPS, query).await
    }

    /// Returns a consumer group's configuration and lag, with one page of its topics, queues and members.
    /// Unlike [`Admin::group_config_at`], it never creates the group.
    ///
    /// # Errors
    /// Fails with code 26 if the group does not exist.
    pub async fn describe_group_at(
        &self,
        addr: &str,
        query: &DescribeGroup,
    ) -> Result<GroupDetails, ClientError> {
        self.fetch_listing(addr, RequestCode::DESCRIBE_GROUP, query).await
    }

    /// Lists one page of the connected clients: the consumers of the groups that the user may `Get`, and the
    /// producers if the user may `Get` the cluster.
    ///
    /// # Errors
    /// Fails if the node is unreachable or the group has no leader.
    pub async fn list_clients_at(&self, addr: &str, query: &ListClients) -> Result<ClientPage, ClientError> {
        self.fetch_listing(addr, RequestCode::LIST_CLIENTS, query).await
    }

    /// Returns the largest topics, the busiest producers and the quotas.
    ///
    /// # Errors
    /// Fails if the user may not `Get` the cluster, the node is unreachable or the group has no leader.
    pub async fn usage_at(&self, addr: &str, query: &GetUsage) -> Result<Usage, ClientError> {
        self.fetch_listing(addr, RequestCode::GET_USAGE, query).await
    }

    /// Returns the offsets that a reset would set, without changing anything. Pass them to
    /// [`Admin::reset_queue_offsets_at`] to apply them.
    ///
    /// # Errors
    /// Fails with code 17 for an unknown topic, 26 for an unknown group, and 29 if the topic has more than
    /// [`RESET_QUEUES_MAX`](protocol::command::catalog::RESET_QUEUES_MAX) queues.
    pub async fn preview_reset_at(&self, addr: &str, query: &PreviewReset) -> Result<ResetPlan, ClientError> {
        self.fetch_listing(addr, RequestCode::PREVIEW_RESET, query).await
    }

    /// Atomically resets a consumer group's offsets in several queues of a topic. `offsets` maps queue ids to
    /// the next message to consume. Online members continue from there with their next pull.
    ///
    /// # Errors
    /// Fails like [`Admin::reset_offset_at`]. If one offset is invalid, none is changed.
    pub async fn reset_queue_offsets_at(
        &self,
        addr: &str,
        topic: &str,
        group: &str,
        offsets: BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        let header = TopicGroupRequest { topic: topic.to_owned(), group: group.to_owned() };
        let request = Command::request(RequestCode::RESET_QUEUE_OFFSETS).with_header(&header);
        self.call(addr, request.with_body(ResetTargets { offsets }.to_bytes())).await.map(drop)
    }

    async fn fetch_listing<T: FromJson>(
        &self,
        addr: &str,
        code: i32,
        query: &impl Header,
    ) -> Result<T, ClientError> {
        parse_body(addr, code, &self.call_with(addr, code, query).await?, json::from_slice)
    }
}

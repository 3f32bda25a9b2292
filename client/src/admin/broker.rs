//! Statistics, configuration and maintenance of a single broker node.

use std::collections::BTreeMap;

use protocol::command::admin::{
    BrokerConsumeStats, BrokerStatsData, GetBrokerConsumeStats, HaStatus, ViewBrokerStats,
};
use protocol::route::KvTable;
use protocol::{Command, RequestCode};

use super::{Admin, parse_body};
use crate::error::ClientError;

impl Admin {
    /// Returns a node's runtime statistics, by name.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub async fn runtime_info_at(&self, addr: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let code = RequestCode::GET_BROKER_RUNTIME_INFO;
        let response = self.call(addr, Command::request(code)).await?;
        Ok(parse_body(addr, code, &response, KvTable::read)?.table)
    }

    /// Returns a node's effective configuration as `name=value` lines.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub async fn broker_config_at(&self, addr: &str) -> Result<String, ClientError> {
        let response = self.call(addr, Command::request(RequestCode::GET_BROKER_CONFIG)).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Updates a node's configuration. `lines` has the format of a property file.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn update_broker_config_at(&self, addr: &str, lines: &str) -> Result<(), ClientError> {
        let request = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body(lines.to_owned());
        self.call(addr, request).await.map(drop)
    }

    /// Returns one statistic of a node, such as `TOPIC_PUT_NUMS` for a topic.
    ///
    /// # Errors
    /// Fails with code 1 if the statistic has never been recorded.
    pub async fn broker_stats_at(
        &self,
        addr: &str,
        name: &str,
        key: &str,
    ) -> Result<BrokerStatsData, ClientError> {
        let code = RequestCode::VIEW_BROKER_STATS_DATA;
        let header = ViewBrokerStats { stats_name: name.to_owned(), stats_key: key.to_owned() };
        let response = self.call_with(addr, code, &header).await?;
        parse_body(addr, code, &response, BrokerStatsData::read)
    }

    /// Returns the progress of every consumer group on a node.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn broker_consume_stats_at(
        &self,
        addr: &str,
        is_order: bool,
    ) -> Result<BrokerConsumeStats, ClientError> {
        let code = RequestCode::GET_BROKER_CONSUME_STATS;
        let response = self.call_with(addr, code, &GetBrokerConsumeStats { is_order }).await?;
        parse_body(addr, code, &response, BrokerConsumeStats::read)
    }

    /// Returns a node's replication status.
    ///
    /// # Errors
    /// Fails if the node rejects the request, as RocketMQ does in DLedger mode.
    pub async fn ha_status_at(&self, addr: &str) -> Result<HaStatus, ClientError> {
        let code = RequestCode::GET_BROKER_HA_STATUS;
        let response = self.call(addr, Command::request(code)).await?;
        parse_body(addr, code, &response, HaStatus::read)
    }

    /// Asks a node to delete expired consume queue files.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn clean_expired_queues_at(&self, addr: &str) -> Result<(), ClientError> {
        self.call(addr, Command::request(RequestCode::CLEAN_EXPIRED_CONSUMEQUEUE)).await.map(drop)
    }

    /// Asks a node to clean up unused topics.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn clean_unused_topics_at(&self, addr: &str) -> Result<(), ClientError> {
        self.call(addr, Command::request(RequestCode::CLEAN_UNUSED_TOPIC)).await.map(drop)
    }

    /// Asks a node to delete expired commitlog segments.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn delete_expired_commitlog_at(&self, addr: &str) -> Result<(), ClientError> {
        self.call(addr, Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG)).await.map(drop)
    }
}

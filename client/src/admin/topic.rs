//! Topic management.

use std::collections::BTreeMap;

use protocol::command::admin::{
    CreateTopic, CreateTopics, GetTopicConfig, GroupList, TopicConfigWrapper, TopicRequest, TopicStatsTable,
};
use protocol::route::{TopicConfig, TopicList};
use protocol::{Command, RequestCode, ResponseCode, names};

use super::{Admin, parse_body};
use crate::error::{ClientError, Outcome};
use crate::message::validate_topic;

impl Admin {
    /// Creates or updates a topic in every broker group of a cluster.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn create_topic(&self, cluster: &str, config: &TopicConfig) -> Result<(), ClientError> {
        for (_, addr) in self.leaders_of_cluster(cluster).await? {
            self.create_topic_at(&addr, config).await?;
        }
        Ok(())
    }

    /// Creates or updates a topic in one broker group.
    ///
    /// # Errors
    /// Fails if the name or permission is invalid, or the node rejects the request.
    pub async fn create_topic_at(&self, addr: &str, config: &TopicConfig) -> Result<(), ClientError> {
        self.put_topic(addr, Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC), config).await
    }

    /// Creates a topic in one broker group, and never changes an existing one. A Trireme extension.
    ///
    /// # Errors
    /// Fails like [`Admin::create_topic_at`], and with code 29 if the topic exists.
    pub async fn create_new_topic_at(&self, addr: &str, config: &TopicConfig) -> Result<(), ClientError> {
        self.put_topic(addr, Command::request(RequestCode::CREATE_NEW_TOPIC), config).await
    }

    /// Like [`Self::create_topic_at`], but even if consumers could then not read all of the topic's messages.
    ///
    /// # Errors
    /// Fails if the name is invalid or the node rejects the request.
    pub async fn force_topic_at(&self, addr: &str, config: &TopicConfig) -> Result<(), ClientError> {
        self.put_topic(
            addr,
            Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC).with("force", true),
            config,
        )
        .await
    }

    async fn put_topic(&self, addr: &str, request: Command, config: &TopicConfig) -> Result<(), ClientError> {
        validate_topic(&config.topic_name)?;
        let attributes: Vec<String> =
            config.attributes.iter().map(|(key, value)| format_attribute(key, value)).collect();
        let header = CreateTopic {
            topic: config.topic_name.clone(),
            default_topic: Some(names::AUTO_CREATE_TOPIC.to_owned()),
            read_queue_nums: config.read_queue_nums,
            write_queue_nums: config.write_queue_nums,
            perm: config.perm,
            topic_filter_type: Some(config.topic_filter_type.name().to_owned()),
            topic_sys_flag: Some(config.topic_sys_flag),
            order: config.order,
            attributes: Some(attributes.join(",")),
        };
        self.call(addr, request.with_header(&header)).await.map(drop)
    }

    /// Atomically creates or updates several topics in one broker group.
    ///
    /// # Errors
    /// Fails if a name is invalid or the node rejects the request. Brokers before 5.3.2 do not support it and
    /// return code 3.
    pub async fn create_topics_at(&self, addr: &str, configs: &[TopicConfig]) -> Result<(), ClientError> {
        for config in configs {
            validate_topic(&config.topic_name)?;
        }
        let mut list = CreateTopics { topic_config_list: configs.to_vec() };
        for config in &mut list.topic_config_list {
            config.attributes = with_signs(&config.attributes);
        }
        let code = RequestCode::UPDATE_AND_CREATE_TOPIC_LIST;
        self.call(addr, Command::request(code).with_body(list.to_bytes())).await.map(drop)
    }

    /// Deletes a topic and its messages from every broker group of a cluster, and from all name servers.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn delete_topic(&self, cluster: &str, topic: &str) -> Result<(), ClientError> {
        for (_, addr) in self.leaders_of_cluster(cluster).await? {
            self.delete_topic_at(&addr, topic).await?;
        }
        self.delete_topic_in_namesrv(topic, Some(cluster)).await?;
        self.delete_kv(names::ORDER_TOPIC_NAMESPACE, topic).await
    }

    /// Deletes a topic and its messages from one broker group.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn delete_topic_at(&self, addr: &str, topic: &str) -> Result<(), ClientError> {
        let header = TopicRequest { topic: topic.to_owned() };
        self.call_with(addr, RequestCode::DELETE_TOPIC_IN_BROKER, &header).await.map(drop)
    }

    /// Returns the offset range of every queue of a topic, across all broker groups.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn topic_stats(&self, topic: &str) -> Result<TopicStatsTable, ClientError> {
        let mut all = TopicStatsTable::default();
        for (_, addr) in self.leaders_of_topic(topic).await? {
            let stats = self.topic_stats_at(&addr, topic).await?;
            all.offset_table.extend(stats.offset_table);
            all.topic_put_tps += stats.topic_put_tps;
        }
        Ok(all)
    }

    /// Returns the offset ranges of a topic's queues on one node.
    ///
    /// # Errors
    /// Fails with code 17 if the topic does not exist.
    pub async fn topic_stats_at(&self, addr: &str, topic: &str) -> Result<TopicStatsTable, ClientError> {
        let code = RequestCode::GET_TOPIC_STATS_INFO;
        let response = self.call_with(addr, code, &TopicRequest { topic: topic.to_owned() }).await?;
        parse_body(addr, code, &response, TopicStatsTable::read)
    }

    /// Returns a topic's configuration from one node.
    ///
    /// # Errors
    /// Fails with code 17 if the topic does not exist.
    pub async fn topic_config_at(&self, addr: &str, topic: &str) -> Result<TopicConfig, ClientError> {
        let code = RequestCode::GET_TOPIC_CONFIG;
        let header = GetTopicConfig { topic: topic.to_owned(), is_logical: true };
        match self.call_with(addr, code, &header).await {
            Ok(response) => parse_body(addr, code, &response, TopicConfig::read),
            // RocketMQ 4 can only list all topics.
            Err(ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, request, .. }) => {
                let mut configs = self.topic_configs_at(addr).await?.topic_config_table;
                configs.remove(topic).ok_or_else(|| ClientError::Refused {
                    addr: addr.to_owned(),
                    request,
                    code: ResponseCode::TOPIC_NOT_EXIST,
                    remark: format!("topic {topic} does not exist"),
                    outcome: Outcome::Failed,
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Lists all topics on one node.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn topic_configs_at(&self, addr: &str) -> Result<TopicConfigWrapper, ClientError> {
        let code = RequestCode::GET_ALL_TOPIC_CONFIG;
        let response = self.call(addr, Command::request(code)).await?;
        parse_body(addr, code, &response, TopicConfigWrapper::read)
    }

    /// Lists the system topics of one node.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn system_topics_at(&self, addr: &str) -> Result<Vec<String>, ClientError> {
        let code = RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER;
        let response = self.call(addr, Command::request(code)).await?;
        Ok(parse_body(addr, code, &response, TopicList::read)?.topic_list)
    }

    /// Lists the consumer groups that subscribe to a topic or have offsets for it.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn groups_of_topic(&self, topic: &str) -> Result<Vec<String>, ClientError> {
        let code = RequestCode::QUERY_TOPIC_CONSUME_BY_WHO;
        let mut groups = Vec::new();
        for (_, addr) in self.leaders_of_topic(topic).await? {
            let response = self.call_with(&addr, code, &TopicRequest { topic: topic.to_owned() }).await?;
            groups.extend(parse_body(&addr, code, &response, GroupList::read)?.group_list);
        }
        groups.sort();
        groups.dedup();
        Ok(groups)
    }
}

/// Formats an attribute as `+key=value` to set it, unless the key is `-key`, which removes it.
fn format_attribute(key: &str, value: &str) -> String {
    if key.starts_with('-') { key.to_owned() } else { format!("+{}={value}", key.trim_start_matches('+')) }
}

/// Prefixes attribute names with `+` (set) unless they already have a sign, as JSON bodies require.
pub(super) fn with_signs(attributes: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let sign = |key: &str| if key.starts_with(['+', '-']) { "" } else { "+" };
    attributes.iter().map(|(key, value)| (format!("{}{key}", sign(key)), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_prefixed_with_a_sign() {
        assert_eq!(format_attribute("message.type", "FIFO"), "+message.type=FIFO");
        assert_eq!(format_attribute("+message.type", "FIFO"), "+message.type=FIFO");
        assert_eq!(format_attribute("-message.type", ""), "-message.type");
        let of = |names: [&str; 2]| BTreeMap::from(names.map(|name| (name.to_owned(), "1".to_owned())));
        assert_eq!(
            with_signs(&of(["message.type", "-reserve.time"])),
            of(["+message.type", "-reserve.time"])
        );
    }
}

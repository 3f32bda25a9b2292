//! Name server administration: clusters, routes, key-value configuration and write permissions.

use std::collections::BTreeMap;

use protocol::command::route::{
    AddWritePermResponse, DeleteKvConfig, DeleteTopicInNamesrv, GetKvConfig, GetKvConfigResponse, GetKvList,
    GetTopicsByCluster, PutKvConfig, WipeWritePermResponse, WritePerm,
};
use protocol::route::{ClusterInfo, KvTable, TopicList, TopicRouteData};
use protocol::{Command, Header, RequestCode, ResponseCode};

use super::{Admin, parse_body};
use crate::error::ClientError;
use crate::transport::{invalid_response, rejection_error};

impl Admin {
    /// Returns all clusters, broker groups and nodes.
    ///
    /// # Errors
    /// Fails if no name server responds.
    pub async fn cluster_info(&self) -> Result<ClusterInfo, ClientError> {
        let (response, code) =
            self.call_any_namesrv(Command::request(RequestCode::GET_BROKER_CLUSTER_INFO)).await?;
        let mut info = parse_body(&self.namesrv_list(), code, &response, ClusterInfo::read)?;
        self.take_detours(&mut info).await;
        Ok(info)
    }

    /// Returns the route of a topic.
    ///
    /// # Errors
    /// Returns [`ClientError::NoRoute`] if the topic has none.
    pub async fn topic_route(&self, topic: &str) -> Result<TopicRouteData, ClientError> {
        let route = self.core.routes.namesrv().route(topic).await?;
        route.ok_or_else(|| ClientError::NoRoute { topic: topic.to_owned() })
    }

    /// Lists all topics, including system topics.
    ///
    /// # Errors
    /// Fails if no name server responds.
    pub async fn topics(&self) -> Result<Vec<String>, ClientError> {
        let request = Command::request(RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER);
        let (response, code) = self.call_any_namesrv(request).await?;
        Ok(parse_body(&self.namesrv_list(), code, &response, TopicList::read)?.topic_list)
    }

    /// Lists the topics that have queues in a cluster.
    ///
    /// # Errors
    /// Fails if no name server responds.
    pub async fn topics_of_cluster(&self, cluster: &str) -> Result<Vec<String>, ClientError> {
        let header = GetTopicsByCluster { cluster: cluster.to_owned() };
        let request = Command::request(RequestCode::GET_TOPICS_BY_CLUSTER).with_header(&header);
        let (response, code) = self.call_any_namesrv(request).await?;
        Ok(parse_body(&self.namesrv_list(), code, &response, TopicList::read)?.topic_list)
    }

    /// Deletes a topic's route from every name server. If `cluster` is given, only its queues are removed.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn delete_topic_in_namesrv(
        &self,
        topic: &str,
        cluster: Option<&str>,
    ) -> Result<(), ClientError> {
        let header =
            DeleteTopicInNamesrv { topic: topic.to_owned(), cluster_name: cluster.map(str::to_owned) };
        self.update_every_namesrv(RequestCode::DELETE_TOPIC_IN_NAMESRV, &header).await
    }

    /// Stores a key-value pair on every name server.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn put_kv(&self, namespace: &str, key: &str, value: &str) -> Result<(), ClientError> {
        let header =
            PutKvConfig { namespace: namespace.to_owned(), key: key.to_owned(), value: value.to_owned() };
        self.update_every_namesrv(RequestCode::PUT_KV_CONFIG, &header).await
    }

    /// Returns a value from the key-value store, or `None` if the key is not set.
    ///
    /// # Errors
    /// Fails if no name server responds.
    pub async fn get_kv(&self, namespace: &str, key: &str) -> Result<Option<String>, ClientError> {
        let header = GetKvConfig { namespace: namespace.to_owned(), key: key.to_owned() };
        let request = Command::request(RequestCode::GET_KV_CONFIG).with_header(&header);
        match self.call_any_namesrv(request).await {
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
            Ok((response, code)) => GetKvConfigResponse::read(&response)
                .map(|header| header.value)
                .map_err(|error| invalid_response(&self.namesrv_list(), code, "header", error)),
        }
    }

    /// Deletes a key from every name server.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn delete_kv(&self, namespace: &str, key: &str) -> Result<(), ClientError> {
        let header = DeleteKvConfig { namespace: namespace.to_owned(), key: key.to_owned() };
        self.update_every_namesrv(RequestCode::DELETE_KV_CONFIG, &header).await
    }

    /// Returns all keys and values in a namespace.
    ///
    /// # Errors
    /// Fails if no name server responds.
    pub async fn list_kv(&self, namespace: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let header = GetKvList { namespace: namespace.to_owned() };
        let request = Command::request(RequestCode::GET_KVLIST_BY_NAMESPACE).with_header(&header);
        match self.call_any_namesrv(request).await {
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Ok(BTreeMap::new()),
            Err(error) => Err(error),
            Ok((response, code)) => {
                Ok(parse_body(&self.namesrv_list(), code, &response, KvTable::read)?.table)
            }
        }
    }

    /// Revokes write permission for a broker group's queues on every name server, so that producers go
    /// elsewhere while consumers keep reading. Returns the number of topics changed on each name server.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn wipe_write_perm(&self, broker_name: &str) -> Result<Vec<(String, i32)>, ClientError> {
        let header = WritePerm { broker_name: broker_name.to_owned() };
        let code = RequestCode::WIPE_WRITE_PERM_OF_BROKER;
        let mut counts = Vec::new();
        for (addr, response) in self.call_every_namesrv(code, &header).await? {
            let result = WipeWritePermResponse::read(&response)
                .map_err(|error| invalid_response(&addr, code, "header", error))?;
            counts.push((addr, result.wipe_topic_count));
        }
        Ok(counts)
    }

    /// Restores the permission that [`Admin::wipe_write_perm`] revoked. Returns the number of topics changed
    /// on each name server.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn add_write_perm(&self, broker_name: &str) -> Result<Vec<(String, i32)>, ClientError> {
        let header = WritePerm { broker_name: broker_name.to_owned() };
        let code = RequestCode::ADD_WRITE_PERM_OF_BROKER;
        let mut counts = Vec::new();
        for (addr, response) in self.call_every_namesrv(code, &header).await? {
            let result = AddWritePermResponse::read(&response)
                .map_err(|error| invalid_response(&addr, code, "header", error))?;
            counts.push((addr, result.add_topic_count));
        }
        Ok(counts)
    }

    /// Returns a name server's configuration as `name=value` lines.
    ///
    /// # Errors
    /// Fails if it does not respond.
    pub async fn namesrv_config_at(&self, addr: &str) -> Result<String, ClientError> {
        let response = self.call(addr, Command::request(RequestCode::GET_NAMESRV_CONFIG)).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Updates a name server's configuration. `lines` has the format of a property file.
    ///
    /// # Errors
    /// Fails if it rejects the request or does not respond.
    pub async fn update_namesrv_config_at(&self, addr: &str, lines: &str) -> Result<(), ClientError> {
        let request = Command::request(RequestCode::UPDATE_NAMESRV_CONFIG).with_body(lines.to_owned());
        self.call(addr, request).await.map(drop)
    }

    async fn call_any_namesrv(&self, request: Command) -> Result<(Command, i32), ClientError> {
        let code = request.code;
        let response = self.core.routes.namesrv().request_any(&request).await?;
        if response.code == ResponseCode::SUCCESS {
            Ok((response, code))
        } else {
            Err(rejection_error(&self.namesrv_list(), code, &response))
        }
    }

    async fn call_every_namesrv(
        &self,
        code: i32,
        header: &impl Header,
    ) -> Result<Vec<(String, Command)>, ClientError> {
        let mut responses = Vec::new();
        for addr in self.namesrv_addrs() {
            responses.push((addr.clone(), self.call_with(addr, code, header).await?));
        }
        Ok(responses)
    }

    async fn update_every_namesrv(&self, code: i32, header: &impl Header) -> Result<(), ClientError> {
        self.call_every_namesrv(code, header).await.map(drop)
    }

    fn namesrv_list(&self) -> String {
        self.namesrv_addrs().join(";")
    }
}

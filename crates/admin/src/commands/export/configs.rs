//! `exportConfigs`: writes the brokers' main properties and the cluster's size to a file.

use std::path::PathBuf;

use client::ClientError;
use serde_json::{Map, json};

use super::super::broker_config::properties;
use super::{DIR_DEFAULT, write};
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// The properties that are exported. Source: RocketMQ `ExportConfigsCommand.needBrokerProprties`.
const EXPORTED_PROPERTIES: [&str; 16] = [
    "brokerClusterName",
    "brokerId",
    "brokerName",
    "brokerRole",
    "fileReservedTime",
    "filterServerNums",
    "flushDiskType",
    "maxMessageSize",
    "messageDelayLevel",
    "msgTraceTopicName",
    "slaveReadEnable",
    "traceOn",
    "traceTopicEnable",
    "useTLS",
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
];

/// Options of `exportConfigs`.
#[derive(Debug, clap::Args)]
pub(crate) struct ExportConfigs {
    /// Cluster name
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    cluster: String,
    /// Directory for configs.json; created if missing
    #[arg(short = 'f', long = "filePath", value_name = "DIR", default_value = DIR_DEFAULT)]
    dir: PathBuf,
}

impl AdminCommand for ExportConfigs {
    const NAME: &'static str = "exportConfigs";
    const ABOUT: &'static str = "Export the main broker properties as JSON";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster", "-c RaftCluster -f /tmp/export"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let info = admin.cluster_info().await?;
        let Some(names) = info.cluster_addr_table.get(&self.cluster) else {
            return Err(ClientError::NoCluster { cluster: self.cluster }.into());
        };
        let (mut leaders, mut followers) = (0, 0);
        let mut configs = Map::new();
        for group in names.iter().filter_map(|name| info.broker_addr_table.get(name)) {
            let nodes = group.broker_addrs.len();
            let Some(addr) = group.leader_addr() else {
                followers += nodes;
                continue;
            };
            leaders += 1;
            followers += nodes - 1;
            let mut config = properties(&admin.broker_config_at(addr).await?);
            config.retain(|name, _| EXPORTED_PROPERTIES.contains(&name.as_str()));
            configs.insert(group.broker_name.clone(), config.into());
        }
        let content = json!({
            "brokerConfigs": configs,
            "clusterScale": {
                "namesrvSize": admin.namesrv_addrs().len(),
                "masterBrokerSize": leaders,
                "slaveBrokerSize": followers,
            },
        });
        write(context, &self.dir, "configs.json", &content)
    }
}

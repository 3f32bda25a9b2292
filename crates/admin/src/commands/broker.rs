//! `brokerStatus`, and the cleanup commands `cleanExpiredCQ`, `cleanUnusedTopic` and
//! `deleteExpiredCommitLog`.

use serde_json::{Map, Value};

use crate::command::AdminCommand;
use crate::context::{Context, Target};
use crate::report::Report;

/// Options of `brokerStatus`.
#[derive(Debug, clap::Args)]
pub(crate) struct BrokerStatus {
    #[command(flatten)]
    target: Target,
}

impl AdminCommand for BrokerStatus {
    const NAME: &'static str = "brokerStatus";
    const ABOUT: &'static str = "Show a broker's runtime statistics";
    const EXAMPLES: &'static [&'static str] = &["-b 127.0.0.1:30911", "-c RaftCluster"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let nodes = context.nodes(&self.target).await?;
        let is_single_node = nodes.len() == 1;
        let show = async |addr: &str| {
            let fields = admin.runtime_info_at(addr).await?;
            let mut fields: Map<String, Value> =
                fields.into_iter().map(|(name, value)| (name, value.into())).collect();
            if !is_single_node {
                fields.insert("addr".to_owned(), addr.into());
            }
            context.print_item(&Report::Fields(fields))
        };
        context.for_each_node(&nodes, show).await?;
        Ok(Report::Empty)
    }
}

/// Defines a cleanup command from its type, name, description and client call.
macro_rules! cleanup_commands {
    ($(#[doc = $doc:literal] $command:ident = $name:literal, $about:literal, $call:ident;)+) => {$(
        #[doc = $doc]
        #[derive(Debug, clap::Args)]
        pub(crate) struct $command {
            /// Broker address, as host:port; takes precedence over -c. With neither, runs on every node
            #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
            broker: Option<String>,
            /// Cluster name
            #[arg(short = 'c', long = "cluster", value_name = "CLUSTER")]
            cluster: Option<String>,
        }

        impl AdminCommand for $command {
            const NAME: &'static str = $name;
            const ABOUT: &'static str = $about;
            const EXAMPLES: &'static [&'static str] = &["", "-b 127.0.0.1:30911", "-c RaftCluster"];

            async fn run(self, context: &Context) -> anyhow::Result<Report> {
                let admin = context.admin().await?;
                let nodes = all_nodes(context, self.broker, self.cluster).await?;
                context.for_each_node(&nodes, async |addr: &str| Ok(admin.$call(addr).await?)).await?;
                Ok(Report::Done(format!("done on {}", nodes.join(", "))))
            }
        }
    )+};
}

cleanup_commands! {
    #[doc = "Options of `cleanExpiredCQ`."]
    CleanExpiredCq = "cleanExpiredCQ", "Delete expired consume queue files", clean_expired_queues_at;
    #[doc = "Options of `cleanUnusedTopic`."]
    CleanUnusedTopic = "cleanUnusedTopic", "Delete the leftover files of deleted topics", clean_unused_topics_at;
    #[doc = "Options of `deleteExpiredCommitLog`."]
    DeleteExpiredCommitLog = "deleteExpiredCommitLog", "Delete expired commitlog segments", delete_expired_commitlog_at;
}

async fn all_nodes(
    context: &Context,
    broker: Option<String>,
    cluster: Option<String>,
) -> anyhow::Result<Vec<String>> {
    if broker.is_some() || cluster.is_some() {
        let cluster = cluster.filter(|_| broker.is_none());
        return context.nodes(&Target { broker, cluster }).await;
    }
    let info = context.admin().await?.cluster_info().await?;
    Ok(info.broker_addr_table.into_values().flat_map(|group| group.broker_addrs.into_values()).collect())
}

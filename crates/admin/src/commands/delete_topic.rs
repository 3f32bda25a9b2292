//! `deleteTopic`: deletes a topic and its messages from a cluster.

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// Options of `deleteTopic`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteTopic {
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Cluster name
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    cluster: String,
}

impl AdminCommand for DeleteTopic {
    const NAME: &'static str = "deleteTopic";
    const ABOUT: &'static str = "Delete a topic and its messages";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster -t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        context.admin().await?.delete_topic(&self.cluster, &self.topic).await?;
        let Self { topic, cluster } = self;
        let classic = format!(
            "delete topic [{topic}] from cluster [{cluster}] success.\ndelete topic [{topic}] from NameServer success."
        );
        Ok(Report::done(format!("deleted topic {topic} from cluster {cluster}"), classic))
    }
}

//! `allocateMQ`: previews the assignment of a topic's queues to consumers.

use client::{MessageQueue, Strategy};
use serde_json::{Map, Value, json};

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};

/// Options of `allocateMQ`.
#[derive(Debug, clap::Args)]
pub(crate) struct AllocateMq {
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Client ids, separated by commas
    #[arg(short = 'i', long = "ipList", value_name = "IDS", value_delimiter = ',', required = true)]
    clients: Vec<String>,
}

impl AdminCommand for AllocateMq {
    const NAME: &'static str = "allocateMQ";
    const ABOUT: &'static str = "Preview how queues would be assigned to consumers";
    const EXAMPLES: &'static [&'static str] = &["-t TopicTest -i 10.0.0.1,10.0.0.2"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let route = client::TopicRoute::new(&context.admin().await?.topic_route(&self.topic).await?);
        let queues = route.read_queues(&self.topic);
        let mut clients = self.clients;
        clients.sort();
        clients.dedup();
        let mut table = Table::new(&[("clientId", "Client"), ("brokerName", "Broker"), ("queueId", "Queue")]);
        for client in &clients {
            for queue in Strategy::Average.allocate(client, &queues, &clients) {
                table.push(vec![json!(client), json!(queue.broker_name), json!(queue.queue_id)]);
            }
        }
        let allocated = |client: &String| {
            let queues = Strategy::Average.allocate(client, &queues, &clients);
            let queue = |queue: &MessageQueue| json!({"brokerName": queue.broker_name, "queueId": queue.queue_id, "topic": self.topic});
            (client.clone(), Value::from(queues.iter().map(queue).collect::<Vec<_>>()))
        };
        let classic = json!({"result": clients.iter().map(allocated).collect::<Map<_, _>>()});
        Ok(Report::Classic(Box::new(Report::Table(table)), classic.to_string()))
    }
}

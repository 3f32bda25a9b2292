//! `wipeWritePerm` and `addWritePerm`: remove a broker group from producers' routes, and add it back.

use anyhow::ensure;
use serde_json::json;

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};

/// Options of `wipeWritePerm`.
#[derive(Debug, clap::Args)]
pub(crate) struct WipeWritePerm {
    /// Broker group name
    #[arg(short = 'b', long = "brokerName", value_name = "NAME")]
    broker: String,
    /// Print what would happen, and change nothing
    #[arg(long)]
    plan: bool,
}

impl AdminCommand for WipeWritePerm {
    const NAME: &'static str = "wipeWritePerm";
    const ABOUT: &'static str = "Stop routing producers to a broker group";
    const EXAMPLES: &'static [&'static str] = &["-b RaftNode00"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        if self.plan {
            let groups = context.admin().await?.cluster_info().await?.broker_addr_table;
            ensure!(groups.contains_key(&self.broker), "broker group {} is not registered", self.broker);
            let action =
                format!("stop routing producers to {}, one of {} broker groups", self.broker, groups.len());
            return Ok(Report::planned(&action));
        }
        Ok(table(&self.broker, context.admin().await?.wipe_write_perm(&self.broker).await?))
    }
}

/// Options of `addWritePerm`.
#[derive(Debug, clap::Args)]
pub(crate) struct AddWritePerm {
    /// Broker group name
    #[arg(short = 'b', long = "brokerName", value_name = "NAME")]
    broker: String,
}

impl AdminCommand for AddWritePerm {
    const NAME: &'static str = "addWritePerm";
    const ABOUT: &'static str = "Resume routing producers to a broker group";
    const EXAMPLES: &'static [&'static str] = &["-b RaftNode00"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        Ok(table(&self.broker, context.admin().await?.add_write_perm(&self.broker).await?))
    }
}

fn table(broker: &str, counts: Vec<(String, i32)>) -> Report {
    let mut table =
        Table::new(&[("namesrv", "Name server"), ("topics", "Topics concerned"), ("brokerName", "Broker")]);
    for (addr, count) in counts {
        table.push(vec![json!(addr), json!(count), json!(broker)]);
    }
    Report::Table(table)
}

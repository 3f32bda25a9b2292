//! `wipeWritePerm` and `addWritePerm`: remove a broker group from producers' routes, and add it back.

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
}

impl AdminCommand for WipeWritePerm {
    const NAME: &'static str = "wipeWritePerm";
    const ABOUT: &'static str = "Stop routing producers to a broker group";
    const EXAMPLES: &'static [&'static str] = &["-b RaftNode00"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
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

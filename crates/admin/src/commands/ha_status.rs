//! `haStatus`: the replication progress of a leader's followers.

use serde_json::json;

use crate::command::AdminCommand;
use crate::context::{Context, EitherTarget, Target};
use crate::report::{Report, Table};

/// Options of `haStatus`.
#[derive(Debug, clap::Args)]
pub(crate) struct HaStatus {
    #[command(flatten)]
    target: EitherTarget,
    /// Repeat every SECONDS until interrupted
    #[arg(short = 'i', long = "interval", value_name = "SECONDS", num_args = 0..=1, default_missing_value = "3")]
    interval: Option<u64>,
}

impl AdminCommand for HaStatus {
    const NAME: &'static str = "haStatus";
    const ABOUT: &'static str = "Show the replication lag of each follower";
    const EXAMPLES: &'static [&'static str] = &["-b 127.0.0.1:30911", "-c RaftCluster -i 3"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let target = Target::from(self.target);
        context.repeat(self.interval, async || followers(context, &target).await).await
    }
}

async fn followers(context: &Context, target: &Target) -> anyhow::Result<Report> {
    let admin = context.admin().await?;
    for addr in context.leaders(target).await? {
        let status = admin.ha_status_at(&addr).await?;
        let mut table = Table::new(&[
            ("addr", "Follower"),
            ("slaveAckOffset", "Has up to"),
            ("diff", "Behind, bytes"),
            ("inSync", "In sync"),
            ("transferredByteInSecond", "Bytes/s"),
        ]);
        for follower in &status.ha_connection_info {
            table.push(vec![
                json!(follower.addr),
                json!(follower.slave_ack_offset),
                json!(follower.diff),
                json!(follower.in_sync),
                json!(follower.transferred_byte_in_second),
            ]);
        }
        if !status.master {
            let fields = json!({
                "addr": addr,
                "master": false,
                "commitLogMaxOffset": status.master_commit_log_max_offset,
                "note": "this node is a follower; query the leader for replication status",
            });
            context.print_item(&Report::fields(fields))?;
            continue;
        }
        let fields = json!({
            "addr": addr,
            "master": status.master,
            "masterCommitLogMaxOffset": status.master_commit_log_max_offset,
            "inSyncSlaveNums": status.in_sync_slave_nums,
        });
        context.print_item(&Report::Sections(vec![
            ("broker", Report::fields(fields)),
            ("followers", Report::Table(table)),
        ]))?;
    }
    Ok(Report::Empty)
}

//! `retireGroup`: makes the name servers forget a broker group that is gone for good.

use anyhow::ensure;
use client::Admin;
use client::protocol::ResponseCode;

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// What RocketMQ's name server and ours respond for a running group that has replaced none.
const NO_PREDECESSOR: [i32; 2] = [ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ResponseCode::INVALID_PARAMETER];

/// Options of `retireGroup`.
#[derive(Debug, clap::Args)]
pub(crate) struct RetireGroup {
    /// Broker group name
    #[arg(short = 'b', long = "brokerName", value_name = "NAME")]
    broker: String,
}

impl AdminCommand for RetireGroup {
    const NAME: &'static str = "retireGroup";
    const ABOUT: &'static str = "Forget a broker group that is gone for good";
    const EXAMPLES: &'static [&'static str] = &["-b broker-b"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let (admin, group) = (context.admin().await?, &self.broker);
        let all = admin.known_groups(None).await;
        let is_registered: Vec<_> =
            all.iter().map(|known| Some(known.as_ref()?.registered.contains_key(group))).collect();
        if is_registered.contains(&Some(true)) {
            return retire_predecessor(admin, group, is_registered).await;
        }
        let was_missing = all.iter().flatten().any(|known| known.missing.contains_key(group));
        // RocketMQ's name server has nothing to forget.
        let retire = async |addr: &str| match admin.retire_group_at(addr, group).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(()),
            result => Ok(result?),
        };
        context.for_each_node(admin.namesrv_addrs(), retire).await?;
        ensure!(was_missing, "no name server reports a missing broker group named {group}");
        Ok(Report::Done(format!(
            "retired {group}; its stores are untouched, and it returns if a node is started"
        )))
    }
}

/// A name server at which `group` is registered refuses, unless it remembers an earlier group of that name.
async fn retire_predecessor(
    admin: &Admin,
    group: &str,
    is_registered: Vec<Option<bool>>,
) -> anyhow::Result<Report> {
    let (mut is_retired, mut failures) = (false, Vec::new());
    for (addr, is_registered) in admin.namesrv_addrs().iter().zip(is_registered) {
        match is_registered {
            None => failures.push(format!("name server {addr} does not respond")),
            Some(false) => {}
            Some(true) => match admin.retire_group_at(addr, group).await {
                Ok(()) => is_retired = true,
                Err(error) if error.code().is_some_and(|code| NO_PREDECESSOR.contains(&code)) => {}
                Err(error) => failures.push(error.to_string()),
            },
        }
    }
    let done = if is_retired { "; the other name servers have retired the earlier group" } else { "" };
    ensure!(failures.is_empty(), "{}{done}", failures.join("; "));
    ensure!(is_retired, "broker group {group} is still registered; stop its nodes first");
    Ok(Report::Done(format!("retired the earlier group named {group}; the running one now owns the name")))
}

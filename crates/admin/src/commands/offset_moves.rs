//! The old and new offsets that the commands in `reset_offset.rs` report.

use std::collections::BTreeMap;

use anyhow::ensure;
use client::{Admin, MessageQueue};
use serde_json::json;

use crate::report::{Report, Table};

/// A consumer offset for each queue.
pub(super) type Offsets = BTreeMap<MessageQueue, i64>;

/// A group's offsets before a command moves them.
pub(super) struct OffsetMoves {
    old: Offsets,
    is_plan: bool,
}

impl OffsetMoves {
    /// Reads the offsets from the brokers at `addrs`.
    ///
    /// # Errors
    /// Only a plan fails. A user may be allowed to move offsets but not to read them, which leaves them unknown.
    pub(super) async fn read(
        admin: &Admin,
        addrs: &[String],
        group: &str,
        topic: &str,
        is_plan: bool,
    ) -> anyhow::Result<Self> {
        let mut old = Offsets::new();
        for addr in addrs {
            // Asking for the one group would create it.
            if is_plan && let Ok(groups) = admin.group_configs_at(addr).await {
                let exists = groups.subscription_group_table.contains_key(group);
                ensure!(exists, "consumer group {group} does not exist on {addr}");
            }
            match admin.consume_stats_at(addr, group, Some(topic)).await {
                Ok(stats) => old.extend(
                    stats
                        .offset_table
                        .into_iter()
                        .map(|(queue, progress)| (queue.into(), progress.consumer_offset)),
                ),
                Err(error) if is_plan => return Err(error.into()),
                Err(_) => {}
            }
        }
        Ok(Self { old, is_plan })
    }

    /// Whether any offset would move forward. An unknown one counts as 0.
    pub(super) fn skips_any(&self, new: &Offsets) -> bool {
        new.iter().any(|(queue, offset)| offset > self.old.get(queue).unwrap_or(&0))
    }

    /// Reports the moves to `new`. `action` says what the command understood, and starts with a verb whose past tense
    /// is the same. `classic` renders the output of `mqadmin` from the table.
    pub(super) fn report(
        &self,
        action: &str,
        new: &Offsets,
        classic: impl FnOnce(&Report) -> String,
    ) -> Report {
        let mut table = Table::new(&[
            ("brokerName", "Broker"),
            ("queueId", "Queue"),
            ("offset", "Offset"),
            ("oldOffset", "Old offset"),
            ("skipped", "Skipped"),
            ("redelivered", "Redelivered"),
        ]);
        for (queue, offset) in new {
            let old = self.old.get(queue);
            table.push(vec![
                json!(queue.broker_name),
                json!(queue.queue_id),
                json!(offset),
                json!(old),
                json!(old.map(|old| offset.saturating_sub(*old).max(0))),
                json!(old.map(|old| old.saturating_sub(*offset).max(0))),
            ]);
        }
        let (rows, table) = (table.to_value(), Report::Table(table));
        let classic = (!self.is_plan).then(|| classic(&table));
        let summary = if self.is_plan { Report::planned(action) } else { Report::Done(action.to_owned()) };
        let report = Report::WithJson(Box::new(Report::Sections(vec![("", table), ("", summary)])), rows);
        let classic = classic.unwrap_or_else(|| report.to_text());
        Report::Classic(Box::new(report), classic)
    }
}

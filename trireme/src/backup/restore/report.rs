//! The report of a restore: the cut, the entries after it, and the next steps.

use std::cmp::Reverse;
use std::path::Path;

use admin::progress::bytes;
use broker::restore::{Outcome, Plan, QueueEnd, Target};
use serde_json::{Value, json};
use store::backup::GroupInfo;

use crate::backup::{changes, text};
use crate::new_store::FORCED_DELETION_PERCENT;

/// The text shows this many topics, and this many queues of each.
const TOPICS_MAX: usize = 10;
const QUEUES_MAX: usize = 8;

/// How far the command went.
#[derive(Clone, Copy, Debug)]
pub(super) enum Status {
    Planned,
    Restored(Outcome),
    AlreadyRestored,
}

/// The result of one command.
pub(super) struct Report<'a> {
    pub(super) group: &'a GroupInfo,
    pub(super) store: &'a Path,
    pub(super) target: Target,
    pub(super) plan: &'a Plan,
    pub(super) status: Status,
    /// How full the store's disk is with the restored files, if that is known.
    pub(super) used_percent: Option<u64>,
    /// A store time that shows that a leader's clock was ahead.
    pub(super) future_ms: Option<u64>,
}

impl Report<'_> {
    pub(super) fn json(&self) -> Value {
        let plan = self.plan;
        let (status, outcome) = match self.status {
            Status::Planned => ("planned", None),
            Status::Restored(outcome) => ("restored", Some(outcome)),
            Status::AlreadyRestored => ("alreadyRestored", None),
        };
        json!({
            "status": status,
            "group": self.group.broker_name,
            "groupId": format!("{:032x}", self.group.id),
            "store": self.store.display().to_string(),
            "atMs": if let Target::Time(at_ms) = self.target { Some(at_ms) } else { None },
            "lastIndex": plan.last.log_index,
            "lastTimeMs": plan.time_ms,
            "lastIndexInBackup": plan.last_in_backup.log_index,
            "logBytes": plan.log_bytes,
            "archiveBytes": plan.archive.bytes(),
            "spaceBytes": plan.space().bytes(),
            "segmentBytes": self.group.segment_bytes,
            "messagesBehindCut": plan.messages_behind_cut,
            "pendingBehindCut": plan.pending_behind_cut,
            "overdueMessages": outcome.map(|outcome| outcome.overdue_messages),
            "openTransactions": outcome.map(|outcome| outcome.open_transactions),
            "lostTransactions": outcome.map(|outcome| outcome.lost_transactions),
            "changesBefore": plan.changes_before,
            "changesAfter": plan.changes_after,
            "properties": plan.properties,
            "delayLevels": plan.delay_levels,
            "warnings": self.warnings(),
            "queues": plan.queues,
        })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let warnings = self.warnings().into_iter().map(|warning| format!("Warning: {warning}.")).collect();
        let sections =
            [self.summary(), self.changes(), self.queues(), self.properties(), warnings, self.steps()];
        let sections: Vec<_> = sections.into_iter().filter(|section| !section.is_empty()).collect();
        sections.join(&String::new())
    }

    fn summary(&self) -> Vec<String> {
        let (plan, name, store) = (self.plan, &self.group.broker_name, self.store.display());
        let mut lines = vec![match self.status {
            Status::Planned => format!("Would restore {name} into {store}."),
            Status::Restored(_) => format!("Restored {name} into {store}."),
            Status::AlreadyRestored => format!("{name} is already restored in {store}."),
        }];
        let mut row = |label: &str, value: String| lines.push(format!("  {label:<15} {value}"));
        if let Target::Time(at_ms) = self.target {
            row("state at", text::exact_time(at_ms));
        }
        let time = plan.time_ms.map(|ms| format!("; the last time in the log is {}", text::exact_time(ms)));
        let (last, end) = (plan.last.log_index, plan.last_in_backup.log_index);
        row("cut", format!("after entry {last} of {end}{}", time.unwrap_or_default()));
        row(
            "size",
            format!("{} of log, about {} on disk", bytes(plan.log_bytes), bytes(plan.space().bytes())),
        );
        row(
            "behind the cut",
            match plan.messages_behind_cut.zip(plan.pending_behind_cut) {
                Some((messages, 0)) => format!("{messages} messages in the backup"),
                Some((messages, pending)) => {
                    format!(
                        "{messages} messages in the backup, and {pending} delayed, timer or half messages"
                    )
                }
                None => "unknown, because the end of the backup is damaged".to_owned(),
            },
        );
        if let Status::Restored(Outcome { overdue_messages, open_transactions, .. }) = self.status {
            row(
                "overdue",
                format!("{overdue_messages} delayed messages, which are delivered once the group starts"),
            );
            row(
                "open",
                format!("{open_transactions} transactions, which are checked back with their producers"),
            );
        }
        lines
    }

    fn changes(&self) -> Vec<String> {
        let Plan { changes_before, changes_after, .. } = self.plan;
        if self.target == Target::End || (changes_before.is_empty() && changes_after.is_empty()) {
            return Vec::new();
        }
        let row = |change| format!("  {}", changes::line(change));
        let mut lines = vec![
            "Changes near the cut (--before-entry INDEX leaves one out, with all later entries):".into(),
        ];
        lines.extend(changes_before.iter().map(row));
        lines.push("  ---- the cut ----".into());
        lines.extend(changes_after.iter().map(row));
        lines
    }

    /// The topics that lose the most messages come first.
    fn queues(&self) -> Vec<String> {
        let mut topics: Vec<_> = self.plan.queues.chunk_by(|one, next| one.topic == next.topic).collect();
        if topics.is_empty() {
            return Vec::new();
        }
        let behind_cut =
            |queues: &[QueueEnd]| queues.iter().map(QueueEnd::behind_cut).fold(0, u64::saturating_add);
        topics.sort_by_cached_key(|queues| Reverse(behind_cut(queues)));
        let mut lines = vec!["Where the queues end, as queue id: next offset (--json lists all):".to_owned()];
        for queues in topics.iter().take(TOPICS_MAX) {
            let ends =
                queues.iter().take(QUEUES_MAX).map(|queue| format!("{}: {}", queue.queue_id, queue.end));
            let more = (queues.len() > QUEUES_MAX).then(|| format!("and {} more", queues.len() - QUEUES_MAX));
            let ends = ends.chain(more).collect::<Vec<_>>().join(", ");
            let lost = Some(behind_cut(queues))
                .filter(|lost| *lost > 0)
                .map(|lost| format!("  ({lost} behind the cut)"));
            lines.push(format!("  {}  {ends}{}", queues[0].topic.escape_debug(), lost.unwrap_or_default()));
        }
        if topics.len() > TOPICS_MAX {
            lines.push(format!("  and {} more topics", topics.len() - TOPICS_MAX));
        }
        lines.push(
            "New messages reuse the offsets from there on, so a consumer that keeps its own offsets, such as"
                .into(),
        );
        lines.push(
            "Flink or a broadcasting one, would skip them. Reset it, or give the group a new brokerName."
                .into(),
        );
        lines
    }

    fn properties(&self) -> Vec<String> {
        let properties = &self.plan.properties;
        let title = "These properties override the new nodes' files, until updateBrokerConfig changes them:";
        let rows = properties.iter().map(|(name, value)| format!("  {name}={}", value.escape_debug()));
        (!properties.is_empty()).then(|| title.to_owned()).into_iter().chain(rows).collect()
    }

    fn warnings(&self) -> Vec<String> {
        let plan = self.plan;
        let mut warnings: Vec<_> =
            plan.skipped.iter().map(|fault| format!("{fault}; this restore does not need it")).collect();
        let undated = plan
            .changes_before
            .iter()
            .rev()
            .take_while(|change| change.time_ms.is_none() && change.entry > plan.last_message_entry);
        if let (Target::Time(_), Some(first)) = (self.target, undated.last()) {
            warnings.push(format!(
                "entry {0} has no time, and may be later than --at; --before-entry {0} leaves it out",
                first.entry
            ));
        }
        if plan.archive.missing_bytes() > 0 {
            let missing = bytes(plan.archive.missing_bytes());
            warnings
                .push(format!("{missing} of the archive is damaged or missing; consumers will skip the messages that cannot be read"));
        }
        if let Some(dir) = plan.archive.url().as_deref().and_then(|url| url.strip_prefix("file://")) {
            warnings.push(format!(
                "if the nodes run as another user, give them {dir} with `chown -R`, like the store"
            ));
        }
        if plan.archive.uses_successors() {
            warnings.push(
                "some of the archive comes from a later backup run, without what had expired by then"
                    .to_owned(),
            );
        }
        if plan.missing_log_bytes > 0 {
            warnings.push(format!(
                "the group still had {} of log that the backup lacks; the \
                 messages in it are missing, including any delayed, timer and half messages that were pending",
                bytes(plan.missing_log_bytes)
            ));
        }
        if !plan.before_gap.is_empty() {
            warnings.push(
                "the messages before the gap are restored, but their queue offsets move up to close it, so consumers \
                 that were still there get some messages again"
                    .to_owned(),
            );
        }
        if let Some(first) = plan.after_gap.first() {
            warnings.push(format!(
                "the entries from {} on are restored too, and extend the queues beyond the ends above. Their queue \
                 offsets move down to close the gap, and any change in it is lost: check the topics, users and properties",
                first.first.log_index
            ));
        }
        if let Status::Restored(Outcome { lost_transactions: lost @ 1.., .. }) = self.status {
            warnings.push(format!(
                "{lost} open transactions are lost, because the backup lacks their half messages"
            ));
        }
        if let Some(future_ms) =
            self.future_ms.filter(|ms| matches!(self.target, Target::Time(at_ms) if at_ms < *ms))
        {
            warnings.push(format!(
                "a leader's clock seems to have stamped messages with times in the future, up to {}; the cut may leave \
                 out messages that were sent before --at, so use --before-entry",
                text::exact_time(future_ms)
            ));
        }
        warnings.extend(self.settings_warnings());
        if let Some(percent) = self.used_percent.filter(|percent| *percent > FORCED_DELETION_PERCENT) {
            warnings.push(format!(
                "the disk will be about {percent} % full, and above {FORCED_DELETION_PERCENT} % the group may delete \
                 consumed messages early; add space, or set cleanFileForciblyEnable=false before you start it"
            ));
        }
        warnings
    }

    fn settings_warnings(&self) -> impl Iterator<Item = String> {
        let plan = self.plan;
        let address = plan.cleared_address.as_ref().map(|address| {
            format!(
                "the old group's groupAddress, {}, is cleared; --keep-group-address keeps it",
                address.escape_debug()
            )
        });
        let replaced = plan.replaced_access_mode.as_ref().map(|mode| {
            format!(
                "the old group had accessMode={} at the cut, but the new one enforces access control as its file says; \
                 its users and rules may be incomplete",
                mode.escape_debug()
            )
        });
        let open = plan.open_access_mode().map(|mode| {
            format!(
                "with accessMode={}, the new group admits anyone whatever its files say; to prevent that, restore with \
                 -c and a file that enforces access control",
                mode.escape_debug()
            )
        });
        [address, replaced, open].into_iter().flatten()
    }

    fn steps(&self) -> Vec<String> {
        if matches!(self.status, Status::Planned) {
            return vec!["Nothing was written. Run the command without --plan to restore.".to_owned()];
        }
        let levels = self.plan.delay_levels.as_ref();
        let levels = levels.map(|levels| format!(" and messageDelayLevel={}", levels.escape_debug()));
        vec![
            "Next steps:".to_owned(),
            format!(
                "  1. Set mappedFileSizeCommitLog={}{} on every node of the new group.",
                self.group.segment_bytes,
                levels.unwrap_or_default()
            ),
            format!(
                "  2. If the old {} is still running, give this one name servers of its own.",
                self.group.broker_name
            ),
            "  3. Start one node on this store. Its first start fixes the members, so check dLegerPeers."
                .to_owned(),
            "  4. Start the other nodes on empty stores. Do not restore there as well.".to_owned(),
            "  5. Wait for `trireme admin health --wait 600`, and then restart the proxies and the clients."
                .to_owned(),
        ]
    }
}

//! `deadLetters`: lists, exports and resends the messages that consumer groups have given up on.

mod select;

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use client::protocol::command::dead_letter::{LetterResult, LetterStatus};
use client::protocol::names;
use client::{Admin, ClientError, ResendOptions, Resent, StoredMessage};
use serde_json::{Value, json};

use self::select::{Letters, Selection};
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};
use crate::{terminal, time};

/// Options of `deadLetters`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeadLetters {
    #[arg(value_name = "ACTION")]
    action: Action,
    /// Consumer group; without it, list shows the groups that have dead letters
    #[arg(short = 'g', long = "group", value_name = "GROUP", required_if_eq_any = [("action", "export"), ("action", "resend")])]
    group: Option<String>,
    #[command(flatten)]
    selection: Selection,
    /// Resend to the original topic, so that every group gets the messages again
    #[arg(long)]
    to_topic: bool,
    /// Also resend letters that were resent before
    #[arg(long)]
    again: bool,
    /// Print what resend would do, and change nothing
    #[arg(long)]
    plan: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Action {
    /// Show the groups that have dead letters, or the letters of one group
    List,
    /// Print a group's letters as JSON lines, with their bodies
    Export,
    /// Deliver letters again to the group that failed them, skipping those that were resent before
    Resend,
}

impl AdminCommand for DeadLetters {
    const NAME: &'static str = "deadLetters";
    const ABOUT: &'static str = "List, export or resend dead letters";
    const EXAMPLES: &'static [&'static str] = &[
        "list",
        "list -g my_consumers --since 2h",
        "export -g my_consumers",
        "resend -g my_consumers --all --plan",
        "resend -g my_consumers --id 7F00000100002A9F18B4AAC2049C0000",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let has_resend_options = self.to_topic || self.again || self.plan;
        ensure!(
            self.action == Action::Resend || !has_resend_options,
            "--to-topic, --again and --plan are for resend"
        );
        let Some(group) = &self.group else {
            ensure!(!self.selection.is_explicit(), "selecting letters requires -g");
            return list_groups(context.admin().await?).await;
        };
        let group = names::group_of_dlq_topic(group).unwrap_or(group);
        let problems = match self.action {
            Action::List => self.list(context, group).await?,
            Action::Export => {
                self.selection.for_each(context, group, async |letters| export(&letters)).await?
            }
            Action::Resend => return self.resend(context, group).await,
        };
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(Report::Empty)
    }
}

async fn list_groups(admin: &Admin) -> anyhow::Result<Report> {
    let mut topics = admin.topics().await?;
    topics.sort();
    let mut table = Table::new(&[("group", "Group"), ("letters", "Letters"), ("newest", "Newest")]);
    for topic in &topics {
        let Some(group) = names::group_of_dlq_topic(topic) else { continue };
        let stats = admin
            .topic_stats(topic)
            .await
            .with_context(|| format!("failed to count the letters of {group}"))?;
        let queues = || stats.offset_table.values();
        let count: i64 = queues().map(|queue| queue.max_offset - queue.min_offset).sum();
        let newest_ms = queues().map(|queue| queue.last_update_timestamp).max().unwrap_or(0);
        if count > 0 {
            table.push(vec![json!(group), json!(count), json!(time::format_or_empty(newest_ms))]);
        }
    }
    let value = table.to_value();
    Ok(if value == json!([]) {
        Report::WithJson(Box::new(Report::Done("no group has dead letters".to_owned())), value)
    } else {
        Report::Table(table)
    })
}

fn export(letters: &Letters<'_>) -> anyhow::Result<()> {
    letters.messages.iter().try_for_each(|letter| Context::print_line(&letter.to_received().to_json_line()))
}

impl DeadLetters {
    /// Prints the letters as they are read, because there may be millions.
    async fn list(&self, context: &Context, group: &str) -> anyhow::Result<Vec<String>> {
        let row = |[id, died, attempts, resent, topic]: [&str; 5]| {
            terminal::one_line(&format!("{id:32}  {died:23}  {attempts:>8}  {resent:23}  {topic}"))
        };
        let mut heading = Some(row(["Message id", "Died", "Attempts", "Resent", "Original topic"]));
        let print = async |letters: Letters<'_>| {
            let options = ResendOptions { plan: true, ..ResendOptions::default() };
            let planned = request(context.admin().await?, group, &letters, options).await;
            for (letter, result) in letters.messages.iter().zip(&planned.results) {
                let (head, resent_ms) = (&letter.head, result.resent_ms);
                // A broker that cannot say is not a "no".
                let is_resent =
                    (planned.error.is_none() || resent_ms.is_some()).then_some(resent_ms.is_some());
                if context.is_json() {
                    let mut value = identity(letter);
                    value["attempts"] = head.reconsume_times.into();
                    value["bornTimestampMs"] = head.born_timestamp_ms.into();
                    value["storeTimestampMs"] = head.store_timestamp_ms.into();
                    (value["resent"], value["resentTimestampMs"]) = (is_resent.into(), resent_ms.into());
                    Context::print_line(&value.to_string())?;
                    continue;
                }
                let resent =
                    resent_ms.map_or_else(|| is_resent.map_or("unknown", |_| "no").to_owned(), time::format);
                let (died, attempts) =
                    (time::format(head.store_timestamp_ms), head.reconsume_times.to_string());
                heading.take().map_or(Ok(()), |heading| Context::print_line(&heading))?;
                let topic = letter.original_topic().unwrap_or("unknown");
                Context::print_line(&row([&head.msg_id(), &died, &attempts, &resent, topic]))?;
            }
            Ok(())
        };
        let problems = self.selection.for_each(context, group, print).await?;
        if heading.is_some() && problems.is_empty() && !context.is_json() {
            Context::print_line("no dead letters")?;
        }
        Ok(problems)
    }

    async fn resend(&self, context: &Context, group: &str) -> anyhow::Result<Report> {
        ensure!(
            self.selection.is_explicit(),
            "select the letters to resend with --all, --id, --since or --until"
        );
        let options = ResendOptions { to_topic: self.to_topic, again: self.again, plan: self.plan };
        let (admin, mut counts) = (context.admin().await?, BTreeMap::<&str, usize>::new());
        let resend = async |letters: Letters<'_>| {
            let Resent { results, error } = request(admin, group, &letters, options).await;
            for result in &results {
                *counts.entry(result.status.name()).or_default() += 1;
            }
            for (letter, result) in letters.messages.iter().zip(&results) {
                Context::print_line(&describe(context, letter, result))?;
            }
            error.map_or(Ok(()), |error| Err(error.into()))
        };
        let problems = self.selection.for_each(context, group, resend).await;
        let count = |status: LetterStatus| counts.get(status.name()).copied().unwrap_or(0);
        let failed = count(LetterStatus::Failed) + problems.as_ref().map_or(0, Vec::len);
        let (done, unknown) =
            (count(LetterStatus::Resent) + count(LetterStatus::Planned), count(LetterStatus::Unknown));
        let verb = if self.plan { "would be resent" } else { "resent" };
        let skipped = count(LetterStatus::AlreadyResent);
        let summary = format!("{done} {verb}, {skipped} already resent, {failed} failed, {unknown} unknown");
        // Unlike in other commands, a closed output is a failure, because work remains.
        let problems = problems.map_err(|error| match error.downcast_ref::<ClientError>() {
            _ if counts.is_empty() => error,
            Some(_) if !self.again => {
                anyhow!("{summary}; stopped early, and can safely be run again: {error}")
            }
            _ => anyhow!("{summary}; stopped early: {error}"),
        })?;
        for problem in &problems {
            terminal::print_error(problem);
        }
        ensure!(failed + unknown == 0, "{summary}");
        terminal::print_error(&summary);
        Ok(Report::Empty)
    }
}

async fn request(admin: &Admin, group: &str, letters: &Letters<'_>, options: ResendOptions) -> Resent {
    let offsets: Vec<_> = letters.messages.iter().map(|letter| letter.head.commitlog_offset).collect();
    admin.resend_dead_letters_at(letters.addr, group, &offsets, options).await
}

/// The JSON members that identify a letter.
fn identity(letter: &StoredMessage) -> Value {
    json!({
        "msgId": letter.head.msg_id(),
        "offsetMsgId": letter.head.offset_msg_id(),
        "brokerName": letter.head.queue.broker_name,
        "queueOffset": letter.head.queue_offset,
        "originalTopic": letter.original_topic(),
    })
}

/// The result of resending one letter, as a line of text or JSON.
fn describe(context: &Context, letter: &StoredMessage, result: &LetterResult) -> String {
    let (target, error) = (result.target.as_deref(), result.error.as_deref());
    if context.is_json() {
        let mut value = identity(letter);
        (value["status"], value["target"], value["error"]) =
            (result.status.name().into(), target.into(), error.into());
        return value.to_string();
    }
    let (target, error) = (target.unwrap_or_default(), error.unwrap_or_default());
    let outcome = match result.status {
        LetterStatus::Planned => format!("would be resent to {target}"),
        LetterStatus::Resent => format!("resent to {target}"),
        LetterStatus::AlreadyResent => {
            format!("already resent to {target} at {}", time::format_or_empty(result.resent_ms.unwrap_or(0)))
        }
        LetterStatus::Failed | LetterStatus::Unknown => format!("{}: {error}", result.status.name()),
    };
    terminal::one_line(&format!("{}  {outcome}", letter.head.msg_id()))
}

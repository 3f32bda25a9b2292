//! Selects the dead letters of a consumer group, in all broker groups.

use std::collections::BTreeSet;

use anyhow::bail;
use client::protocol::message::properties;
use client::protocol::names;
use client::{Admin, BrowseOrder, ClientError, StoredMessage, TimeRange};

use crate::context::Context;
use crate::time;
use crate::usage::UsageError;

/// The number of letters in one batch, unless they are large.
const BATCH_LETTERS: usize = 128;
const BATCH_BYTES: usize = 4 << 20;

/// The options that select letters.
#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Only the letters with these message ids or offset message ids, separated by commas
    #[arg(short = 'i', long = "id", value_name = "IDS", value_delimiter = ',', conflicts_with_all = ["since", "until"])]
    ids: Vec<String>,
    /// Only letters that died at or after this time, such as 2026-11-21#08:00, or this long ago, such as 2h
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only letters that died at or before this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// All letters; resend requires this or another selection
    #[arg(long, conflicts_with_all = ["ids", "since", "until"])]
    all: bool,
}

/// Consecutive letters of one broker group, oldest first.
pub(super) struct Letters<'a> {
    /// The leader when the command began.
    pub(super) addr: &'a str,
    pub(super) messages: Vec<StoredMessage>,
}

impl Selection {
    /// Whether any option was given.
    pub(super) fn is_explicit(&self) -> bool {
        self.all || !self.ids.is_empty() || self.since.is_some() || self.until.is_some()
    }

    /// Calls `visit` with the selected letters that exist now; letters that die later are left out. Returns a
    /// sentence for each letter that was not found or could not be read.
    pub(super) async fn for_each(
        &self,
        context: &Context,
        group: &str,
        visit: impl AsyncFnMut(Letters<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        let (admin, topic, times) = (context.admin().await?, names::dlq_topic(group), self.times(context)?);
        let leaders = match admin.leaders_of_topic(&topic).await {
            Err(ClientError::NoRoute { .. }) => {
                bail!("no dead-letter topic for group {group}; run deadLetters list")
            }
            leaders => leaders?,
        };
        if !self.ids.is_empty() {
            return self.by_id(admin, &topic, &leaders, visit).await;
        }
        Self::by_time(admin, &topic, &leaders, times, visit).await
    }

    async fn by_time(
        admin: &Admin,
        topic: &str,
        leaders: &[(String, String)],
        times: TimeRange,
        mut visit: impl AsyncFnMut(Letters<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        let mut browsers = Vec::new();
        for (broker_name, addr) in leaders {
            let ranges = admin.queue_ranges_at(addr, topic, times).await?;
            browsers.push((broker_name, addr, admin.browse_at(addr, ranges, BrowseOrder::OldestFirst)));
        }
        let mut problems = Vec::new();
        for (broker_name, addr, mut browser) in browsers {
            let (mut messages, mut bytes) = (Vec::new(), 0);
            loop {
                let batch = browser.next_batch(BATCH_LETTERS - messages.len()).await?;
                let is_last = batch.is_empty();
                for browsed in batch {
                    bytes += browsed.place.stored_bytes;
                    let (queue, offset) = (browsed.place.queue, browsed.place.queue_offset);
                    match browsed.message {
                        Ok(message) => messages.push(message),
                        Err(error) => {
                            problems.push(format!("failed to read offset {offset} of {queue}: {error}"));
                        }
                    }
                }
                if is_last || messages.len() == BATCH_LETTERS || bytes >= BATCH_BYTES {
                    visit(Letters { addr, messages: std::mem::take(&mut messages) }).await?;
                    bytes = 0;
                }
                if is_last {
                    break;
                }
            }
            if browser.deleted() > 0 {
                problems.push(format!(
                    "retention deleted {} letters of {broker_name} meanwhile",
                    browser.deleted()
                ));
            }
        }
        Ok(problems)
    }

    async fn by_id(
        &self,
        admin: &Admin,
        topic: &str,
        leaders: &[(String, String)],
        mut visit: impl AsyncFnMut(Letters<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        // Find them all first, or a letter that dies again could be found under its second id.
        let (mut found, mut unindexed) = (BTreeSet::new(), Vec::new());
        for id in self.ids.iter().map(|id| id.trim()) {
            let mut is_found = false;
            for leader in leaders {
                for message in admin.stored_messages_by_id_at(&leader.1, Some(topic), id).await? {
                    found.insert((leader, message.head.commitlog_offset));
                    is_found = true;
                }
            }
            unindexed.extend((!is_found).then_some(id));
        }
        // The index has neither the offset id of a letter's original nor other spellings of an id.
        let (mut missing, mut problems) = (unindexed.clone(), Vec::new());
        if !unindexed.is_empty() {
            let search = async |letters: Letters<'_>| {
                let leader = leaders.iter().find(|(_, addr)| addr == letters.addr);
                for letter in letters.messages.iter().filter(|one| unindexed.iter().any(|id| has_id(one, id)))
                {
                    found.extend(leader.map(|leader| (leader, letter.head.commitlog_offset)));
                    missing.retain(|id| !has_id(letter, id));
                }
                Ok(())
            };
            problems = Self::by_time(admin, topic, leaders, TimeRange::ALL, search).await?;
        }
        problems.extend(missing.iter().map(|id| format!("no dead letter {id} in {topic}")));
        for ((broker_name, addr), offset) in found {
            let mut message = admin.stored_message_at(addr, Some(topic), offset).await?;
            message.head.queue.broker_name.clone_from(broker_name);
            visit(Letters { addr, messages: vec![message] }).await?;
        }
        Ok(problems)
    }

    fn times(&self, context: &Context) -> anyhow::Result<TimeRange> {
        let parse = |text: &Option<String>, default| {
            text.as_ref()
                .map_or(Ok(default), |text| time::parse(text, context.now_ms()).map_err(UsageError::from))
        };
        let times = TimeRange { from_ms: parse(&self.since, 0)?, to_ms: parse(&self.until, i64::MAX)? };
        UsageError::check(times.from_ms <= times.to_ms, "--until is before --since")?;
        Ok(times)
    }
}

fn has_id(letter: &StoredMessage, id: &str) -> bool {
    let ids = [properties::UNIQ_KEY, properties::ORIGIN_MESSAGE_ID].map(|name| letter.head.property(name));
    ids.into_iter().flatten().any(|own| own.eq_ignore_ascii_case(id))
}

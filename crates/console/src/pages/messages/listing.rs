//! One page of a topic's messages, read or searched within a budget. The URL holds the position in each queue.

use std::time::Duration;

use client::{BrowseOrder, Browsed, MessageQueue, QueueRange, StoredMessage, TimeRange};
use maud::{Markup, html};
use protocol::message::properties;
use tokio::time::Instant;

use super::content::{self, Preview, ReadAccess, clip};
use crate::context::{Context, NODE, PAGE_SIZE};
use crate::page::{PageError, describe};
use crate::ui::format;
use crate::ui::widgets::{Tone, notice, server_text, user_text};

/// The most queues that one list merges.
const QUEUES_MAX: i32 = 256;
/// A request stops reading after this long, or after this many messages.
const TIME_BUDGET: Duration = Duration::from_secs(2);
const MESSAGE_BUDGET: u64 = 20_000;

/// What a list shows of a message. It is small whatever the size of the message.
pub struct Row {
    pub queue_id: i32,
    pub queue_offset: i64,
    pub commitlog_offset: i64,
    pub msg_id: String,
    pub offset_msg_id: String,
    pub store_ms: i64,
    pub stored_bytes: usize,
    pub reconsume_times: i32,
    pub original_topic: Option<String>,
    /// `None` if the visitor may not see it.
    pub content: Option<RowContent>,
}

pub struct RowContent {
    pub tag: String,
    pub keys: String,
    pub body: Preview,
}

impl Row {
    pub fn new(message: &StoredMessage, access: &mut ReadAccess<'_>) -> Self {
        let head = &message.head;
        let property = |name| clip(head.property(name).unwrap_or_default());
        let content = || RowContent {
            tag: property(properties::TAGS),
            keys: property(properties::KEYS),
            body: Preview::of(message),
        };
        Self {
            queue_id: head.queue.queue_id,
            queue_offset: head.queue_offset,
            commitlog_offset: head.commitlog_offset,
            msg_id: clip(&head.msg_id()),
            offset_msg_id: head.offset_msg_id(),
            store_ms: head.store_timestamp_ms,
            stored_bytes: head.stored_bytes,
            reconsume_times: head.reconsume_times,
            original_topic: message
                .original_topic()
                .filter(|topic| protocol::names::validate_topic(topic).is_ok())
                .map(str::to_owned),
            content: access.allows(message).then(content),
        }
    }

    /// The message id, linked to the message's page.
    pub fn link(&self) -> Markup {
        html! { a.mono.clip href=(format::url("messages", &[("id", &self.offset_msg_id)])) { (user_text(&self.msg_id)) } }
    }

    /// The start of the body.
    pub fn preview(&self, cx: &Context) -> Markup {
        let note = match self.content.as_ref().map(|content| &content.body) {
            Some(Preview::Text(text)) => return html! { span.mono.clip { (user_text(text)) } },
            Some(Preview::Binary) => cx.lang.pick("binary", "二进制"),
            Some(Preview::Compressed) => cx.lang.pick("compressed", "已压缩"),
            None => cx.lang.pick("hidden", "已隐藏"),
        };
        html! { span.muted.nowrap { (note) } }
    }
}

/// One page of a list.
#[derive(Default)]
pub struct Listing {
    pub rows: Vec<Row>,
    /// The number of messages in the selected queues and times.
    pub total: u64,
    /// A topic whose content was hidden.
    pub denied_topic: Option<String>,
    /// The number of messages that could not be read, and the reason for the first.
    unreadable: Option<(u64, String)>,
    /// The number of messages after this page.
    remaining: u64,
    /// The `at` parameter of the next page.
    next: String,
    /// The store time of the last message that was read.
    reached_ms: Option<i64>,
}

pub fn order(cx: &Context) -> BrowseOrder {
    if cx.param("order") == Some("oldest") { BrowseOrder::OldestFirst } else { BrowseOrder::NewestFirst }
}

/// The store times that the parameters `from` and `to` select.
pub fn times(cx: &Context) -> Result<TimeRange, PageError> {
    let time = |name: &str| {
        let invalid = || {
            PageError::Invalid(tr!(
                cx.lang,
                "The field \"{name}\" is not a valid time.",
                "“{name}”不是有效的时间。"
            ))
        };
        cx.param(name).map(|text| admin::time::parse(text, cx.now_ms).map_err(|_| invalid())).transpose()
    };
    // The form has whole seconds, and the end is inclusive.
    let to_ms = time("to")?.map_or(i64::MAX, |ms| if ms % 1_000 == 0 { ms.saturating_add(999) } else { ms });
    let times = TimeRange { from_ms: time("from")?.unwrap_or(0), to_ms };
    if times.from_ms > times.to_ms {
        return Err(PageError::Invalid(tr!(
            cx.lang,
            "The end time is before the start time.",
            "结束时间早于开始时间。"
        )));
    }
    Ok(times)
}

/// The ranges that the parameters select, ignoring the position within them.
pub async fn select(cx: &Context, topic: &str) -> Result<Vec<QueueRange>, PageError> {
    let (queue_id, offset, times) = (cx.number::<i32>("queue")?, cx.number::<i64>("offset")?, times(cx)?);
    // The limit comes first: the statistics of a very wide topic are megabytes, and would hold up the nodes.
    let config = cx.admin().topic_config_at(NODE, topic).await?;
    let queues = config.read_queue_nums.max(config.write_queue_nums);
    let mut ranges = match queue_id {
        Some(id) if !(0..queues).contains(&id) => {
            return Err(PageError::NotFound(tr!(
                cx.lang,
                "The topic has no queue {id}.",
                "该主题没有队列 {id}。"
            )));
        }
        Some(id) => vec![cx.admin().queue_range_at(NODE, MessageQueue::new(topic, "", id), times).await?],
        None if queues > if offset.is_some() { 1 } else { QUEUES_MAX } => {
            return Err(PageError::Invalid(tr!(
                cx.lang,
                "Choose a queue. An offset needs one, and so does a topic with more than {QUEUES_MAX} queues.",
                "请选择一个队列。按位点查询，或主题的队列超过 {QUEUES_MAX} 个时，必须指定队列。"
            )));
        }
        None => cx.admin().queue_ranges_at(NODE, topic, times).await?,
    };
    if let Some(offset) = offset {
        let bound = if order(cx) == BrowseOrder::OldestFirst { offset } else { offset.saturating_add(1) };
        for range in &mut ranges {
            move_to(range, order(cx), bound);
        }
    }
    Ok(ranges)
}

/// Moves the end of a range at which browsing starts.
fn move_to(range: &mut QueueRange, order: BrowseOrder, bound: i64) {
    let offsets = &mut range.offsets;
    let bound = bound.max(offsets.start).min(offsets.end);
    *(if order == BrowseOrder::OldestFirst { &mut offsets.start } else { &mut offsets.end }) = bound;
}

fn count(ranges: &[QueueRange]) -> u64 {
    ranges.iter().map(QueueRange::count).fold(0, u64::saturating_add)
}

impl Listing {
    /// Reads the page that the parameters select. With `search`, it has only the messages that the visitor may
    /// read and that contain this text.
    pub async fn read(cx: &Context, topic: &str, search: Option<&str>) -> Result<Self, PageError> {
        let (deadline, order) = (Instant::now() + TIME_BUDGET, order(cx));
        let mut ranges = select(cx, topic).await?;
        let mut listing = Self { total: count(&ranges), ..Self::default() };
        for (range, bound) in ranges.iter_mut().zip(cx.param("at").into_iter().flat_map(|at| at.split('_'))) {
            let invalid = |_| {
                PageError::Invalid(tr!(
                    cx.lang,
                    "The position in this link is invalid.",
                    "此链接中的位置无效。"
                ))
            };
            move_to(range, order, bound.parse().map_err(invalid)?);
        }
        let (mut browser, mut access, mut read) =
            (cx.admin().browse_at(NODE, ranges, order), ReadAccess::new(cx), 0);
        while listing.rows.len() < PAGE_SIZE
            && (read == 0 || read < MESSAGE_BUDGET && Instant::now() < deadline)
        {
            let batch = browser.next_batch(PAGE_SIZE - listing.rows.len()).await?;
            if batch.is_empty() {
                break;
            }
            for browsed in batch {
                read += 1;
                listing.add(browsed, search, &mut access);
                tokio::task::yield_now().await; // decompression is slow, and other pages share this thread
            }
        }
        let remaining = browser.remaining();
        let bound = |range: &QueueRange| {
            if order == BrowseOrder::OldestFirst { range.offsets.start } else { range.offsets.end }
        };
        listing.next = remaining.iter().map(|range| bound(range).to_string()).collect::<Vec<_>>().join("_");
        Ok(Self { remaining: count(&remaining), denied_topic: access.denied_topic(), ..listing })
    }

    /// A list of messages that were found some other way, newest first.
    pub fn of(cx: &Context, messages: &[StoredMessage]) -> Self {
        let mut access = ReadAccess::new(cx);
        let rows: Vec<_> = messages.iter().rev().map(|message| Row::new(message, &mut access)).collect();
        Self { total: rows.len() as u64, rows, denied_topic: access.denied_topic(), ..Self::default() }
    }

    fn add(&mut self, browsed: Browsed, search: Option<&str>, access: &mut ReadAccess<'_>) {
        match browsed.message {
            Ok(message) => {
                self.reached_ms = Some(message.head.store_timestamp_ms);
                if search.is_none_or(|text| access.allows(&message) && content::contains(&message, text)) {
                    self.rows.push(Row::new(&message, access));
                }
            }
            Err(error) => self.unreadable.get_or_insert_with(|| (0, describe(&error))).0 += 1,
        }
    }

    /// Whether there is nothing after this page.
    pub fn is_last(&self) -> bool {
        self.remaining == 0
    }

    /// Says what the list leaves out, and why.
    pub fn notices(&self, cx: &Context) -> Markup {
        html! {
            @if let Some(topic) = &self.denied_topic { (denial(cx, topic)) }
            @if let Some((count, reason)) = &self.unreadable {
                (notice(Tone::Warning, html! {
                    (tr!(cx.lang, "Messages that could not be read: {count}. ", "有 {count} 条消息无法读取。")) (server_text(cx.lang, reason, ""))
                }))
            }
        }
    }

    /// How far the list or the search has got, with links to continue and to start over.
    pub fn pager(&self, cx: &Context, is_search: bool) -> Markup {
        let (lang, passed) = (cx.lang, self.total.saturating_sub(self.remaining));
        let first = passed.saturating_sub(self.rows.len() as u64).saturating_add(1).min(passed);
        let [first, passed, total] = [first, passed, self.total].map(format::count);
        let next = match (is_search, order(cx)) {
            (true, _) => lang.pick("Continue the search", "继续搜索"),
            (false, BrowseOrder::NewestFirst) => lang.pick("Older", "更早"),
            (false, BrowseOrder::OldestFirst) => lang.pick("Newer", "更新"),
        };
        html! {
            div.pager {
                span {
                    @if is_search {
                        (tr!(lang, "Searched {passed} of {total} messages", "已搜索 {passed} 条消息，共 {total} 条"))
                        @if let Some(time) = self.reached_ms.filter(|_| !self.is_last()).map(format::exact) {
                            (tr!(lang, ", as far as {time}", "，已到 {time}"))
                        }
                    } @else {
                        (tr!(lang, "{first}–{passed} of {total}", "第 {first}–{passed} 条，共 {total} 条"))
                    }
                }
                @if cx.param("at").is_some() { a.button href=(cx.url_with(&[("at", "")])) { (lang.pick("First page", "第一页")) } }
                @if !self.is_last() { a.button rel="next" href=(cx.url_with(&[("at", &self.next)])) { (next) } }
            }
        }
    }
}

/// Says that the content of a topic's messages is hidden, and what would allow it.
pub fn denial(cx: &Context, topic: &str) -> Markup {
    let reason = match (cx.user(), cx.may_read(topic)) {
        (Some(_), _) => match protocol::names::group_of_retry_topic(topic) {
            Some(group) => {
                let group =
                    protocol::names::parts_of_pop_retry_topic(topic).map_or(group, |(group, _)| group);
                tr!(
                    cx.lang,
                    "They need the Sub permission on Group:{group}.",
                    "需要对 Group:{group} 的 Sub 权限。"
                )
            }
            None => tr!(
                cx.lang,
                "They need the Sub permission on Topic:{topic}.",
                "需要对 Topic:{topic} 的 Sub 权限。"
            ),
        },
        (None, Err(PageError::Forbidden(reason))) => reason,
        (None, _) => String::new(),
    };
    let hidden = cx.lang.pick("Keys, properties and bodies are hidden. ", "键、属性和消息体已隐藏。");
    notice(Tone::Plain, html! { (hidden) (user_text(&reason)) })
}

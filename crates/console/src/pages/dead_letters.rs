//! The dead letters page: the groups that have some, the letters of one group, and resending or exporting them.

use std::collections::BTreeMap;

use client::{BrowseOrder, QueueRange, ResendOptions};
use maud::{Markup, html};
use protocol::command::catalog::ListTopics;
use protocol::command::dead_letter::{LetterResult, LetterStatus};
use protocol::message::id::parse_offset_message_id;
use protocol::{ResponseCode, names};

use super::messages::listing::{self, Listing, Row};
use crate::context::{Context, NODE, PAGE_SIZE};
use crate::page::{Download, Page, PageError};
use crate::ui::format;
use crate::ui::widgets::{self, Tone, badge, empty, notice, or_unknown, panel, user_text};

/// The limits of an export, which is built in memory. The command has none.
const EXPORT_LETTERS_MAX: u64 = 10_000;
const EXPORT_BYTES_MAX: usize = 16 << 20;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let title = cx.lang.pick("Dead letters", "死信");
    let body = match cx.param("group") {
        Some(group) => letters(cx, title, group).await?,
        None => groups(cx, title).await?,
    };
    Ok(Page::new(title, body))
}

async fn groups(cx: &Context, title: &str) -> Result<Markup, PageError> {
    let lang = cx.lang;
    let query = ListTopics {
        filter: cx.param("filter").map(str::to_owned),
        prefix: Some(names::DLQ_PREFIX.to_owned()),
        with_internal: true,
        only_non_empty: true,
        start: i32::try_from(cx.first_row()?).unwrap_or(i32::MAX),
        limit: PAGE_SIZE as i32,
    };
    let list = cx.admin().list_topics_at(NODE, &query).await?;
    let rows = html! {
        @for topic in &list.topics {
            @let group = names::group_of_dlq_topic(&topic.name).unwrap_or(&topic.name);
            tr {
                th scope="row" { a href=(format::url("dlq", &[("group", group)])) { (user_text(group)) } }
                td { (or_unknown(lang, topic.last_store_ms.map(|ms| cx.time(ms)))) }
                td.num { (format::count(topic.messages)) }
            }
        }
    };
    let columns = lang.pick(["Group", "Newest letter", ">Letters"], ["消费者组", "最新死信", ">死信数"]);
    Ok(html! {
        div.heading {
            h1 { (title) }
            form.toolbar method="get" action="dlq" role="search" {
                input type="search" name="filter" value=[cx.param("filter")]
                    aria-label=(lang.pick("Group name", "消费者组名称")) placeholder=(lang.pick("Group name", "消费者组名称"));
                button { (lang.pick("Filter", "筛选")) }
            }
        }
        section.panel aria-label=(lang.pick("Groups", "消费者组")) {
            @if list.total > 0 {
                (widgets::table(title, &columns, rows))
                (cx.pager(list.total as usize))
            } @else if query.filter.is_some() {
                (empty(lang.pick("No matching group has dead letters", "匹配的消费者组没有死信"), html! {
                    a href="dlq" { (lang.pick("Show all", "显示全部")) }
                }))
            } @else {
                (empty(
                    if cx.user().is_some() { lang.pick("No dead letters that you may see", "没有您可查看的死信") } else { lang.pick("No dead letters", "没有死信") },
                    lang.pick("A message appears here once a group has failed it on every retry.", "消息的所有重试均失败后，会出现在这里。"),
                ))
            }
            (cx.command(&["deadLetters", "list"]))
        }
    })
}

/// The group that a request names.
fn valid_group<'a>(cx: &Context, group: &'a str) -> Result<&'a str, PageError> {
    let invalid =
        |_| PageError::Invalid(tr!(cx.lang, "This is not a valid group name.", "消费者组名称无效。"));
    names::validate_group(group).map(|()| group).map_err(invalid)
}

async fn letters(cx: &Context, title: &str, group: &str) -> Result<Markup, PageError> {
    let (lang, topic) = (cx.lang, names::dlq_topic(valid_group(cx, group)?));
    let listing = match Listing::read(cx, &topic, None).await {
        // The first dead letter creates the topic.
        Err(PageError::Broker(error)) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => {
            Listing::default()
        }
        listing => listing?,
    };
    let heading =
        html! { h1 { (title) } a href=(format::url("groups", &[("name", group)])) { (user_text(group)) } };
    if listing.total == 0 {
        let hint =
            html! { a href="dlq" { (lang.pick("Show the groups that have some", "查看有死信的消费者组")) } };
        return Ok(
            html! { div.heading { (heading) } div.panel { (empty(lang.pick("No dead letters", "没有死信"), hint)) } },
        );
    }
    let offsets: Vec<_> = listing.rows.iter().map(|row| row.commitlog_offset).collect();
    let plan = ResendOptions { plan: true, ..ResendOptions::default() };
    let states = cx.admin().resend_dead_letters_at(NODE, group, &offsets, plan).await;
    let rows = listing
        .rows
        .iter()
        .zip(&states.results)
        .map(|(row, state)| letter_row(cx, row, state, states.error.is_none()));
    let table = letter_table(cx, title, &html! { @for row in rows { (row) } });
    let export = format::url(
        "dlq/export",
        &[
            ("group", group),
            ("from", cx.param("from").unwrap_or_default()),
            ("to", cx.param("to").unwrap_or_default()),
        ],
    );
    Ok(html! {
        div.heading {
            (heading)
            @if listing.denied_topic.is_none() {
                div.toolbar {
                    a.button href=(format::url("messages", &[("topic", &topic)])) { (lang.pick("Search", "搜索")) }
                    a.button href=(export) { (lang.pick("Export as JSON lines", "导出为 JSON Lines")) }
                }
            }
        }
        (listing.notices(cx))
        section.panel aria-label=(title) {
            @if !cx.allows_changes() { (table) }
            (cx.form("resend", html! { input type="hidden" name="group" value=(group); (resend_fields(cx)) (table) }))
            (listing.pager(cx, false))
        }
        (panel(lang.pick("In bulk", "批量操作"), html! {
            p.muted { (lang.pick(
                "Resending skips letters that were resent before. A letter stays in this list until retention deletes it.",
                "重新发送时会跳过已重发过的死信。死信会保留在此列表中，直到过期删除。",
            )) }
            (cx.command(&["deadLetters", "resend", "-g", group, "--all", "--plan"]))
            (cx.command(&["deadLetters", "resend", "-g", group, "--all"]))
            (cx.command(&["deadLetters", "export", "-g", group]))
        }))
    })
}

fn resend_fields(cx: &Context) -> Markup {
    let lang = cx.lang;
    html! {
        div.fields {
            label.check { input type="checkbox" data-select-all; (lang.pick("Select page", "全选本页")) }
            label.check { input type="checkbox" name="again" value="true"; (lang.pick("Even if resent before", "包括已重发的")) }
            label.check {
                input type="checkbox" name="toTopic" value="true";
                (lang.pick("To the original topic, for all groups", "发送到原主题（所有消费者组）"))
            }
            button.primary { (lang.pick("Resend selected", "重新发送所选")) }
        }
    }
}

fn letter_table(cx: &Context, title: &str, rows: &Markup) -> Markup {
    let columns = cx.lang.pick(
        ["Message id", "Died", "Original topic", ">Attempts", "Keys", "Body", "Resent"],
        ["消息 ID", "进入死信时间", "原主题", ">消费次数", "Key", "消息体", "已重发"],
    );
    widgets::table(title, &columns, rows)
}

/// `is_known` is false if the broker did not say whether the letter was resent.
fn letter_row(cx: &Context, row: &Row, state: &LetterResult, is_known: bool) -> Markup {
    let (lang, msg_id) = (cx.lang, &row.msg_id);
    let no = is_known.then(|| html! { span.muted { (lang.pick("no", "否")) } });
    html! { tr {
        th scope="row" { div.selectable {
            @if cx.allows_changes() {
                input type="checkbox" name="id" value=(row.offset_msg_id) aria-label=(tr!(lang, "Select {msg_id}", "选择 {msg_id}"));
            }
            (row.link())
        } }
        td { (cx.time(row.store_ms)) }
        td { (or_unknown(lang, row.original_topic.as_ref().map(|topic| html! { span.clip.short { (user_text(topic)) } }))) }
        td.num { (row.reconsume_times) }
            td { span.clip.short { (user_text(row.content.as_ref().map_or("", |content| &content.keys))) } }
        td { (row.preview(cx)) }
        td.nowrap { (or_unknown(lang, state.resent_ms.map(|ms| cx.time(ms)).or(no))) }
    } }
}

/// Resends the selected letters, oldest first.
pub async fn resend(cx: &Context) -> Result<Page, PageError> {
    let (lang, group) = (cx.lang, valid_group(cx, cx.required("group")?)?);
    let selected = cx.params.all("id").map(|id| Some((parse_offset_message_id(id).ok()?.1, id)));
    let selected =
        selected.collect::<Option<BTreeMap<_, _>>>().filter(|ids| (1..=PAGE_SIZE).contains(&ids.len()));
    let invalid = || {
        PageError::Invalid(tr!(
            lang,
            "Select from 1 to {PAGE_SIZE} letters.",
            "请选择 1 到 {PAGE_SIZE} 条死信。"
        ))
    };
    let (offsets, ids): (Vec<_>, Vec<_>) = selected.ok_or_else(invalid)?.into_iter().unzip();
    let options = ResendOptions {
        to_topic: cx.param("toTopic").is_some(),
        again: cx.param("again").is_some(),
        plan: false,
    };
    let resent = cx.admin().resend_dead_letters_at(NODE, group, &offsets, options).await;
    let count = |status| resent.results.iter().filter(|result| result.status == status).count();
    let [done, skipped, failed, unknown] =
        [LetterStatus::Resent, LetterStatus::AlreadyResent, LetterStatus::Failed, LetterStatus::Unknown]
            .map(count);
    if let Some(error) = resent.error.filter(|_| failed == ids.len()) {
        return Err(error.into());
    }
    let id_list = ids.join(",");
    let mut arguments = vec!["deadLetters", "resend", "-g", group, "--id", &id_list];
    arguments.extend(
        options.to_topic.then_some("--to-topic").into_iter().chain(options.again.then_some("--again")),
    );
    let rows = html! {
        @for (id, result) in ids.iter().zip(&resent.results) { tr {
            th scope="row" { a.mono.nowrap href=(format::url("messages", &[("id", id)])) { (id) } }
            td { (status_badge(cx, result.status)) }
            td.prose { @match &result.error {
                    Some(error) => (widgets::server_text(lang, error, "Broker 没有确认此次重发")),
                    None => (user_text(result.target.as_deref().unwrap_or_default())),
                } }
        } }
    };
    let title = lang.pick("Resend dead letters", "重新发送死信");
    let columns =
        lang.pick(["Offset message id", "Result", "Topic or reason"], ["位点消息 ID", "结果", "主题或原因"]);
    let body = html! {
        h1 { (title) }
        (notice(if failed + unknown == 0 { Tone::Good } else { Tone::Bad }, tr!(
            lang,
            "{done} resent, {skipped} already resent, {failed} failed, {unknown} unknown.",
            "已重发 {done} 条，此前已重发 {skipped} 条，失败 {failed} 条，结果未知 {unknown} 条。"
        )))
        div.panel { (widgets::table(title, &columns, rows)) (cx.command(&arguments)) }
        p { a href=(format::url("dlq", &[("group", group)])) { (lang.pick("Back to the dead letters", "返回死信列表")) } }
    };
    Ok(Page::new(title, body))
}

fn status_badge(cx: &Context, status: LetterStatus) -> Markup {
    match status {
        LetterStatus::Resent => badge(Tone::Good, cx.lang.pick("resent", "已重发")),
        LetterStatus::AlreadyResent => badge(Tone::Plain, cx.lang.pick("already resent", "此前已重发")),
        LetterStatus::Failed => badge(Tone::Bad, cx.lang.pick("failed", "失败")),
        LetterStatus::Unknown | LetterStatus::Planned => {
            badge(Tone::Warning, cx.lang.pick("unknown", "未知"))
        }
    }
}

/// A group's letters as JSON lines. An export is complete, or it fails.
pub async fn export(cx: &Context) -> Result<Download, PageError> {
    let group = valid_group(cx, cx.required("group")?)?;
    let topic = names::dlq_topic(group);
    cx.may_read(&topic)?;
    let too_large = || {
        let (letters, bytes, group) = (
            format::count(EXPORT_LETTERS_MAX),
            format::bytes(EXPORT_BYTES_MAX as u64),
            platform::shell_quote(group),
        );
        PageError::Invalid(tr!(
            cx.lang,
            "The console exports at most {letters} letters and {bytes}. Run: trireme admin deadLetters export -g {group}",
            "控制台最多导出 {letters} 条死信、{bytes}。请运行：trireme admin deadLetters export -g {group}"
        ))
    };
    let ranges = listing::select(cx, &topic).await?;
    if ranges.iter().map(QueueRange::count).fold(0, u64::saturating_add) > EXPORT_LETTERS_MAX {
        return Err(too_large());
    }
    let (mut browser, mut content) =
        (cx.admin().browse_at(NODE, ranges, BrowseOrder::OldestFirst), String::new());
    loop {
        let batch = browser.next_batch(PAGE_SIZE).await?;
        if batch.is_empty() {
            return Ok(Download {
                file_name: format!("{group}-dead-letters.jsonl"),
                content: content.into(),
            });
        }
        for browsed in batch {
            let letter = browsed.message?.to_received();
            let line = (content.len() + letter.body.len() < EXPORT_BYTES_MAX).then(|| letter.to_json_line());
            content.push_str(
                &line.filter(|line| content.len() + line.len() < EXPORT_BYTES_MAX).ok_or_else(too_large)?,
            );
            content.push('\n');
        }
    }
}

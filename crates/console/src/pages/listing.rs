//! The parts that the pages about topics, consumer groups and clients share.

use client::{ClientError, Outcome};
use maud::{Markup, Render, html};
use protocol::ResponseCode;
use protocol::command::catalog::{ClientSummary, Lag};

use crate::context::{Context, PAGE_SIZE};
use crate::page::{Page, PageError, describe};
use crate::ui::widgets::{self, Tone, notice, or_unknown, user_text};
use crate::ui::{Lang, format};

/// The `limit` of a listing request.
pub const LIMIT: i32 = PAGE_SIZE as i32;
/// How often these pages update themselves.
pub const REFRESH_MS: u64 = 5_000;
/// A backlog is shown in amber once its oldest message is this old.
pub const LAG_WARNING_MS: i64 = 60_000;

/// The `start` of a listing request, from the parameter `name` that holds the page number.
pub fn start(cx: &Context, name: &str) -> Result<i32, PageError> {
    Ok(i32::try_from(cx.first_row_of(name)?).unwrap_or(i32::MAX))
}

/// The cluster's name, for command lines.
pub fn cluster(cx: &Context) -> String {
    cx.host().status().cluster
}

/// A search form with the field `filter`. `controls` are further fields.
pub fn search(cx: &Context, label: &str, controls: impl Render) -> Markup {
    html! {
        form.toolbar role="search" action=(cx.path) {
            input type="search" name="filter" value=[cx.param("filter")] placeholder=(label) aria-label=(label)
                maxlength="255";
            (controls)
            button { (cx.lang.pick("Filter", "筛选")) }
        }
    }
}

/// A checkbox for a search form.
pub fn checkbox(cx: &Context, name: &str, label: &str) -> Markup {
    html! { label.check { input type="checkbox" name=(name) value="1" checked[cx.param(name).is_some()]; (label) } }
}

/// Links that set the parameter `name` to one of several values, and go back to the first page.
pub fn tabs(cx: &Context, name: &str, choices: &[(&str, &str)]) -> Markup {
    let current = cx.param(name).unwrap_or_default();
    html! {
        div.tabs {
            @for (value, label) in choices {
                a href=(cx.url_with(&[(name, value), ("page", "")])) aria-current=[(*value == current).then_some("true")] {
                    (label)
                }
            }
        }
    }
}

/// The empty state of a list whose filter matches nothing.
pub fn no_match(cx: &Context) -> Markup {
    let clear = html! { a href=(cx.url_with(&[("filter", ""), ("page", "")])) {
        (cx.lang.pick("Clear the filter", "清除筛选条件"))
    } };
    widgets::empty(cx.lang.pick("Nothing matches this filter", "没有符合筛选条件的结果"), clear)
}

/// Says what the rates on a page cover.
pub fn rates_note(lang: Lang, silent_nodes: &[String]) -> Markup {
    let nodes = silent_nodes.join(", ");
    html! {
        @if silent_nodes.is_empty() {
            p.muted { (lang.pick(
                "Rates are messages per second on all nodes, averaged over the last minute, or since the first \
                 message if that was more recent.",
                "速率为所有节点合计的每秒消息数，取最近一分钟的平均值；不足一分钟时从第一条消息算起。",
            )) }
        } @else {
            (notice(Tone::Warning, tr!(
                lang,
                "Rates and subscriptions leave out {nodes}: not responding.",
                "速率和订阅关系不包含 {nodes}：节点无响应。"
            )))
        }
    }
}

pub fn topic_link(topic: &str) -> Markup {
    html! { a href=(format::url("topics", &[("name", topic)])) { (user_text(topic)) } }
}

pub fn group_link(group: &str) -> Markup {
    html! { a href=(format::url("groups", &[("name", group)])) { (user_text(group)) } }
}

/// A value that does not apply, as opposed to one that is unknown.
pub fn dash() -> Markup {
    html! { span.muted { "–" } }
}

/// A number that may be unknown.
pub fn count(lang: Lang, number: Option<impl std::fmt::Display>) -> Markup {
    or_unknown(lang, number.map(format::count))
}

pub fn rate(lang: Lang, per_second: f64) -> Markup {
    html! { span.muted[per_second <= 0.0] { (format::rate(lang, per_second)) } }
}

/// A lag in messages.
pub fn lag_messages(lang: Lang, lag: Lag) -> Markup {
    match lag.messages {
        Some(messages) => format::count(messages).render(),
        None => html! { span.muted { (lang.pick("no offsets", "无位点")) } },
    }
}

/// The age of the oldest unconsumed message.
pub fn lag_age(lang: Lang, lag: Lag) -> Markup {
    match lag.messages {
        None | Some(0) => dash(),
        Some(_) => or_unknown(lang, lag.age_ms.map(|age_ms| format::duration(lang, age_ms.unsigned_abs()))),
    }
}

/// The headings of [`lag_cells`].
pub fn lag_columns(lang: Lang) -> [&'static str; 3] {
    lang.pick(
        [">Lag (messages)", "Relative lag", ">Oldest waiting"],
        [">堆积（条）", "相对堆积", ">最长等待"],
    )
}

/// Three table cells: a lag in messages, as a bar that is full at `max`, and in time.
pub fn lag_cells(lang: Lang, lag: Lag, max: i64) -> Markup {
    let tone =
        if lag.age_ms.is_some_and(|age_ms| age_ms >= LAG_WARNING_MS) { Tone::Warning } else { Tone::Good };
    html! {
        td.num { (lag_messages(lang, lag)) }
        td.gauge { @if let Some(messages) = lag.messages { (widgets::bar(tone, messages as f64, max as f64)) } }
        td.num { (lag_age(lang, lag)) }
    }
}

/// The greatest of several lags, in messages.
pub fn lag_max(lags: impl Iterator<Item = Lag>) -> i64 {
    lags.filter_map(|lag| lag.messages).max().unwrap_or(0)
}

/// The RocketMQ release that a client reports, such as `5.3.3`, or its number if we do not know the release.
fn client_version(version: i32) -> String {
    match protocol::version::name(version) {
        Some(name) => name.trim_start_matches('V').replace("_SNAPSHOT", "-SNAPSHOT").replace('_', "."),
        None => format!("#{version}"),
    }
}

/// The page that reports a successful action. `next` is the URL and the text of the link that leads on.
pub fn done(title: &str, content: impl Render, next: (&str, &str)) -> Page {
    Page::new(title, html! { h1 { (title) } (content) p { a.button.primary href=(next.0) { (next.1) } } })
}

pub fn yes_or_no(lang: Lang, is_set: bool) -> Markup {
    if is_set { lang.pick("yes", "是") } else { lang.pick("no", "否") }.render()
}

/// Converts the error of a change. One that the broker blames on its parameters is the visitor's to fix.
pub fn refusal(error: ClientError) -> PageError {
    match error.code() {
        Some(ResponseCode::INVALID_PARAMETER | ResponseCode::MESSAGE_ILLEGAL) => {
            PageError::Invalid(describe(&error)).reported(error.code())
        }
        // RocketMQ's code for an invalid attribute.
        Some(ResponseCode::SYSTEM_ERROR) if error.outcome() == Outcome::Failed => {
            PageError::Refused(describe(&error)).reported(error.code())
        }
        _ => error.into(),
    }
}

/// Converts the error of a read that precedes a change, so that it is not reported as an unknown outcome.
pub fn before_change(error: PageError) -> PageError {
    match error {
        PageError::Broker(error) if error.outcome() == Outcome::Unknown => {
            PageError::Unavailable(describe(&error)).reported(error.code())
        }
        error => error,
    }
}

/// Four table cells: a client's id, address, language and version.
pub fn client_cells(client: &ClientSummary) -> Markup {
    html! {
        th.name scope="row" { (user_text(&client.client_id)) }
        td.mono.nowrap { (client.addr) }
        td { (user_text(&client.language)) }
        td { (client_version(client.version)) }
    }
}

/// Says that a list of clients may be missing some.
pub fn clients_incomplete(lang: Lang) -> &'static str {
    lang.pick(
        "The leader does not know every node's clients at the moment, so some may be missing.",
        "主节点目前未掌握所有节点的客户端，列表可能不完整。",
    )
}

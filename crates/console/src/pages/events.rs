//! The table of events on the timeline and on a node's page.

use maud::{Markup, html};
use web::views::Event;

use crate::context::{Context, PAGE_SIZE};
use crate::page::PageError;
use crate::pages::event_text;
use crate::ui::widgets::{Tone, badge, empty, panel, server_text, table};

/// Renders one page of `events`, which are newest first and come with their node's name.
pub fn render(cx: &Context, events: &[(&str, &Event)]) -> Result<Markup, PageError> {
    let lang = cx.lang;
    let title = lang.pick("Events", "事件");
    let mut kinds: Vec<_> = events.iter().map(|(_, event)| event.kind.as_str()).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let chosen = cx.param("kind");
    let events: Vec<_> =
        events.iter().filter(|(_, event)| chosen.is_none_or(|kind| kind == event.kind)).collect();
    let rows = html! {
        @for (node, event) in events.iter().skip(cx.first_row()?).take(PAGE_SIZE) {
            tr {
                td { (cx.time(event.at_ms as i64)) }
                td { a href={ "nodes/" (node) } { (node) } }
                td { (badge(tone(event), event_text::kind(lang, &event.kind))) }
                td.prose { (server_text(lang, &event.text, &event_text::chinese(event))) }
            }
        }
    };
    let columns = [
        lang.pick("Time", "时间"),
        lang.pick("Node", "节点"),
        lang.pick("Kind", "类型"),
        lang.pick("Event", "内容"),
    ];
    let link = |kind| cx.url_with(&[("kind", kind), ("page", "")]);
    let content = html! {
        div { div.tabs role="group" aria-label=(lang.pick("Kind", "类型")) {
            a href=(link("")) aria-current=[chosen.is_none().then_some("true")] { (lang.pick("all", "全部")) }
            @for kind in kinds { a href=(link(kind)) aria-current=[(chosen == Some(kind)).then_some("true")] { (event_text::kind(lang, kind)) } }
        } }
        @if events.is_empty() {
            (empty(lang.pick("No events", "没有事件"), lang.pick(
                "Each node keeps its last 1,000 events. Those of a node that does not respond appear when it returns.",
                "每个节点保存最近 1,000 条事件。无响应节点的事件将在其恢复后显示。",
            )))
        } @else {
            (table(title, &columns, rows))
            (cx.pager(events.len()))
        }
    };
    Ok(html! { div #events { (panel(title, content)) } })
}

fn tone(event: &Event) -> Tone {
    let is = |field: &str, value: bool| event.fields.get(field).is_some_and(|found| *found == value);
    match event.kind.as_str() {
        "fatal" | "halted" | "unread" => Tone::Bad,
        _ if is("up", false) || is("lost", true) || is("full", true) => Tone::Bad,
        "failover" => Tone::Good,
        _ => Tone::Plain,
    }
}

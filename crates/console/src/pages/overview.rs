//! The overview: the verdict, any change of members, a card for each node, counts and charts.

use maud::{Markup, html};
use web::health::Health;
use web::views::Status;

use super::{attention, charts, member_change, node_state, verdict};
use crate::context::Context;
use crate::group::Node;
use crate::group::terms::terms;
use crate::page::{Page, PageError};
use crate::ui::condition;
use crate::ui::format;
use crate::ui::widgets::{Tone, badge, facts, or_unknown, stats};

/// Short enough to show a new leader within a second.
const REFRESH_MS: u64 = 500;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    // A node that is behind cannot check permissions.
    let is_caught_up = cx.host().behind_reason().is_none();
    let digest = if is_caught_up { cx.digest().await } else { None };
    let group = cx.group().await;
    let (health, terms) = (group.health(), terms(&group));
    let (title, verdict) = verdict::render(cx, &group, &health, &terms);
    let body = html! {
        (verdict)
        @if is_caught_up { (attention::render(cx.lang, digest.as_deref())) }
        (member_change::render(cx, &group, &health))
        div #nodes .cards { @for node in &group.nodes { (card(cx, &health, node)) } }
        (counts(cx, health.leader_status().or(group.statuses().find(|status| status.ready))))
        (charts::render(cx, &group.nodes, &terms))
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

fn card(cx: &Context, health: &Health<'_>, node: &Node) -> Markup {
    let (lang, state) = (cx.lang, health.condition(&node.id));
    let status = node.status();
    let time = match status {
        Some(status) => (lang.pick("Started", "启动于"), cx.time(status.started_ms as i64)),
        None => {
            let seen = node_state::last_seen_ms(health, node).map(|seen_ms| cx.time(seen_ms as i64));
            (lang.pick("Last seen", "最后在线"), or_unknown(lang, seen))
        }
    };
    let disk = status.and_then(|status| status.disk.as_ref());
    let mut rows = vec![
        (lang.pick("Lag", "复制延迟"), node_state::replication_lag(lang, health, node)),
        (
            lang.pick("Disk", "磁盘"),
            node_state::disk_usage(lang, disk, status.is_some_and(|status| status.own_disk_full)),
        ),
        (
            lang.pick("Connections", "连接数"),
            or_unknown(lang, status.map(|status| format::count(status.connections))),
        ),
        (
            lang.pick("Version", "版本"),
            or_unknown(lang, node.last_status.as_ref().map(|status| &status.version)),
        ),
        time,
    ];
    if let Some(bucket) = status.and_then(|status| status.bucket.as_ref()) {
        rows.push((lang.pick("Upload backlog", "待上传"), html! { (format::bytes(bucket.backlog_bytes)) }));
    }
    let member = health.peer(&node.id).and_then(|peer| peer.remoting.as_ref());
    html! {
        section id={ "node-" (node.id) } class={ "card " (condition::tone(state).class()) } {
            header {
                h2 { a href={ "nodes/" (node.id) } { (node.id) } }
                (condition::state_badge(lang, state))
                @if node.is_local { (badge(Tone::Plain, lang.pick("this console", "当前控制台"))) }
                @if let Some(addr) = node.last_status.as_ref().map(|status| &status.remoting).or(member) {
                    span.muted.mono { (addr) }
                }
            }
            (facts(&rows))
        }
    }
}

/// The sizes of the replicated tables, from a node that is caught up.
fn counts(cx: &Context, status: Option<&Status>) -> Markup {
    let lang = cx.lang;
    let count =
        |value: fn(&Status) -> Option<u64>| or_unknown(lang, status.and_then(value).map(format::count));
    let log_bytes = status.map(|status| status.commitlog.appended.saturating_sub(status.commitlog.min));
    stats(&[
        (lang.pick("Topics, incl. internal", "主题（含内部）"), count(|status| status.topics)),
        (lang.pick("Groups, incl. internal", "消费者组（含内部）"), count(|status| status.groups)),
        (lang.pick("Log size", "日志大小"), or_unknown(lang, log_bytes.map(format::bytes))),
        (lang.pick("Delayed messages", "定时消息"), count(|status| Some(status.pending_timers))),
        (lang.pick("Open transactions", "未决事务"), count(|status| Some(status.half_messages))),
        (lang.pick("Popped, not acked", "已 Pop 未确认"), count(|status| Some(status.leases))),
    ])
}

//! All broker groups in one view.

use futures_util::future::join;
use maud::{Markup, html};

use crate::context::Context;
use crate::group::Group;
use crate::page::{Page, PageError};
use crate::ui::widgets::{Tone, badge, facts, notice, or_unknown, user_text};
use crate::ui::{Lang, alarm, condition, format};

const REFRESH_MS: u64 = 2_000;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, title) = (cx.lang, cx.lang.pick("Broker groups", "Broker 组"));
    let (own, others) = join(cx.group(), cx.surveyor().survey()).await;
    let body = html! {
        h1 { (title) }
        @if !others.is_listed { (notice(Tone::Warning, unlisted(lang))) }
        div #broker-groups .columns {
            @for name in &others.missing { (missing_card(cx, name)) }
            (card(lang, &cx.host().status().group, &own))
            @for (name, group) in &others.groups { (card(lang, name, group)) }
        }
        (cx.command(&["health"]))
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

pub fn unlisted(lang: Lang) -> &'static str {
    lang.pick(
        "This view is partial: no name server responded, so other broker groups are unknown.",
        "此视图不完整：NameServer 没有响应，无法得知其他 Broker 组的情况。",
    )
}

pub fn missing_badge(lang: Lang) -> Markup {
    badge(Tone::Bad, lang.pick("missing", "已消失"))
}

pub fn health_badge(lang: Lang, group: &Group) -> Markup {
    if group.nodes.is_empty() {
        return badge(Tone::Bad, lang.pick("not responding", "无响应"));
    }
    alarm::severity_badge(lang, group.health().severity())
}

fn missing_card(cx: &Context, name: &str) -> Markup {
    html! {
        section.card.bad {
            header { h2 { (user_text(name)) } (missing_badge(cx.lang)) }
            p { (cx.lang.pick(
                "None of its nodes is registered, so its messages are unavailable. Start them or, if it is gone for good, retire it:",
                "该组没有任何节点注册，其中的消息无法访问。请启动这些节点；如果该组已永久下线，请将其注销：",
            )) }
            (cx.command(&["retireGroup", "-b", name]))
        }
    }
}

fn card(lang: Lang, name: &str, group: &Group) -> Markup {
    let health = group.health();
    let status = health.leader_status().or(group.statuses().next());
    let console = status.and_then(|status| group.node(&status.node)?.http.as_ref());
    let nodes = html! {
        div.toolbar {
            @for node in &group.nodes { span { (node.id) " " (condition::state_badge(lang, health.condition(&node.id))) } }
        }
    };
    let log_bytes = status.map(|status| status.commitlog.appended.saturating_sub(status.commitlog.min));
    let rows = [
        (lang.pick("Cluster", "集群"), or_unknown(lang, status.map(|status| user_text(&status.cluster)))),
        (lang.pick("Nodes", "节点"), nodes),
        (
            lang.pick("Failures it survives", "可承受的故障数"),
            or_unknown(lang, health.quorum().failures_survived()),
        ),
        (lang.pick("Log size", "日志大小"), or_unknown(lang, log_bytes.map(format::bytes))),
    ];
    html! {
        section class={ "card " (alarm::tone(health.severity()).class()) } {
            header { h2 { (user_text(name)) } (health_badge(lang, group)) }
            @if status.is_some() { (facts(&rows)) }
            @if status.is_none() || group.statuses().count() < group.nodes.len() {
                p.muted { (lang.pick("This is partial: not every node reported its status.", "信息不完整：有节点未报告状态。")) }
            }
            (alarm::lists(lang, group.statuses()))
            @if group.local().is_some() {
                p { a.button href="./" { (lang.pick("This console", "当前控制台")) } }
            } @else if let Some(addr) = console {
                p { a.button href={ "//" (addr) "/ui/" } { (tr!(lang, "Console of {name}", "{name} 的控制台")) } }
            }
        }
    }
}

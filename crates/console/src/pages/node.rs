//! One node: its progress, storage, charts and events, and the actions that move leadership or drain it.

use maud::{Markup, html};
use web::health::{Condition, Health};
use web::views::{BucketState, Status};

use super::{charts, events, node_state};

use crate::context::Context;
use crate::group::terms::terms;
use crate::group::{Group, Node};
use crate::page::{Page, PageError};
use crate::ui::widgets::{Tone, command, facts, notice, panel, server_text};
use crate::ui::{Lang, alarm, condition, format};

const REFRESH_MS: u64 = 1_000;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, group) = (cx.lang, cx.group().await);
    let node = find(lang, &group, cx.path.trim_start_matches("nodes/"))?;
    let (id, health) = (&node.id, group.health());
    let (title, state) = (tr!(lang, "Node {id}", "节点 {id}"), health.condition(&node.id));
    let events: Vec<_> = node.events.iter().rev().map(|event| (id.as_str(), event)).collect();
    let addrs = group.http_addrs();
    let body = html! {
        div.heading {
            h1 { (title) }
            (condition::state_badge(lang, state))
            div.toolbar {
                @if node.is_local {
                    a.button href="configuration" { (lang.pick("Configuration", "配置")) }
                } @else if let Some(addr) = &node.http {
                    a.button href={ "//" (addr) "/ui/configuration" } {
                        (tr!(lang, "Configuration, on the console of {id}", "配置（在 {id} 的控制台上）"))
                    }
                }
            }
        }
        div.stack {
            (problems(cx, &health, node))
            @if let Some(status) = node.status() {
                div.columns { (replication(cx, &health, node, status)) (storage(lang, status)) }
                @if let Some(state) = &status.bucket { (bucket(lang, state)) }
                @if !matches!(state, Condition::NotAdded | Condition::Learner | Condition::Leaving | Condition::Removed) {
                    div.columns { @if status.voters.len() > 1 { (transfer_panel(cx, status, state, &addrs)) } (drain_panel(cx, status, &addrs)) }
                }
            }
        }
        (charts::render(cx, std::slice::from_ref(node), &terms(&group)))
        (events::render(cx, &events)?)
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

fn find<'a>(lang: Lang, group: &'a Group, id: &str) -> Result<&'a Node, PageError> {
    group.node(id).ok_or_else(|| {
        PageError::NotFound(tr!(lang, "The group has no node named {id}.", "该组没有名为 {id} 的节点。"))
    })
}

fn problems(cx: &Context, health: &Health<'_>, node: &Node) -> Markup {
    let state = health.condition(&node.id);
    let problem = node_state::problem(cx.lang, node, state);
    let has_alarms = node.status().is_some_and(|status| !status.all_findings().is_empty());
    let diagnosis = health.peer(&node.id).and_then(|peer| peer.error.as_deref());
    let causes: Vec<_> = diagnosis.into_iter().chain(node.failure_detail()).collect();
    let content = html! {
        @if let Some(problem) = &problem { p { b { (problem) } } }
        (alarm::lists(cx.lang, node.status()))
        @for cause in &causes { div { (server_text(cx.lang, cause, "与该节点通信失败")) } }
    };
    html! { @if problem.is_some() || has_alarms || !causes.is_empty() { (notice(condition::tone(state).max(Tone::Warning), content)) } }
}

fn number(number: u64) -> Markup {
    html! { (format::count(number)) }
}

fn replication(cx: &Context, health: &Health<'_>, node: &Node, status: &Status) -> Markup {
    let lang = cx.lang;
    let (version, build) = (&status.version, status.feature_level.build);
    // A node that is behind reports the level up to which it has read the log.
    let group = if status.ready {
        status.feature_level.group.to_string()
    } else {
        tr!(lang, "an unknown one", "未知级别")
    };
    let version = tr!(
        lang,
        "{version}; supports feature level {build}, the group uses {group}",
        "{version}；支持特性级别 {build}，该组使用 {group}"
    );
    let grpc = match &status.grpc {
        Some(addr) => html! { span.mono { (addr) } },
        None => html! { (lang.pick("None", "无")) },
    };
    let rows = [
        (lang.pick("Client address", "客户端地址"), html! { span.mono { (status.remoting) } }),
        (lang.pick("gRPC address", "gRPC 地址"), grpc),
        (lang.pick("Version", "版本"), html! { (version) }),
        (lang.pick("Started", "启动于"), cx.time(status.started_ms as i64)),
        (lang.pick("Term", "任期"), number(status.term)),
        (lang.pick("Lag", "复制延迟"), node_state::replication_lag(lang, health, node)),
        (lang.pick("Last log index", "最新日志索引"), number(status.last_log_index)),
        (lang.pick("Commit index", "已提交索引"), number(status.commit_index)),
        (lang.pick("Applied index", "已应用索引"), number(status.applied_index)),
    ];
    panel(lang.pick("Replication", "复制"), facts(&rows))
}

fn storage(lang: Lang, status: &Status) -> Markup {
    let log = &status.commitlog;
    let size = |to: u64, from: u64| html! { (format::bytes(to.saturating_sub(from))) };
    let hours = status.retention_hours;
    let retention = tr!(lang, "{hours} h, or less if the disk fills up", "{hours} 小时；磁盘将满时会缩短");
    let (connections, held_pulls) = (format::count(status.connections), format::count(status.held_pulls));
    let clients = tr!(
        lang,
        "{connections}, with {held_pulls} waiting pulls",
        "{connections}，其中有 {held_pulls} 个挂起的拉取请求"
    );
    let rows = [
        (lang.pick("Disk", "磁盘"), node_state::disk_usage(lang, status.disk.as_ref(), status.own_disk_full)),
        (lang.pick("Log size", "日志大小"), size(log.appended, log.min)),
        (
            lang.pick("Commitlog offsets", "CommitLog 偏移量"),
            html! { (number(log.min)) " – " (number(log.appended)) },
        ),
        (lang.pick("Retention", "保留时长"), html! { (retention) }),
        (lang.pick("Flush mode", "刷盘方式"), html! { span.mono { (status.flush) } }),
        (lang.pick("Not flushed yet", "尚未刷盘"), size(log.appended, log.flushed)),
        (lang.pick("Connections", "连接数"), html! { (clients) }),
    ];
    panel(lang.pick("Storage and clients", "存储与客户端"), facts(&rows))
}

fn bucket(lang: Lang, state: &BucketState) -> Markup {
    let access =
        if state.up { lang.pick("Readable", "可读") } else { lang.pick("Not readable", "不可读") };
    let rows = [
        (lang.pick("Bucket", "存储桶"), html! { (access) }),
        (lang.pick("Stored", "已存储"), html! { (format::bytes(state.stored_bytes)) }),
        (lang.pick("Upload backlog", "待上传"), html! { (format::bytes(state.backlog_bytes)) }),
        (lang.pick("Failed requests since startup", "启动以来失败的请求"), number(state.errors)),
        (lang.pick("Missing or damaged objects", "缺失或损坏的对象"), number(state.damaged_objects)),
    ];
    panel(lang.pick("Object storage", "对象存储"), facts(&rows))
}

fn transfer_panel(cx: &Context, status: &Status, state: Condition, addrs: &str) -> Markup {
    let (lang, id) = (cx.lang, status.node.as_str());
    let is_leader = status.is_ready_leader();
    let label = if is_leader {
        tr!(lang, "Hand over to the most up-to-date follower", "移交给进度最新的从节点")
    } else {
        tr!(lang, "Make {id} the leader", "将 {id} 设为主节点")
    };
    let fields = html! {
        input type="hidden" name=(if is_leader { "from" } else { "to" }) value=(id);
        button disabled[!is_leader && state != Condition::Follower] { (label) }
    };
    let arguments: &[&str] = if is_leader {
        &["transferLeader", "-a", addrs]
    } else {
        &["transferLeader", "--to", id, "-a", addrs]
    };
    let content = html! {
        p { (lang.pick("Moves leadership to a healthy follower without failing any sends.", "将主节点切换到正常的从节点，不会导致发送失败。")) }
        (cx.form("transfer", fields))
        (command(arguments))
    };
    panel(lang.pick("Transfer leadership", "切换主节点"), content)
}

fn drain_panel(cx: &Context, status: &Status, addrs: &str) -> Markup {
    let (lang, id) = (cx.lang, status.node.as_str());
    let is_draining = status.drained_in_ms.is_some();
    let text = match status.drained_in_ms.map(|ms| (ms, format::duration(lang, ms))) {
        None if status.voters.len() == 1 => tr!(
            lang,
            "Prepares a shutdown. This is the only node, so its clients have nowhere else to go.",
            "为停机做准备。这是唯一的节点，客户端无处可迁。"
        ),
        None => tr!(
            lang,
            "Moves leadership and clients away, so that the node can be stopped unnoticed.",
            "迁走主节点角色和客户端，使节点可以无感停机。"
        ),
        Some((0, _)) => tr!(lang, "{id} is drained and can be stopped.", "{id} 已排空，可以停机。"),
        Some((_, left)) => tr!(lang, "{id} can be stopped in {left}.", "{id} 将在 {left}后可以停机。"),
    };
    let fields = html! {
        input type="hidden" name="node" value=(id);
        input type="hidden" name="off" value=(is_draining);
        button { @if is_draining { (lang.pick("Cancel the drain", "取消排空")) } @else { (tr!(lang, "Drain {id}", "排空 {id}")) } }
    };
    let content = html! {
        p { (text) }
        (cx.form("drain", fields))
        (command(&["drain", id, if is_draining { "--off" } else { "--wait" }, "-a", addrs]))
    };
    panel(lang.pick("Drain", "排空"), content)
}

fn http_addr(lang: Lang, node: &Node) -> Result<&str, PageError> {
    let id = &node.id;
    let unknown = || {
        PageError::Unavailable(tr!(lang, "The HTTP address of {id} is unknown.", "{id} 的 HTTP 地址未知。"))
    };
    node.http.as_deref().ok_or_else(unknown)
}

/// Transfers leadership `to` a node, or away `from` one. If that one no longer leads, it refuses.
pub async fn transfer(cx: &Context) -> Result<Page, PageError> {
    let (lang, group) = (cx.lang, cx.group().await);
    let no_leader = || PageError::Unavailable(tr!(lang, "The group has no leader.", "该组没有主节点。"));
    let from = cx.param("from").or(group.health().leader.map(|(id, _)| id)).ok_or_else(no_leader)?;
    let to = cx.param("to").map(|to| find(lang, &group, to)).transpose()?.map(|node| node.id.as_str());
    let path = format::url("/leader/transfer", &[("to", to.unwrap_or_default())]);
    cx.change_node(http_addr(lang, find(lang, &group, from)?)?, &path).await?;
    let message = match to {
        Some(to) => tr!(lang, "{to} is now the leader.", "{to} 现在是主节点。"),
        None => tr!(lang, "{from} has handed over leadership.", "{from} 已移交主节点角色。"),
    };
    Ok(done(lang, lang.pick("Leadership transferred", "主节点已切换"), &message, to.unwrap_or(from)))
}

/// Drains a node, or cancels its drain.
pub async fn drain(cx: &Context) -> Result<Page, PageError> {
    let (lang, group) = (cx.lang, cx.group().await);
    let node = find(lang, &group, cx.required("node")?)?;
    let (id, is_off) = (&node.id, cx.param("off") == Some("true"));
    cx.change_node(http_addr(lang, node)?, if is_off { "/drain?off=true" } else { "/drain" }).await?;
    Ok(if is_off {
        let message = tr!(lang, "{id} serves clients again.", "{id} 已恢复为客户端提供服务。");
        done(lang, lang.pick("Drain canceled", "已取消排空"), &message, id)
    } else {
        let message = tr!(
            lang,
            "{id} is draining. Its page shows when it can be stopped.",
            "{id} 正在排空。节点页面会显示何时可以停机。"
        );
        done(lang, lang.pick("Drain started", "已开始排空"), &message, id)
    })
}

fn done(lang: Lang, title: &str, message: &str, id: &str) -> Page {
    let body = html! {
        h1 { (title) }
        (notice(Tone::Good, message))
        p { a href={ "nodes/" (id) } { (tr!(lang, "Go to node {id}", "查看节点 {id}")) } }
    };
    Page::new(title, body)
}

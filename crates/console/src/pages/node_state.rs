//! A node's state in words, and the facts that its card and its page share.

use maud::{Markup, html};
use web::health::{Condition, Health};
use web::views::DiskSpace;

use crate::group::Node;
use crate::ui::widgets::{Tone, bar, or_unknown};
use crate::ui::{Lang, format};

/// A disk that is at least this full is highlighted.
const DISK_WARNING_PERCENT: u64 = 80;

/// A sentence about what is wrong with a node, if anything is.
pub fn problem(lang: Lang, node: &Node, state: Condition) -> Option<String> {
    let id = &node.id;
    Some(match state {
        Condition::Leader | Condition::Follower if node.is_http_unreachable => tr!(
            lang,
            "This node cannot reach the HTTP port of {id}, so the console lacks its events and cannot control it.",
            "此节点无法访问 {id} 的 HTTP 端口，因此控制台缺少其事件，也无法对其进行操作。"
        ),
        Condition::Leader | Condition::Follower | Condition::Leaderless => return None,
        Condition::Draining => tr!(lang, "{id} is draining before a shutdown.", "{id} 正在排空，准备停机。"),
        Condition::Leaving => tr!(lang, "{id} is leaving the group.", "{id} 正在退出该组。"),
        Condition::Learner => {
            tr!(
                lang,
                "{id} is joining the group, and does not vote yet.",
                "{id} 正在加入该组，暂不参与投票。"
            )
        }
        Condition::NotAdded => tr!(
            lang,
            "{id} is not a member. It waits for trireme admin addMember or replaceMember.",
            "{id} 还不是成员，正在等待 trireme admin addMember 或 replaceMember。"
        ),
        Condition::Removed => tr!(
            lang,
            "{id} no longer belongs to the group, and can be stopped.",
            "{id} 已不属于该组，可以停机。"
        ),
        Condition::Unlinked => {
            tr!(lang, "{id} and another follower cannot reach each other.", "{id} 与另一个从节点无法互通。")
        }
        Condition::PartialCopy => {
            tr!(lang, "{id} lacks old messages that the group retains.", "{id} 缺少该组仍保留的旧消息。")
        }
        Condition::DiskFull => tr!(lang, "The disk of {id} is full.", "{id} 的磁盘已满。"),
        Condition::CutOff => {
            tr!(lang, "{id} is running, but cut off from the leader.", "{id} 仍在运行，但与主节点失联。")
        }
        Condition::CatchingUp => {
            tr!(
                lang,
                "{id} is catching up, and serves no clients yet.",
                "{id} 正在追赶进度，暂不为客户端提供服务。"
            )
        }
        Condition::Fenced => tr!(
            lang,
            "{id} is fenced: its store is new or may have lost data, so it cannot vote until it has copied the log.",
            "{id} 已被隔离：其存储是新建的或可能丢失了数据，在复制完日志之前不能投票。"
        ),
        Condition::Halted => {
            tr!(lang, "{id} has halted and needs an operator.", "{id} 已停止工作，需要人工处理。")
        }
        Condition::Down => {
            tr!(lang, "{id} is down: nothing listens on its port.", "{id} 已宕机：其端口无人监听。")
        }
        Condition::Unresponsive => tr!(
            lang,
            "{id} is not responding: it is paused or hung, or the network does not reach it.",
            "{id} 没有响应：进程已暂停或卡住，或者网络不通。"
        ),
        Condition::Unknown => tr!(
            lang,
            "The state of {id} is unknown, because this console cannot reach its HTTP port.",
            "{id} 的状态未知，因为此控制台无法访问其 HTTP 端口。"
        ),
    })
}

/// How far a node's log is behind the leader's.
pub fn replication_lag(lang: Lang, health: &Health<'_>, node: &Node) -> Markup {
    if health.leader.is_some_and(|(id, _)| id == node.id) {
        return html! { span.muted { "–" } };
    }
    let is_silent = matches!(health.condition(&node.id), Condition::Down | Condition::Unresponsive);
    let entries = health.peer(&node.id).and_then(|peer| peer.lag_entries).filter(|_| !is_silent);
    let text = entries.map(|entries| match (entries, format::count(entries)) {
        (1, _) => tr!(lang, "1 entry", "1 条日志"),
        (_, count) => tr!(lang, "{count} entries", "{count} 条日志"),
    });
    or_unknown(lang, text)
}

pub fn disk_usage(lang: Lang, disk: Option<&DiskSpace>, is_full: bool) -> Markup {
    let usage = disk.map(|disk| {
        let (used, free) = (disk.used_percent, format::bytes(disk.available_bytes));
        let tone = match (is_full, used >= DISK_WARNING_PERCENT) {
            (true, _) => Tone::Bad,
            (false, true) => Tone::Warning,
            (false, false) => Tone::Plain,
        };
        html! { (tr!(lang, "{used}% used, {free} free", "已用 {used}%，剩余 {free}")) (bar(tone, used as f64, 100.0)) }
    });
    or_unknown(lang, usage)
}

/// When a node that does not respond was last seen, by this console or by another node.
pub fn last_seen_ms(health: &Health<'_>, node: &Node) -> Option<u64> {
    let member =
        health.leader_status().and_then(|status| status.members.iter().find(|member| member.id == node.id));
    member.and_then(|member| member.down_since_ms).max(node.seen_ms)
}

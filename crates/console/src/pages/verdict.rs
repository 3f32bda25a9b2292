//! The verdict at the top of the overview: one sentence about the group, and a list of what is wrong.

use maud::{Markup, html};
use protocol::perm;
use web::health::{AlarmKind, Condition, Health};
use web::views::Status;

use super::node_state;
use crate::context::Context;
use crate::group::Group;
use crate::group::terms::Term;
use crate::ui::widgets::Tone;
use crate::ui::{Lang, alarm, format};

/// Returns the sentence, and the markup that contains it.
pub fn render(cx: &Context, group: &Group, health: &Health<'_>, terms: &[Term<'_>]) -> (String, Markup) {
    let (lang, severity) = (cx.lang, health.severity());
    let problems: Vec<_> = group
        .nodes
        .iter()
        .filter_map(|node| node_state::problem(lang, node, health.condition(&node.id)))
        .collect();

    let rejection =
        health.leader_status().and_then(|status| rejection(lang, status)).or_else(|| wipe(lang, group));
    let since_ms = health.leader.and_then(|(_, number)| terms.iter().find(|term| term.number == number));
    let since_ms = since_ms.filter(|term| term.is_start_exact).map(|term| term.started_ms as i64);
    let (sentence, tone) = match health.leader {
        None => (leaderless(lang, health), Tone::Bad),
        Some((id, _)) => {
            let since = since_ms.map(|since_ms| format::short(since_ms, cx.now_ms));
            (led(lang, id, since, rejection, health), alarm::tone(severity))
        }
    };
    let markup = html! {
        section #verdict class={ "verdict " (tone.class()) } {
            h1 aria-live="polite" { (sentence) }
            p.muted { (alarm::severity_badge(lang, severity)) " " (details(cx, group, health, since_ms)) }
            @if !problems.is_empty() { ul { @for problem in &problems { li { (problem) } } } }
            (alarm::lists(lang, group.statuses()))
        }
    };
    (sentence, markup)
}

fn wipe(lang: Lang, group: &Group) -> Option<String> {
    let is_wiped = group.statuses().any(|status| status.has_alarm(AlarmKind::WritePermWiped));
    is_wiped.then(|| {
        tr!(
            lang,
            "Producers are routed away, because of wipeWritePerm.",
            "由于 wipeWritePerm，生产者不会被路由到该组。"
        )
    })
}

/// The reason that a leader turns clients away, which matters more than how many failures it survives.
fn rejection(lang: Lang, leader: &Status) -> Option<String> {
    let bits = leader.broker_permission.map_or(perm::READ_WRITE, |bits| bits as i32);
    if leader.own_disk_full {
        Some(tr!(lang, "Its disk is full, so sends are rejected.", "其磁盘已满，发送请求将被拒绝。"))
    } else if leader.disk_full {
        Some(tr!(
            lang,
            "Sends are rejected, because the quorum depends on a follower whose disk is full.",
            "多数派依赖于一个磁盘已满的从节点，发送请求将被拒绝。"
        ))
    } else if !perm::is_writable(bits) {
        Some(tr!(
            lang,
            "Sends are rejected, because brokerPermission is {bits}.",
            "brokerPermission 为 {bits}，发送请求将被拒绝。"
        ))
    } else if !perm::is_readable(bits) {
        Some(tr!(
            lang,
            "Consumers are rejected, because brokerPermission is {bits}.",
            "brokerPermission 为 {bits}，消费请求将被拒绝。"
        ))
    } else {
        None
    }
}

fn led(
    lang: Lang,
    id: &str,
    since: Option<String>,
    rejection: Option<String>,
    health: &Health<'_>,
) -> String {
    let leads = match since {
        Some(since) => tr!(lang, "{id} has been the leader since {since}.", "{id} 自 {since} 起担任主节点。"),
        None => tr!(lang, "{id} is the leader.", "{id} 是主节点。"),
    };
    let outlook = match health.quorum().failures_survived() {
        Some(0) if health.voters().len() == 1 => {
            tr!(
                lang,
                "It is the only node, so the group survives no failure.",
                "这是唯一的节点，无法承受任何故障。"
            )
        }
        Some(0) => tr!(lang, "The group survives no more failures.", "该组无法再承受任何节点故障。"),
        Some(1) => tr!(lang, "The group survives 1 more failure.", "该组还能承受 1 个节点故障。"),
        Some(count) => {
            tr!(lang, "The group survives {count} more failures.", "该组还能承受 {count} 个节点故障。")
        }
        None => tr!(
            lang,
            "It is unknown how many more failures the group survives.",
            "无法确定该组还能承受几个节点故障。"
        ),
    };
    let outlook = rejection.unwrap_or(outlook);
    tr!(lang, "{leads} {outlook}", "{leads}{outlook}")
}

fn leaderless(lang: Lang, health: &Health<'_>) -> String {
    let (total, needed) = (health.voters().len(), health.quorum().majority());
    let responding = health
        .count(|state| !matches!(state, Condition::Down | Condition::Unresponsive | Condition::Unknown));
    let voting = health.count(|state| state == Condition::Leaderless);
    // Only a closed port proves that a node is not serving clients on the other side of a partition.
    let may_serve_elsewhere =
        health.count(|state| matches!(state, Condition::Unresponsive | Condition::Unknown)) >= needed;
    if may_serve_elsewhere {
        tr!(
            lang,
            "No leader is reachable from here: {responding} of {total} nodes responding, {needed} needed. If this \
             node is only cut off, the others may still be serving.",
            "此节点无法联系到主节点：{total} 个节点中只有 {responding} 个响应，至少需要 {needed} 个。如果只是此节点失联，其他节点可能仍在提供服务。"
        )
    } else if voting < needed {
        tr!(
            lang,
            "No leader: only {voting} of {total} nodes can vote, and {needed} are needed. Sends are not acknowledged.",
            "没有主节点：{total} 个节点中只有 {voting} 个可以投票，至少需要 {needed} 个。发送请求不会得到确认。"
        )
    } else {
        tr!(lang, "No leader: an election is in progress.", "没有主节点：正在选举。")
    }
}

fn details(cx: &Context, group: &Group, health: &Health<'_>, since_ms: Option<i64>) -> String {
    let lang = cx.lang;
    let (healthy, total) = (health.safe_count(), health.voters().len());
    let mut parts: Vec<_> =
        group.local().map(|status| format!("{} / {}", status.cluster, status.group)).into_iter().collect();
    parts.extend(health.leader.map(|(_, term)| tr!(lang, "term {term}", "任期 {term}")));
    let elected = since_ms.map(|since_ms| format::relative(lang, since_ms, cx.now_ms));
    parts.extend(elected.map(|elected| tr!(lang, "elected {elected}", "{elected}当选")));
    parts.push(tr!(lang, "{healthy} of {total} nodes healthy", "{total} 个节点中 {healthy} 个正常"));
    parts.join(" · ")
}

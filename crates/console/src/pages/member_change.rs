//! The change of members in progress, as a panel on the overview.

use maud::{Markup, html};
use web::health::Health;
use web::views::{Change, ChangeStage, CommitlogOffsets};

use crate::context::Context;
use crate::group::{Group, Node};
use crate::ui::widgets::{Tone, bar, command, facts, or_unknown, panel, server_text};
use crate::ui::{Lang, format};

/// Renders nothing unless a change is in progress.
pub fn render(cx: &Context, group: &Group, health: &Health<'_>) -> Markup {
    let Some(change) = health.change() else { return html! {} };
    let lang = cx.lang;
    let mut rows = vec![
        (lang.pick("Stage", "阶段"), or_unknown(lang, stage(lang, change))),
        (lang.pick("Started", "开始于"), cx.time(change.started_ms as i64)),
    ];
    if change.stage == ChangeStage::Copying && change.add.is_some() {
        rows.push((lang.pick("Copied", "已复制"), or_unknown(lang, progress(lang, group, health, change))));
    }
    if let Some(reason) = &change.waits_for {
        rows.push((
            lang.pick("Waiting for", "正在等待"),
            server_text(lang, reason, "相关节点满足进入下一阶段的条件"),
        ));
    }
    let content = html! { (facts(&rows)) (command(&["members", "-a", &group.http_addrs()])) };
    html! { div #member-change { (panel(&title(lang, change), content)) } }
}

fn title(lang: Lang, change: &Change) -> String {
    match (&change.add, &change.remove) {
        (Some(new), Some(old)) => tr!(lang, "Replacing {old} with {new}", "正在用 {new} 替换 {old}"),
        (Some(new), None) => tr!(lang, "Adding {new}", "正在添加 {new}"),
        (None, Some(old)) => tr!(lang, "Removing {old}", "正在移除 {old}"),
        (None, None) => tr!(lang, "Changing members", "正在变更成员"),
    }
}

fn stage(lang: Lang, change: &Change) -> Option<String> {
    match change.stage {
        ChangeStage::Copying => {
            change.add.as_ref().map(|id| tr!(lang, "{id} is copying the log", "{id} 正在复制日志"))
        }
        ChangeStage::Leaving => change
            .remove
            .as_ref()
            .map(|id| tr!(lang, "{id} is handing over its clients", "{id} 正在移交其客户端")),
        ChangeStage::Canceling => {
            change.remove.as_ref().map(|id| tr!(lang, "Adding {id} was canceled", "已取消添加 {id}"))
        }
        ChangeStage::Unknown => None,
    }
}

/// `None` unless both the leader and the learner respond.
fn progress(lang: Lang, group: &Group, health: &Health<'_>, change: &Change) -> Option<Markup> {
    let learner = group.node(change.add.as_ref()?).and_then(Node::status)?;
    let (copied, total) = copied_bytes(&health.leader_status()?.commitlog, &learner.commitlog);
    let (copied_text, total_text) = (format::bytes(copied), format::bytes(total));
    Some(html! {
        (tr!(lang, "{copied_text} of {total_text}", "{copied_text}，共 {total_text}"))
        (bar(Tone::Plain, copied as f64, total as f64))
    })
}

/// How much of the leader's log the learner has, and the size of that log. Offsets are the same on all nodes.
fn copied_bytes(leader: &CommitlogOffsets, learner: &CommitlogOffsets) -> (u64, u64) {
    let total = leader.appended.saturating_sub(leader.min);
    (learner.appended.saturating_sub(leader.min).min(total), total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_counts_from_the_start_of_the_leaders_log() {
        let log = |min, appended| CommitlogOffsets { min, appended, ..CommitlogOffsets::default() };
        let copied = [0, 700, 1_100].map(|appended| copied_bytes(&log(600, 1_000), &log(0, appended)));
        assert_eq!(copied, [(0, 400), (100, 400), (400, 400)]);
    }
}

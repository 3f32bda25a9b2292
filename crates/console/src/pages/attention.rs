//! The overview's list of troubled consumer groups and broker groups.

use maud::{Markup, Render, html};
use protocol::command::catalog::{GroupPage, GroupSummary};

use super::cluster;
use super::listing::{LAG_WARNING_MS, group_link};
use crate::group::cluster::Survey;
use crate::group::digest::Digest;
use crate::ui::widgets::{Tone, badge, panel, user_text};
use crate::ui::{Lang, format};

const GROUPS_MAX: usize = 8;

/// Renders nothing if all is well.
pub fn render(lang: Lang, digest: Option<&Digest>) -> Markup {
    let lines = match digest {
        Some(digest) => {
            [broker_groups(lang, &digest.cluster), consumer_groups(lang, digest.consumers.as_ref())].concat()
        }
        None => vec![
            lang.pick(
                "Consumer groups and other broker groups are not checked yet.",
                "尚未检查消费者组和其他 Broker 组。",
            )
            .render(),
        ],
    };
    let list = html! { ul.lines { @for line in &lines { li { (line) } } } };
    html! { @if !lines.is_empty() { div #attention { (panel(lang.pick("Needs attention", "需要关注"), list)) } } }
}

fn broker_groups(lang: Lang, survey: &Survey) -> Vec<Markup> {
    let missing = survey.missing.iter().map(|name| (name, cluster::missing_badge(lang)));
    let unhealthy = survey.groups.iter().filter(|(_, group)| group.health().severity().is_some());
    let troubled = missing.chain(unhealthy.map(|(name, group)| (name, cluster::health_badge(lang, group))));
    let kind = lang.pick("Broker group ", "Broker 组 ");
    let lines =
        troubled.map(|(name, label)| html! { (kind) a href="cluster" { (user_text(name)) } " " (label) });
    lines.chain((!survey.is_listed).then(|| cluster::unlisted(lang).render())).collect()
}

fn consumer_groups(lang: Lang, page: Option<&GroupPage>) -> Vec<Markup> {
    let Some(page) = page else {
        return vec![lang.pick("The consumer groups could not be checked.", "未能检查消费者组。").render()];
    };
    let mut lines: Vec<_> = page.groups.iter().filter_map(|group| trouble(lang, group)).collect();
    if lines.len() > GROUPS_MAX || page.total > page.groups.len() as u64 {
        lines.truncate(GROUPS_MAX);
        let text =
            lang.pick("This list is partial. Show all consumer groups", "此列表不完整，查看所有消费者组");
        lines.push(html! { a href="groups?sort=lag" { (text) } });
    }
    lines
}

fn trouble(lang: Lang, group: &GroupSummary) -> Option<Markup> {
    let has_conflict = group.has_conflict == Some(true);
    let is_overdue = group.lag.age_ms.is_none_or(|age_ms| age_ms >= LAG_WARNING_MS);
    let lag = group.lag.messages.filter(|messages| *messages > 0 && is_overdue).map(format::count);
    let age = group.lag.age_ms.map(|age_ms| format::duration(lang, age_ms.unsigned_abs()));
    (has_conflict || lag.is_some()).then(|| html! {
        (lang.pick("Consumer group ", "消费者组 ")) (group_link(&group.name))
        @if has_conflict { " " (badge(Tone::Bad, lang.pick("conflicting subscriptions", "订阅关系不一致"))) }
        @if let Some(lag) = lag {
            " " (badge(Tone::Warning, &tr!(lang, "lag of {lag}", "堆积 {lag} 条")))
            @if let Some(age) = age { " " (tr!(lang, "The oldest message has waited for {age}.", "最早的消息已等待 {age}。")) }
            @if group.members == Some(0) { " " (lang.pick("No member is online.", "没有在线成员。")) }
        }
    })
}

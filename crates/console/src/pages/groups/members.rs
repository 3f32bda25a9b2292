//! The members of a consumer group, and what each of them subscribes to.

use maud::{Markup, html};
use protocol::command::catalog::{ClientSummary, GroupDetails, SubscriptionSet};
use protocol::subscription;

use crate::context::Context;
use crate::pages::listing;
use crate::ui::widgets::{self, Tone, badge, notice, or_unknown, user_text};
use crate::ui::{Lang, format};

/// The content of the panel about a group's members.
pub fn section(cx: &Context, group: &GroupDetails) -> Markup {
    let lang = cx.lang;
    let columns = lang.pick(
        ["Client", "Address", "Language", "Version", "Subscription"],
        ["客户端", "地址", "语言", "版本", "订阅关系"],
    );
    let rows = html! { @for member in &group.members { (row(lang, member, &group.subscription_sets)) } };
    html! {
        @if group.summary.members.is_none() {
            (notice(Tone::Warning, listing::clients_incomplete(lang)))
        } @else if group.member_count == 0 {
            (widgets::empty(
                lang.pick("No member is online", "没有在线成员"),
                lang.pick("Messages wait until a consumer of this group starts.", "消息会一直等待，直到此组的消费者启动。"),
            ))
        }
        @if group.member_count > 0 {
            (sets(lang, &group.subscription_sets))
            (widgets::table(lang.pick("Members", "成员"), &columns, rows))
            (cx.pager_of("members", group.member_count as usize))
        }
    }
}

fn row(lang: Lang, member: &ClientSummary, sets: &[SubscriptionSet]) -> Markup {
    let set = sets.iter().position(|set| set.client_ids.contains(&member.client_id));
    html! { tr { (listing::client_cells(member)) td { (or_unknown(lang, set.map(set_label))) } } }
}

/// The letter that stands for a subscription set. All but the most common one are marked as trouble.
fn set_label(index: usize) -> Markup {
    let letter = ('A'..='Z').nth(index).unwrap_or('?');
    badge(if index == 0 { Tone::Plain } else { Tone::Bad }, &letter.to_string())
}

fn sets(lang: Lang, sets: &[SubscriptionSet]) -> Markup {
    html! {
        div.cards {
            @for (index, set) in sets.iter().enumerate() {
                @let members = format::count(set.members);
                div.subscription {
                    h3 {
                        (lang.pick("Subscription", "订阅关系")) " " (set_label(index)) " "
                        span.muted {
                            @if set.members == 1 { (lang.pick("1 member", "1 个成员")) }
                            @else { (tr!(lang, "{members} members", "{members} 个成员")) }
                        }
                    }
                    (subscriptions(lang, set))
                }
            }
        }
    }
}

fn subscriptions(lang: Lang, set: &SubscriptionSet) -> Markup {
    let omitted = format::count(set.omitted);
    html! {
        ul.lines {
            @for one in &set.subscriptions {
                li {
                    (user_text(&one.topic)) " "
                    @if one.expression_type == subscription::SQL92 { span.muted { "SQL92 " } }
                    code { (user_text(&one.expression)) }
                }
            }
            @if set.omitted > 0 {
                li.muted { (tr!(lang, "Topics not shown: {omitted}", "另有 {omitted} 个主题未显示")) }
            } @else if set.subscriptions.is_empty() {
                li.muted { (lang.pick("No topics", "没有订阅主题")) }
            }
        }
    }
}

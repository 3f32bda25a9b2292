//! One consumer group: its lag by topic and queue, its members and its settings.

use maud::{Markup, Render, html};
use protocol::command::catalog::GroupDetails;

use super::query::describe;
use super::{edit, lite, members, parts, reset};
use crate::context::Context;
use crate::page::{Page, PageError};
use crate::pages::listing::{self, REFRESH_MS, yes_or_no};
use crate::pages::owners::Owners;
use crate::ui::widgets::{self, Tone, badge, notice, panel, user_text};
use crate::ui::{Lang, format};

pub async fn page(cx: &Context, name: &str) -> Result<Page, PageError> {
    let (group, lang) = (describe(cx, name).await?, cx.lang);
    let owners = Owners::ask(cx, &group).await;
    let lite = lite::section(cx, &group).await;
    let body = html! {
        div.heading {
            h1 { span.muted { (lang.pick("Group", "消费者组")) } " " (user_text(name)) }
            (parts::badges(lang, &group.summary))
            div.toolbar { a.button href=(parts::dead_letters_url(name)) { (lang.pick("Dead letters", "死信")) } }
        }
        div.stack { (warnings(lang, &group)) (totals(lang, &group)) }
        (panel(lang.pick("Topics", "主题"), topics(cx, &group)))
        (panel(lang.pick("Members", "成员"), members::section(cx, &group)))
        @if let Some(lite) = &lite { (panel(lang.pick("Lite topics", "轻量主题"), lite)) }
        @else if group.queue_count > 0 { (panel(lang.pick("Queues", "队列"), queues(cx, &group, &owners))) }
        div.columns {
            (panel(lang.pick("Settings", "配置"), settings(lang, &group)))
            @if lite.is_none() { (panel(lang.pick("Reset offsets", "重置位点"), reset::form(cx, &group))) }
            (panel(lang.pick("Change", "修改"), edit::change_form(cx, &group.config)))
            (panel(lang.pick("Delete", "删除"), edit::delete_form(cx, name)))
        }
        (listing::rates_note(lang, &group.silent_nodes))
    };
    Ok(Page::new(name, body).live(REFRESH_MS))
}

fn warnings(lang: Lang, group: &GroupDetails) -> Markup {
    html! {
        @if group.summary.has_conflict == Some(true) {
            (notice(Tone::Bad, lang.pick(
                "The members subscribe differently, so messages may be skipped or never consumed. Give every member \
                 the same topics and filters, or move some to a group of their own. The list of members shows the \
                 differences.",
                "成员的订阅关系不一致，消息可能被跳过或一直无人消费。请让所有成员订阅相同的主题和过滤条件，\
                 或将部分成员移到单独的消费者组。差异见成员列表。",
            )))
        }
        @if !group.summary.is_enabled {
            (notice(Tone::Warning, lang.pick(
                "The group may not consume, because consumeEnable is false.",
                "consumeEnable 为 false，此消费者组无法消费。",
            )))
        }
    }
}

fn totals(lang: Lang, group: &GroupDetails) -> Markup {
    let summary = &group.summary;
    let mut tiles = vec![
        (lang.pick("Lag (messages)", "堆积（条）"), listing::lag_messages(lang, summary.lag)),
        (lang.pick("Oldest waiting", "最长等待"), listing::lag_age(lang, summary.lag)),
        (lang.pick("Rate", "消费速率"), format::rate(lang, summary.rate).render()),
        (lang.pick("Members", "在线成员"), listing::count(lang, summary.members)),
        (lang.pick("Dead letters", "死信"), parts::dead_letters(summary)),
    ];
    if summary.lag.in_flight > 0 {
        tiles.push((
            lang.pick("Popped, not acknowledged", "已 Pop 未确认"),
            format::count(summary.lag.in_flight).render(),
        ));
    }
    widgets::stats(&tiles)
}

fn topics(cx: &Context, group: &GroupDetails) -> Markup {
    let (lang, hidden) = (cx.lang, format::count(group.hidden_topics));
    let max = listing::lag_max(group.topics.iter().map(|progress| progress.lag));
    let rows = html! {
        @for progress in &group.topics {
            tr {
                th.name scope="row" {
                    (listing::topic_link(&progress.topic))
                    @if progress.is_forbidden { " " (badge(Tone::Warning, lang.pick("forbidden", "禁止消费"))) }
                }
                (listing::lag_cells(lang, progress.lag, max))
                td.num { (listing::rate(lang, progress.rate)) }
            }
        }
    };
    let [topic, rate] = lang.pick(["Topic", ">Rate"], ["主题", ">消费速率"]);
    let columns = [&[topic][..], &listing::lag_columns(lang), &[rate]].concat();
    html! {
        @if group.topic_count > 0 {
            (widgets::table(lang.pick("Topics", "主题"), &columns, rows))
            (cx.pager_of("topics", group.topic_count as usize))
        } @else if group.hidden_topics == 0 {
            (widgets::empty(
                lang.pick("The group has not consumed anything yet", "此消费者组还没有消费过消息"),
                lang.pick("Start a consumer that subscribes to a topic.", "请启动一个订阅了主题的消费者。"),
            ))
        }
        @if group.hidden_topics > 0 {
            p.muted { (tr!(
                lang,
                "The totals include topics that you may not see ({hidden}).",
                "合计中包含 {hidden} 个你无权查看的主题。"
            )) }
        }
    }
}

fn queues(cx: &Context, group: &GroupDetails, owners: &Owners) -> Markup {
    let (lang, pops) = (cx.lang, group.summary.lag.in_flight > 0);
    let rows = html! {
        @for queue in &group.queues {
            tr {
                td.name { (user_text(&queue.topic)) }
                th.num scope="row" { (queue.queue_id) }
                td.name.owner { (owners.render(lang, &queue.topic, queue.queue_id)) }
                (listing::lag_cells(lang, queue.lag, group.queue_lag_max))
                @if pops { td.num { (format::count(queue.lag.in_flight)) } }
                td.num { (queue.consumer_offset.map_or_else(listing::dash, |offset| format::count(offset).render())) }
                td.num { (format::count(queue.max_offset)) }
            }
        }
    };
    let mut columns = lang.pick(["Topic", ">Queue", "Owner"], ["主题", ">队列", "所属成员"]).to_vec();
    columns.extend(listing::lag_columns(lang));
    columns.extend(pops.then_some(lang.pick(">In flight", ">未确认")));
    columns.extend(lang.pick([">Consumer offset", ">Max offset"], [">消费位点", ">最大位点"]));
    html! {
        (widgets::table(lang.pick("Queues", "队列"), &columns, rows))
        (owners.silent_note(lang))
        (cx.pager_of("queues", group.queue_count as usize))
    }
}

fn settings(lang: Lang, group: &GroupDetails) -> Markup {
    let config = &group.config;
    let mut rows = vec![
        (lang.pick("May consume", "允许消费"), yes_or_no(lang, config.consume_enable)),
        (lang.pick("May broadcast", "允许广播"), yes_or_no(lang, config.consume_broadcast_enable)),
        // An orderly listener does not set this, so a plain "in order: no" would mislead.
        ("consumeMessageOrderly", html! { code { (config.consume_message_orderly) } }),
        (lang.pick("Maximum retries", "最大重试次数"), format::count(config.retry_max_times).render()),
        (lang.pick("Retry queues", "重试队列数"), format::count(config.retry_queue_nums).render()),
    ];
    let consume_type = group.consume_type.as_deref().map(|name| match name {
        "CONSUME_PASSIVELY" => lang.pick("push", "推送"),
        "CONSUME_ACTIVELY" => lang.pick("pull", "拉取"),
        "CONSUME_POP" => lang.pick("pop", "Pop"),
        other => other,
    });
    rows.extend(consume_type.map(|name| (lang.pick("Consumer type", "消费方式"), user_text(name))));
    rows.extend(
        group.consume_from_where.as_deref().map(|name| (lang.pick("Starts at", "起始位置"), user_text(name))),
    );
    rows.extend(config.attributes.iter().map(|(name, value)| (name.as_str(), user_text(value))));
    widgets::facts(&rows)
}

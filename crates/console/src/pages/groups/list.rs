//! The list of consumer groups.

use maud::{Markup, html};
use protocol::command::catalog::{GroupPage, GroupSummary, ListGroups};

use super::{edit, parts};
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::listing::{self, LIMIT, REFRESH_MS};
use crate::ui::widgets::{self, Tone, badge, or_unknown};
use crate::ui::{Lang, format};

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let query = ListGroups {
        filter: cx.param("filter").map(str::to_owned),
        with_internal: cx.param("all").is_some(),
        by_lag: cx.param("sort") == Some("lag"),
        start: listing::start(cx, "page")?,
        limit: LIMIT,
    };
    let list = cx.admin().list_groups_at(NODE, &query).await?;
    let (lang, title) = (cx.lang, cx.lang.pick("Consumer groups", "消费者组"));
    let controls = html! {
        (listing::checkbox(cx, "all", lang.pick("System groups", "系统消费者组")))
        @if query.by_lag { input type="hidden" name="sort" value="lag"; }
    };
    let body = html! {
        div.heading {
            h1 { (title) " " span.muted { (format::count(list.total)) } }
            (listing::tabs(cx, "sort", &[("", lang.pick("By name", "按名称")), ("lag", lang.pick("By lag", "按堆积"))]))
            (listing::search(cx, lang.pick("Group name", "消费者组名称"), controls))
        }
        details.panel { summary { (lang.pick("Create a group", "创建消费者组")) } (edit::create_form(cx)) }
        div.panel {
            @if list.total > 0 { (table(cx, &list)) }
            @else if query.filter.is_some() { (listing::no_match(cx)) }
            @else { (empty(cx)) }
        }
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

fn empty(cx: &Context) -> Markup {
    let lang = cx.lang;
    let hint = html! {
        p { (lang.pick(
            "A group appears when its first consumer starts. You can also create one:",
            "第一个消费者启动后，其消费者组就会出现。也可以手动创建：",
        )) }
        (cx.command(&["updateSubGroup", "-c", &listing::cluster(cx), "-g", "NAME"]))
        @if cx.user().is_some() {
            p { (lang.pick(
                "You see the groups on which your user has the permission Get.",
                "这里只显示当前用户拥有 Get 权限的消费者组。",
            )) }
        }
    };
    widgets::empty(lang.pick("No consumer groups to show", "没有可显示的消费者组"), hint)
}

fn table(cx: &Context, list: &GroupPage) -> Markup {
    let (lang, max) = (cx.lang, listing::lag_max(list.groups.iter().map(|group| group.lag)));
    let rows = html! {
        @for group in &list.groups {
            tr {
                th.name scope="row" { (listing::group_link(&group.name)) (parts::badges(lang, group)) }
                (listing::lag_cells(lang, group.lag, max))
                td.num { (listing::rate(lang, group.rate)) }
                td.num { (listing::count(lang, group.members)) }
                td.num { (parts::dead_letters(group)) }
                td.num { (subscriptions(lang, group)) }
            }
        }
    };
    let rest = lang.pick(
        [">Rate", ">Members", ">Dead letters", ">Subscriptions"],
        [">消费速率", ">在线成员", ">死信", ">订阅关系"],
    );
    let columns = [&[lang.pick("Group", "消费者组")][..], &listing::lag_columns(lang), &rest].concat();
    html! {
        (widgets::table(lang.pick("Consumer groups", "消费者组"), &columns, rows))
        (cx.pager(list.total as usize))
        (listing::rates_note(lang, &list.silent_nodes))
    }
}

fn subscriptions(lang: Lang, group: &GroupSummary) -> Markup {
    let describe = |has_conflict| match group.members {
        _ if has_conflict => badge(Tone::Bad, lang.pick("conflicting", "不一致")),
        Some(0) => listing::dash(),
        _ => html! { span.muted { (lang.pick("consistent", "一致")) } },
    };
    or_unknown(lang, group.has_conflict.map(describe))
}

//! The list of topics, with the form that creates one.

use maud::{Markup, html};
use protocol::command::catalog::{ListTopics, TopicPage, TopicSummary};
use protocol::names::TOPIC_CHARS_MAX;
use protocol::route::TopicConfig;

use super::parts;
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::listing::{self, LIMIT, REFRESH_MS};
use crate::ui::format;
use crate::ui::widgets::{self, user_text};

/// The number of queues that `updateTopic` gives a topic by default.
const DEFAULT_QUEUES: i32 = 8;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let query = ListTopics {
        filter: cx.param("filter").map(str::to_owned),
        with_internal: cx.param("all").is_some(),
        start: listing::start(cx, "page")?,
        limit: LIMIT,
        ..ListTopics::default()
    };
    let list = cx.admin().list_topics_at(NODE, &query).await?;
    let (lang, title) = (cx.lang, cx.lang.pick("Topics", "主题"));
    let all = listing::checkbox(
        cx,
        "all",
        lang.pick("System, retry and dead-letter topics", "系统、重试和死信主题"),
    );
    let body = html! {
        div.heading {
            h1 { (title) " " span.muted { (format::count(list.total)) } }
            (listing::search(cx, lang.pick("Topic name", "主题名称"), all))
        }
        details.panel open[list.total == 0 && query.filter.is_none()] {
            summary { (lang.pick("Create a topic", "创建主题")) }
            (create_form(cx))
        }
        div.panel {
            @if list.total == 0 { (empty(cx, &list)) } @else { (table(cx, &list)) }
        }
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

fn empty(cx: &Context, list: &TopicPage) -> Markup {
    let (lang, hidden) = (cx.lang, format::count(list.hidden));
    match cx.param("filter") {
        Some(_) if list.hidden == 0 => listing::no_match(cx),
        Some(_) => widgets::empty(
            lang.pick("Only system, retry or dead-letter topics match", "只有系统、重试或死信主题符合条件"),
            html! { a href=(cx.url_with(&[("all", "1")])) { (tr!(lang, "Show them ({hidden})", "显示这 {hidden} 个主题")) } },
        ),
        None if cx.user().is_some() => widgets::empty(
            lang.pick("No topics to show", "没有可显示的主题"),
            lang.pick(
                "You see the topics on which your user has the permission Get. Create one, or ask for access.",
                "这里只显示当前用户拥有 Get 权限的主题。请创建主题，或申请权限。",
            ),
        ),
        None => widgets::empty(
            lang.pick("No topics yet", "还没有主题"),
            lang.pick("Create the first one above.", "请在上方创建第一个主题。"),
        ),
    }
}

fn table(cx: &Context, list: &TopicPage) -> Markup {
    let columns = cx.lang.pick(
        ["Topic", ">Messages", ">In", ">Out", ">Last message", ">Groups", ">Queues", "Type", "Permission"],
        ["主题", ">消息数", ">生产速率", ">消费速率", ">最新消息", ">消费者组", ">队列数", "类型", "权限"],
    );
    html! {
        (widgets::table(cx.lang.pick("Topics", "主题"), &columns, html! { @for topic in &list.topics { (row(cx, topic)) } }))
        (cx.pager(list.total as usize))
        (listing::rates_note(cx.lang, &list.silent_nodes))
    }
}

fn row(cx: &Context, topic: &TopicSummary) -> Markup {
    let lang = cx.lang;
    html! {
        tr {
            th.name scope="row" { (listing::topic_link(&topic.name)) " " (parts::kind_badge(lang, topic.kind)) }
            td.num { (format::count(topic.messages)) }
            td.num { (parts::in_rate(lang, topic)) }
            td.num { (listing::rate(lang, topic.out_rate)) }
            td.num { (parts::last_message(cx, topic.messages, topic.last_store_ms)) }
            td.num { (format::count(topic.groups)) }
            td.num { (parts::queues(lang, topic)) }
            td { (topic.message_type.as_deref().map_or_else(listing::dash, user_text)) }
            td.nowrap { (parts::permission(lang, topic.perm)) }
        }
    }
}

fn create_form(cx: &Context) -> Markup {
    let lang = cx.lang;
    let example = TopicConfig {
        topic_name: "NAME".to_owned(),
        read_queue_nums: DEFAULT_QUEUES,
        write_queue_nums: DEFAULT_QUEUES,
        ..TopicConfig::default()
    };
    let fields = html! {
        div.fields {
            label.wide {
                (lang.pick("Name (letters, digits, _ and -)", "名称（字母、数字、_ 和 -）"))
                input name="name" required maxlength=(TOPIC_CHARS_MAX) autocomplete="off" spellcheck="false";
            }
            (parts::fields(lang, &example))
            label {
                (lang.pick("Message type", "消息类型"))
                select name="type" { @for name in parts::MESSAGE_TYPES { option { (name) } } }
            }
            button.primary { (lang.pick("Create", "创建")) }
        }
    };
    html! {
        (cx.form("create-topic", fields))
        (parts::update_command(cx, &example, Some("NORMAL")))
    }
}

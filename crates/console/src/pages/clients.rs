//! The producers and consumers that are connected to any node of the group.

use maud::{Markup, html};
use protocol::command::catalog::{ClientPage, ClientSummary, ListClients};

use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::listing::{self, LIMIT, REFRESH_MS};
use crate::ui::widgets::{self, Tone, notice, user_text};
use crate::ui::{Lang, format};

/// Serves `clients`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let role = cx.param("role");
    let query = ListClients {
        filter: cx.param("filter").map(str::to_owned),
        without_producers: role == Some("consumer"),
        without_consumers: role == Some("producer"),
        start: listing::start(cx, "page")?,
        limit: LIMIT,
    };
    let list = cx.admin().list_clients_at(NODE, &query).await?;
    let (lang, title) = (cx.lang, cx.lang.pick("Clients", "客户端"));
    let roles = [
        ("", lang.pick("All", "全部")),
        ("producer", lang.pick("Producers", "生产者")),
        ("consumer", lang.pick("Consumers", "消费者")),
    ];
    let keep_role = html! { @if let Some(role) = role { input type="hidden" name="role" value=(role); } };
    let body = html! {
        div.heading {
            h1 { (title) " " span.muted { (format::count(list.total)) } }
            (listing::tabs(cx, "role", &roles))
            (listing::search(cx, lang.pick("Id, address or group", "ID、地址或组"), keep_role))
        }
        div.panel {
            @if !list.is_complete { (notice(Tone::Warning, listing::clients_incomplete(lang))) }
            @if list.total > 0 { (table(cx, &list)) }
            @else if query.filter.is_some() { (listing::no_match(cx)) }
            @else {
                (widgets::empty(lang.pick("No clients to show", "没有可显示的客户端"), lang.pick(
                    "A producer or consumer appears with its first heartbeat, at most 30 seconds after it starts.",
                    "生产者或消费者发送第一次心跳后就会出现，最迟在启动后 30 秒。",
                )))
            }
            @if !list.shows_producers {
                p.muted { (lang.pick(
                    "You see the consumers of the groups on which your user has the permission Get. To see producers, \
                     it needs Get on the cluster.",
                    "这里只显示当前用户拥有 Get 权限的消费者组的消费者。查看生产者需要集群的 Get 权限。",
                )) }
            }
        }
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

fn table(cx: &Context, list: &ClientPage) -> Markup {
    let columns = cx.lang.pick(
        ["Client", "Address", "Language", "Version", "Groups"],
        ["客户端", "地址", "语言", "版本", "所属组"],
    );
    let rows = html! {
        @for client in &list.clients { tr { (listing::client_cells(client)) td.prose { (groups(cx.lang, client)) } } }
    };
    html! {
        (widgets::table(cx.lang.pick("Clients", "客户端"), &columns, rows))
        (cx.pager(list.total as usize))
    }
}

fn groups(lang: Lang, client: &ClientSummary) -> Markup {
    let omitted = format::count(client.omitted_groups);
    html! {
        ul.lines {
            @for group in &client.producer_groups {
                li { span.muted { (lang.pick("producer", "生产者")) } " " (user_text(group)) }
            }
            @for group in &client.consumer_groups {
                li { span.muted { (lang.pick("consumer", "消费者")) } " " (listing::group_link(group)) }
            }
            @if client.omitted_groups > 0 { li.muted { (tr!(lang, "and {omitted} more", "另有 {omitted} 个")) } }
        }
    }
}

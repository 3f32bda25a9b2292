//! The effective properties of the hosting node.

use maud::html;

use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::ui::widgets::{empty, table, user_text};

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, status) = (cx.lang, cx.host().status());
    let listing = cx.admin().broker_config_at(NODE).await?;
    let filter = cx.param("q").unwrap_or_default();
    let properties =
        listing.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    let mut properties: Vec<_> =
        properties.filter(|(name, _)| name.to_lowercase().contains(&filter.to_lowercase())).collect();
    properties.sort_by_key(|(name, _)| name.to_lowercase());
    let rows = html! {
        @for (name, value) in &properties { tr { th.mono scope="row" { (name) } td.mono.prose { @if is_secret(name) { span.muted { (lang.pick("not shown, even if set", "即使已设置也不显示")) } } @else { (user_text(value)) } } } }
    };
    let id = &status.node;
    let title = tr!(lang, "Configuration of {id}", "{id} 的配置");
    let body = html! {
        div.heading {
            h1 { (title) }
            div.toolbar { a.button href={ "nodes/" (id) } { (tr!(lang, "Node {id}", "节点 {id}")) } }
        }
        section.panel {
            form.fields action="configuration" {
                label { (lang.pick("Name contains", "名称包含")) input type="search" name="q" value=(filter); }
                button { (lang.pick("Filter", "筛选")) }
            }
            @if properties.is_empty() {
                (empty(lang.pick("No matching property", "没有匹配的配置项"), lang.pick("Try a shorter filter.", "请尝试更短的关键字。")))
            } @else {
                (table(&title, &[lang.pick("Property", "配置项"), lang.pick("Value", "值")], rows))
            }
            (cx.command(&["getBrokerConfig", "-b", &status.remoting]))
        }
    };
    Ok(Page::new(title, body))
}

/// The broker lists these properties with an empty value, which would read as "not set".
fn is_secret(name: &str) -> bool {
    ["Secret", "Password", "AuthenticationUser"].iter().any(|suffix| name.ends_with(suffix))
}

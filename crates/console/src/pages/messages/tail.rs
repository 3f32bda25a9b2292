//! The live tail: a topic's newest messages, on a page that updates itself.

use maud::html;

use super::listing::Listing;
use crate::context::{Context, PAGE_SIZE};
use crate::page::{Page, PageError};
use crate::pages::listing::topic_link;
use crate::ui::widgets::empty;

const REFRESH_MS: u64 = 1_000;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, topic) = (cx.lang, cx.required("topic")?);
    let listing = Listing::read(cx, topic, None).await?;
    let title = lang.pick("Live tail", "实时跟踪");
    let body = html! {
        div.heading { h1 { (title) } (topic_link(topic)) }
        div.panel {
            @if listing.total == 0 {
                (empty(lang.pick("Waiting for messages", "正在等待消息"), ""))
            } @else {
                (super::table(cx, &listing))
            }
            p.muted { (tr!(
                lang,
                "The newest {PAGE_SIZE} messages in this broker group, updated every second. The command skips none:",
                "此 Broker 组中最新的 {PAGE_SIZE} 条消息，每秒更新。如需逐条查看，请使用命令："
            )) }
            (cx.command(&["tail", "-t", topic]))
        }
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

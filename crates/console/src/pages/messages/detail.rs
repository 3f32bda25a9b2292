//! The page of one message, and the download of its body.

use client::StoredMessage;
use maud::{Markup, html};
use protocol::message::sys_flag;

use super::content::{self, BodyFormat, SHOWN_BYTES_MAX, clip, real_topic};
use super::listing::denial;
use crate::context::{Context, NODE};
use crate::page::{Download, Page, PageError};
use crate::ui::format;
use crate::ui::widgets::{self, Tone, badge, facts, notice, panel, user_text, visible};

pub fn page(cx: &Context, message: &StoredMessage) -> Page {
    let (lang, head) = (cx.lang, &message.head);
    let (offset_id, topic) = (head.offset_msg_id(), real_topic(message));
    let may_read = cx.may_read(topic).is_ok();
    let title = lang.pick("Message", "消息");
    let body = html! {
        div.heading {
            h1 { (title) " " span.muted { (user_text(&clip(&head.msg_id()))) } }
            div.toolbar {
                a.button.primary href=(format::url("why", &[("id", &offset_id)])) {
                    (lang.pick("Was it consumed?", "是否已被消费？"))
                }
                @if may_read {
                    a.button href=(format::url("messages/body", &[("id", &offset_id)])) { (lang.pick("Download body", "下载消息体")) }
                }
            }
        }
        @if !may_read { (denial(cx, topic)) }
        div.columns {
            (panel(lang.pick("Storage", "存储"), html! { (storage(cx, message)) (cx.command(&["queryMsgById", "-i", &offset_id])) }))
            @if may_read { (panel(lang.pick("Properties", "属性"), properties(cx, message))) }
        }
        @if may_read { (body_panel(cx, message)) }
    };
    Page::new(title, body)
}

fn storage(cx: &Context, message: &StoredMessage) -> Markup {
    let (lang, head) = (cx.lang, &message.head);
    let topic_link = |topic: &str| html! { a href=(format::url("messages", &[("topic", topic)])) { (user_text(&clip(topic))) } };
    let (queue_id, offset) = (head.queue.queue_id, format::count(head.queue_offset));
    let is_compressed = head.sys_flag & sys_flag::COMPRESSED != 0;
    let mut rows = vec![(lang.pick("Topic", "主题"), topic_link(&head.queue.topic))];
    if real_topic(message) != head.queue.topic {
        rows.push((lang.pick("Held for", "目标主题"), topic_link(real_topic(message))));
    }
    if let Some(topic) =
        message.original_topic().filter(|topic| protocol::names::validate_topic(topic).is_ok())
    {
        rows.push((lang.pick("Original topic", "原主题"), topic_link(topic)));
    }
    rows.extend([
        (lang.pick("Position", "位置"), html! { (tr!(lang, "queue {queue_id}, offset {offset}", "队列 {queue_id}，位点 {offset}")) }),
        (lang.pick("Stored", "存储时间"), html! {
            (format::exact(head.store_timestamp_ms)) " " span.muted { (format::relative(lang, head.store_timestamp_ms, cx.now_ms)) }
        }),
        (lang.pick("Sent", "发送时间"), html! { (format::exact(head.born_timestamp_ms)) }),
        (lang.pick("Producer", "生产者"), html! { (head.born_host.to_string()) }),
        (lang.pick("Stored size", "存储大小"), html! {
            (format::bytes(head.stored_bytes as u64))
            @if is_compressed { " " span.muted { (lang.pick("compressed", "已压缩")) } }
        }),
        (lang.pick("Failed deliveries", "重试次数"), html! { (head.reconsume_times) }),
        (lang.pick("Offset message id", "offsetMsgId"), html! { span.mono { (head.offset_msg_id()) } }),
    ]);
    facts(&rows)
}

fn properties(cx: &Context, message: &StoredMessage) -> Markup {
    let rows = html! {
        @for (name, value) in &message.head.properties {
            tr { th.mono scope="row" { (user_text(name)) } td.mono.anywhere { (user_text(value)) } }
        }
    };
    let columns = [cx.lang.pick("Name", "名称"), cx.lang.pick("Value", "值")];
    widgets::table(cx.lang.pick("Properties", "属性"), &columns, rows)
}

fn body_panel(cx: &Context, message: &StoredMessage) -> Markup {
    let lang = cx.lang;
    let (body, error) = match message.body() {
        Ok(body) => (body, None),
        Err(error) => (message.stored_body.clone(), Some(error)),
    };
    let (body_format, text) = content::render(&body);
    let kind = match body_format {
        BodyFormat::Text => lang.pick("text", "文本"),
        BodyFormat::Json => "JSON",
        BodyFormat::Gbk => lang.pick("text in GBK", "GBK 文本"),
        BodyFormat::Hex => lang.pick("binary", "二进制"),
    };
    let (title, shown) = (lang.pick("Body", "消息体"), format::bytes(SHOWN_BYTES_MAX as u64));
    html! {
        section.panel {
            div.heading { h2 { (title) } (badge(Tone::Plain, kind)) span.muted { (format::bytes(body.len() as u64)) } }
            @if let Some(error) = error {
                (notice(Tone::Warning, tr!(
                    lang,
                    "These are the stored bytes, because the body cannot be decompressed: {error}",
                    "消息体无法解压，以下是存储的原始字节。"
                )))
            }
            @if body.len() > SHOWN_BYTES_MAX {
                p.muted { (tr!(lang, "This is the first {shown}. Download the body for the rest.", "仅显示前 {shown}。请下载消息体以查看全部内容。")) }
            }
            pre.body.hex[body_format == BodyFormat::Hex] role="group" aria-label=(title) tabindex="0" { code { (visible(&text)) } }
        }
    }
}

/// The body of the message with an offset message id, decompressed if possible.
pub async fn download(cx: &Context) -> Result<Download, PageError> {
    let id = cx.required("id")?;
    let missing = || PageError::NotFound(tr!(cx.lang, "There is no such message.", "没有这条消息。"));
    let message = cx.admin().stored_messages_by_id_at(NODE, None, id).await?.pop().ok_or_else(missing)?;
    cx.may_read(real_topic(&message))?;
    Ok(Download { file_name: format!("{id}.bin"), content: message.to_received().body })
}

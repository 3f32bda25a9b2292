//! Sending a test message.

use maud::html;
use protocol::message::properties;
use protocol::{Command, RequestCode, names};

use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::listing::{self, before_change, refusal};
use crate::ui::format;
use crate::ui::widgets::{Tone, notice};

/// The producer group that `trireme admin` uses too.
const GROUP: &str = "TOOLS_PRODUCER";

/// Serves `messages/send`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, topic) = (cx.lang, cx.required("topic")?);
    let last_queue = cx.admin().topic_config_at(NODE, topic).await?.write_queue_nums - 1;
    let fields = html! {
        input type="hidden" name="topic" value=(topic);
        div.fields {
            label { (lang.pick("Tag", "标签")) input name="tag"; }
            label.wide { (lang.pick("Keys, separated by spaces", "Key（以空格分隔）")) input name="keys"; }
            label { (lang.pick("Queue", "队列")) input type="number" name="queue" value="0" min="0" max=(last_queue); }
        }
        label { (lang.pick("Body", "消息体")) textarea name="body" rows="8" required {} }
        button.primary { (lang.pick("Send", "发送")) }
    };
    let title = lang.pick("Send a message", "发送消息");
    let body = html! {
        div.heading { h1 { (title) } (listing::topic_link(topic)) }
        div.panel {
            p.muted { (lang.pick("The topic's consumers receive it like any other message.", "此主题的消费者会像收到普通消息一样收到它。")) }
            (cx.form("send", fields))
            (cx.command(&["sendMessage", "-t", topic, "-p", "BODY"]))
        }
    };
    Ok(Page::new(title, body))
}

/// Serves `do/send`.
pub async fn send(cx: &Context) -> Result<Page, PageError> {
    let (lang, topic, queue_id) = (cx.lang, cx.required("topic")?, cx.number::<i32>("queue")?.unwrap_or(0));
    cx.required("body")?;
    // Browsers submit every line break as CRLF.
    let body = cx.params.all("body").collect::<String>().replace("\r\n", "\n");
    // This also keeps the send from creating the topic.
    let config =
        cx.admin().topic_config_at(NODE, topic).await.map_err(|error| before_change(error.into()))?;
    if !(0..config.write_queue_nums).contains(&queue_id) {
        return Err(PageError::Invalid(tr!(
            lang,
            "The topic has no write queue {queue_id}.",
            "该主题没有写队列 {queue_id}。"
        )));
    }
    let id = cx.random_id().to_uppercase();
    let request = Command::request(RequestCode::SEND_MESSAGE)
        .with("producerGroup", GROUP)
        .with("topic", topic)
        .with("defaultTopic", names::AUTO_CREATE_TOPIC)
        .with("defaultTopicQueueNums", config.write_queue_nums)
        .with("queueId", queue_id)
        .with("sysFlag", 0)
        .with("bornTimestamp", cx.now_ms)
        .with("flag", 0)
        .with("properties", encode_properties(cx, &id)?)
        .with_body(body);
    let response = cx.call(request).await.map_err(refusal)?;
    let text =
        tr!(lang, "The message {id} is stored in queue {queue_id}.", "消息 {id} 已存入队列 {queue_id}。");
    let url = format::url("messages", &[("topic", topic), ("id", response.ext.get("msgId").unwrap_or(&id))]);
    Ok(listing::done(
        lang.pick("Message sent", "消息已发送"),
        notice(Tone::Good, text),
        (&url, lang.pick("Open the message", "查看消息")),
    ))
}

fn encode_properties(cx: &Context, id: &str) -> Result<String, PageError> {
    let all =
        [("UNIQ_KEY", Some(id)), (properties::TAGS, cx.param("tag")), (properties::KEYS, cx.param("keys"))];
    let given = all.into_iter().filter_map(|(name, value)| Some((name, value?)));
    // Control characters separate the properties.
    if given.clone().any(|(_, value)| value.contains(char::is_control)) {
        return Err(PageError::Invalid(tr!(
            cx.lang,
            "A tag or a key cannot contain control characters.",
            "标签和 Key 不能包含控制字符。"
        )));
    }
    Ok(properties::to_text(given))
}

//! Editing a topic's retention and send quota.

use std::collections::BTreeMap;

use maud::{Markup, html};
use protocol::route::TopicConfig;

use super::parts::done;
use crate::context::{Context, NODE};
use crate::page::{Page, PageError};
use crate::pages::form;
use crate::pages::listing::{before_change, refusal};
use crate::ui::Lang;
use crate::ui::widgets::{Tone, notice};

/// The attributes, with their labels.
fn attributes(lang: Lang) -> [(&'static str, &'static str); 4] {
    [
        ("retention.time", lang.pick("Retention time, such as 30d", "保留时长（如 30d）")),
        ("retention.bytes", lang.pick("Retained size, such as 200G", "保留大小（如 200G）")),
        ("quota.send.messages", lang.pick("Messages per second", "每秒消息数")),
        ("quota.send.bytes", lang.pick("Bytes per second, such as 20M", "每秒字节数（如 20M）")),
    ]
}

pub(super) fn render(cx: &Context, config: &TopicConfig) -> Markup {
    let (lang, node) = (cx.lang, cx.host().status().remoting);
    let fields = html! {
        input type="hidden" name="name" value=(config.topic_name);
        div.fields {
            @for (name, label) in attributes(lang) {
                @let value = config.attributes.get(name).map_or("", String::as_str);
                (form::original(name, value))
                label.wide { (label) input name=(name) value=(value) autocomplete="off"; }
            }
        }
        label.check {
            input type="checkbox" name="expire" value="1";
            (lang.pick("Delete the messages that are beyond the new retention, even if unread", "删除超出新保留范围的消息，即使尚未消费"))
        }
        button { (lang.pick("Apply", "应用")) }
    };
    html! {
        p.muted { (lang.pick(
            "An empty field means the broker's retention, or no quota. The command previews what a retention would delete.",
            "留空表示沿用 Broker 的保留策略，或不设配额。下面的命令可预览保留策略将删除的消息。",
        )) }
        (cx.form("limit-topic", fields))
        (cx.command(&["updateTopic", "-b", &node, "-t", &config.topic_name, "-a", "+retention.time=30d", "--plan"]))
    }
}

/// Serves `do/limit-topic`.
pub async fn apply(cx: &Context) -> Result<Page, PageError> {
    let (lang, name) = (cx.lang, cx.required("name")?);
    let mut changes = BTreeMap::new();
    for (key, label) in attributes(lang) {
        let Some(value) = form::edited(cx, key) else { continue };
        if value.contains([',', '=']) {
            return Err(PageError::Invalid(tr!(
                lang,
                "The field \"{label}\" is invalid.",
                "“{label}”的值无效。"
            )));
        }
        if key.starts_with("retention.") && cx.param("expire").is_none() {
            return Err(PageError::Refused(tr!(
                lang,
                "Nothing was changed. A new retention may delete messages, so check the box to go ahead.",
                "未做任何修改。新的保留策略可能删除消息，请勾选确认框后继续。"
            )));
        }
        changes.insert(format!("{}{key}", if value.is_empty() { '-' } else { '+' }), value.to_owned());
    }
    let current =
        cx.admin().topic_config_at(NODE, name).await.map_err(|error| before_change(error.into()))?;
    cx.admin()
        .create_topic_at(NODE, &TopicConfig { attributes: changes, ..current })
        .await
        .map_err(refusal)?;
    let text =
        tr!(lang, "The retention and quota of {name} are saved.", "主题 {name} 的保留策略和配额已保存。");
    Ok(done(cx, lang.pick("Topic changed", "主题已修改"), notice(Tone::Good, text), name))
}

//! How a topic's properties are shown and edited.

use maud::{Markup, html};
use protocol::command::catalog::{TopicKind, TopicSummary};
use protocol::perm;
use protocol::route::TopicConfig;

use crate::context::Context;
use crate::page::Page;
use crate::pages::listing;
use crate::ui::widgets::{self, Tone, badge, or_unknown};
use crate::ui::{Lang, format};

/// The attribute that holds a topic's message type.
pub const MESSAGE_TYPE: &str = "message.type";
/// The message types that a new topic can have.
pub const MESSAGE_TYPES: [&str; 6] = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE"];
/// The broker's limit on the queues of a topic.
pub const QUEUES_MAX: i32 = 65_536;

pub fn permission(lang: Lang, bits: i32) -> &'static str {
    match bits & perm::READ_WRITE {
        perm::READ_WRITE => lang.pick("read, write", "读写"),
        perm::READ => lang.pick("read only", "只读"),
        perm::WRITE => lang.pick("write only", "只写"),
        _ => lang.pick("none", "禁止读写"),
    }
}

/// A label for a topic that does not belong to an application.
pub fn kind_badge(lang: Lang, kind: TopicKind) -> Markup {
    let text = match kind {
        TopicKind::Normal => return html! {},
        TopicKind::Retry => lang.pick("retry", "重试"),
        TopicKind::DeadLetter => lang.pick("dead letters", "死信"),
        TopicKind::System => lang.pick("system", "系统"),
    };
    badge(Tone::Plain, text)
}

/// One number, unless the numbers of read and write queues differ.
pub fn queues(lang: Lang, topic: &TopicSummary) -> String {
    let [read, write] = [topic.read_queues, topic.write_queues].map(format::count);
    if read == write { read } else { tr!(lang, "{read} read, {write} write", "读 {read}，写 {write}") }
}

pub fn in_rate(lang: Lang, topic: &TopicSummary) -> Markup {
    or_unknown(lang, topic.in_rate.map(|rate| listing::rate(lang, rate)))
}

/// The time of the newest of `messages` messages.
pub fn last_message(cx: &Context, messages: i64, store_ms: Option<i64>) -> Markup {
    if messages == 0 { listing::dash() } else { or_unknown(cx.lang, store_ms.map(|at_ms| cx.time(at_ms))) }
}

/// The form fields `read`, `write` and `perm`.
pub fn fields(lang: Lang, config: &TopicConfig) -> Markup {
    let counts = [
        ("read", lang.pick("Read queues", "读队列数"), config.read_queue_nums),
        ("write", lang.pick("Write queues", "写队列数"), config.write_queue_nums),
    ];
    html! {
        @for (name, label, value) in counts {
            label { (label) input type="number" name=(name) value=(value) min="1" max=(QUEUES_MAX) required; }
        }
        label {
            (lang.pick("Permission", "权限"))
            select name="perm" {
                @for bits in [perm::READ_WRITE, perm::READ, perm::WRITE, 0] {
                    option value=(bits) selected[bits == config.perm & perm::READ_WRITE] { (permission(lang, bits)) }
                }
            }
        }
    }
}

/// The command that gives a topic this configuration in this broker group. It keeps the attributes that it does not name.
pub fn update_command(cx: &Context, config: &TopicConfig, message_type: Option<&str>) -> Markup {
    let [read, write, perm] =
        [config.read_queue_nums, config.write_queue_nums, config.perm].map(|n| n.to_string());
    let attribute = message_type.map(|name| format!("+{MESSAGE_TYPE}={name}"));
    let node = cx.host().status().remoting;
    let mut arguments = vec!["updateTopic", "-b", &node, "-t", &config.topic_name];
    arguments.extend(["-r", &read, "-w", &write, "-p", &perm]);
    let flags = [
        ("-o", config.order),
        ("-u", config.topic_sys_flag & 1 != 0),
        ("-s", config.topic_sys_flag & 2 != 0),
    ];
    arguments.extend(flags.into_iter().filter(|(_, is_set)| *is_set).flat_map(|(flag, _)| [flag, "true"]));
    arguments.extend(attribute.iter().flat_map(|attribute| ["-a", attribute]));
    cx.command(&arguments)
}

pub fn delete_command(cx: &Context, topic: &str) -> Markup {
    html! {
        p.muted { (cx.lang.pick(
            "This command deletes it from every broker group of the cluster:",
            "下面的命令会将其从集群的所有 Broker 组中删除：",
        )) }
        (cx.command(&["deleteTopic", "-c", &listing::cluster(cx), "-t", topic]))
    }
}

/// Warns if producers can write to queues that consumers do not read.
pub fn unread_queues_warning(lang: Lang, config: &TopicConfig) -> Markup {
    let first = config.read_queue_nums;
    html! {
        @if config.write_queue_nums > first {
            (widgets::notice(Tone::Warning, tr!(
                lang,
                "The topic has more write queues than read queues. Nobody consumes the messages that are sent to \
                 queue {first} and above.",
                "写队列数多于读队列数。发送到队列 {first} 及之后队列的消息不会被消费。"
            )))
        }
    }
}

/// The result of an action, with a link to its topic.
pub fn done(cx: &Context, title: &str, content: Markup, topic: &str) -> Page {
    let url = format::url("topics", &[("name", topic)]);
    listing::done(title, content, (&url, cx.lang.pick("Open the topic", "查看主题")))
}

//! The member of a consumer group that reads each queue.

use std::time::Duration;

use futures_util::future::join_all;
use maud::{Markup, html};
use protocol::command::admin::GetConsumerRunningInfo;
use protocol::command::catalog::{GroupDetails, QueueOwners};
use protocol::route::MessageQueue;
use protocol::{Command, RequestCode};
use tokio::time::timeout;

use crate::context::Context;
use crate::ui::Lang;
use crate::ui::widgets::{Tone, badge, user_text};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Owners {
    reported: QueueOwners,
    broker_name: String,
    /// Whether the members share all queues, as in pop and broadcasting mode.
    is_shared: bool,
    has_asked_all: bool,
}

impl Owners {
    /// Asks the members that `group` lists.
    pub async fn ask(cx: &Context, group: &GroupDetails) -> Self {
        let is_shared = group.summary.is_broadcasting || group.consume_type.as_deref() == Some("CONSUME_POP");
        let requests = group.members.iter().filter(|_| !is_shared).map(async |member| {
            let header = GetConsumerRunningInfo {
                consumer_group: group.summary.name.clone(),
                client_id: member.client_id.clone(),
                jstack_enable: false,
            };
            let request = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).with_header(&header);
            let response = timeout(MEMBER_TIMEOUT, cx.call(request)).await;
            (&member.client_id, response.ok().and_then(Result::ok).map(|response| response.body))
        });
        let mut reported = QueueOwners::default();
        for (client_id, body) in join_all(requests).await {
            reported.add(client_id, body.as_deref());
        }
        let has_asked_all = group.summary.members == Some(group.members.len() as u64);
        Self { reported, broker_name: cx.host().status().group, is_shared, has_asked_all }
    }

    /// Names a queue's owner. A hung member reports nothing, so it is found by elimination.
    pub fn render(&self, lang: Lang, topic: &str, queue_id: i32) -> Markup {
        let queue = MessageQueue { topic: topic.to_owned(), broker_name: self.broker_name.clone(), queue_id };
        let note = match (self.reported.of(&queue), self.reported.silent()) {
            _ if self.is_shared => lang.pick("all members", "所有成员"),
            ([], _) if self.reported.is_shared() => lang.pick("all members", "所有成员"),
            ([], []) if self.has_asked_all => lang.pick("unclaimed", "无成员认领"),
            ([], [silent]) if self.has_asked_all => {
                let label = badge(Tone::Warning, lang.pick("not answering", "无应答"));
                return html! { (lang.pick("probably ", "可能是 ")) (user_text(silent)) " " (label) };
            }
            ([], _) => lang.pick("unknown", "未知"),
            (owners, _) => return user_text(&owners.join(", ")),
        };
        html! { span.muted { (note) } }
    }

    /// Lists the members that did not answer.
    pub fn silent_note(&self, lang: Lang) -> Markup {
        let label =
            lang.pick("These members did not report their queues: ", "以下成员没有报告其负责的队列：");
        html! { @if !self.reported.silent().is_empty() { p.muted { (label) (user_text(&self.reported.silent().join(", "))) } } }
    }
}

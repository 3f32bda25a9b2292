//! Additions to the broker's answer: the other broker groups, and the member that a message waits for.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use maud::{Markup, html};
use protocol::command::catalog::DescribeGroup;
use protocol::command::why::{GroupAnswer, MessageAnswer, MessageState, Verdict, WhyResponse};

use crate::context::{Context, NODE};
use crate::pages::listing::LIMIT;
use crate::pages::owners::Owners;
use crate::ui::Lang;
use crate::ui::widgets::{Tone, notice};

/// The most consumer groups whose members are asked.
const GROUPS_MAX: usize = 4;

pub struct Extras {
    is_only_broker_group: bool,
    owners: BTreeMap<String, Owners>,
}

/// Whether the original message, as opposed to a retry in another queue, waits for a member.
fn is_waiting(answer: &GroupAnswer) -> bool {
    matches!(answer.verdict, Verdict::NotReached { .. })
        && answer.retry.is_none()
        && answer.members != Some(0)
}

impl Extras {
    pub async fn collect(cx: &Context, response: &WhyResponse) -> Self {
        let answers = response.messages.iter().flat_map(|message| &message.groups);
        let groups: BTreeSet<_> =
            answers.filter(|answer| is_waiting(answer)).map(|answer| answer.group.clone()).collect();
        let owners = groups.into_iter().take(GROUPS_MAX).map(async |group| {
            let query = DescribeGroup { group, limit: LIMIT, ..DescribeGroup::default() };
            let details = cx.admin().describe_group_at(NODE, &query).await.ok()?;
            Some((query.group, Owners::ask(cx, &details).await))
        });
        let (is_only_broker_group, owners) = join(cx.surveyor().finds_no_others(), join_all(owners)).await;
        Self { is_only_broker_group, owners: owners.into_iter().flatten().collect() }
    }

    pub fn is_partial(&self) -> bool {
        !self.is_only_broker_group
    }

    pub fn partial_notice(&self, lang: Lang) -> Markup {
        let text = lang.pick(
            "This answer is partial: another broker group may have the message, its retries or its dead letter. The \
             command below asks all of them.",
            "此结论不完整：消息本身、它的重试消息或死信可能在其他 Broker 组。下面的命令会查询所有 Broker 组。",
        );
        html! { @if self.is_partial() { (notice(Tone::Warning, text)) } }
    }

    pub fn owner(&self, lang: Lang, message: &MessageAnswer, answer: &GroupAnswer) -> Markup {
        match (&message.state, self.owners.get(&answer.group)) {
            (MessageState::Stored { queue_id, .. }, Some(owners)) if is_waiting(answer) => html! {
                p { (lang.pick("The queue's owner: ", "队列所属成员：")) (owners.render(lang, &message.topic, *queue_id)) }
            },
            _ => html! {},
        }
    }
}

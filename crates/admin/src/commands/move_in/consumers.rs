//! The consumer groups that are online at a broker group, and the queues that their members read.

use std::collections::{BTreeMap, BTreeSet};

use client::Admin;
use client::protocol::command::admin::GetConsumerRunningInfo;
use client::protocol::command::heartbeat::{ConsumeType, MessageModel};
use client::protocol::route::TopicConfig;
use client::protocol::{Command, RequestCode, ResponseCode, json as lenient};

use super::concern::Concern;
use super::side::{Side, concurrently, is_user_group};
use crate::commands::running_info::sorted_queues;
use crate::report::plain;

/// The queue id of an assignment that pops all of a broker's queues.
const ALL_QUEUES: i32 = -1;

/// A member's response to request 307. It is empty if there was none.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub is_orderly: Option<bool>,
    /// Topic, broker name and queue id.
    queues: BTreeSet<[String; 3]>,
}

#[derive(Debug)]
pub(super) struct OnlineGroup {
    pub name: String,
    pub is_broadcasting: bool,
    pub consume_type: ConsumeType,
    pub members: Vec<Member>,
}

impl OnlineGroup {
    /// Whether a message in any of the topic's queues at `broker` would reach everyone whom it should.
    pub fn reads(&self, topic: &TopicConfig, broker: &str) -> bool {
        (0..topic.read_queue_nums).all(|id| {
            let keys =
                [id, ALL_QUEUES].map(|id| [topic.topic_name.clone(), broker.to_owned(), id.to_string()]);
            let has_queue = |member: &Member| keys.iter().any(|key| member.queues.contains(key));
            if self.is_broadcasting {
                self.members.iter().all(has_queue)
            } else {
                self.members.iter().any(has_queue)
            }
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// The groups that may be reading any topic.
    pub concerns: Vec<Concern>,
    groups: Vec<OnlineGroup>,
    /// Indexes into `groups`.
    by_topic: BTreeMap<String, Vec<usize>>,
}

impl Consumers {
    /// Lists the groups, and asks those members for their queues whose group may read a topic that `is_wanted`.
    pub async fn read(admin: &Admin, side: &Side, is_wanted: &dyn Fn(&str) -> bool) -> anyhow::Result<Self> {
        let read_group = async |name: &String| {
            let connection = match admin.consumer_connection_at(&side.addr, name).await {
                Err(error) if error.code() == Some(ResponseCode::CONSUMER_NOT_ONLINE) => return Ok(None),
                result => result?,
            };
            let mut topics: BTreeSet<_> = connection.subscription_table.into_keys().collect();
            // A pull consumer that is assigned fixed queues subscribes to nothing.
            let is_pulling = connection.consume_type == ConsumeType::ConsumeActively;
            let has_fixed_queues = is_pulling && topics.is_empty();
            if is_pulling {
                topics.extend(
                    side.offsets
                        .iter()
                        .filter(|(_, groups)| groups.contains_key(name))
                        .map(|(topic, _)| topic.clone()),
                );
            }
            let is_wanted = has_fixed_queues || topics.iter().any(|topic| is_wanted(topic));
            let clients = connection.connection_set.iter().filter(|_| is_wanted);
            let members = clients
                .map(async |client| Ok(ask(admin, side, name, &client.client_id).await.unwrap_or_default()));
            let members: Vec<Member> = concurrently(members).await?;
            let is_opaque = has_fixed_queues && members.iter().any(|member| member.queues.is_empty());
            topics.extend(members.iter().flat_map(|member| &member.queues).map(|[topic, ..]| topic.clone()));
            let group = OnlineGroup {
                name: name.clone(),
                is_broadcasting: connection.message_model == MessageModel::Broadcasting,
                consume_type: connection.consume_type,
                members,
            };
            Ok(Some((group, topics, is_opaque)))
        };
        let names = side.groups.subscription_group_table.keys().filter(|name| is_user_group(name));
        let mut all = Self::default();
        for (group, topics, is_opaque) in
            concurrently(names.map(|name| read_group(name))).await?.into_iter().flatten()
        {
            for topic in topics {
                all.by_topic.entry(topic).or_default().push(all.groups.len());
            }
            if is_opaque {
                let text = "it pulls fixed queues without reporting them, so it may not read the new ones";
                all.concerns.push(Concern::new(format!("queues:{}", group.name), text));
            }
            all.groups.push(group);
        }
        Ok(all)
    }

    pub fn of(&self, topic: &str) -> impl Iterator<Item = &OnlineGroup> {
        self.by_topic.get(topic).into_iter().flatten().map(|index| &self.groups[*index])
    }

    /// The groups, online or not, whose progress in a topic the broker keeps.
    pub fn clustering<'a>(&'a self, side: &'a Side, topic: &str) -> BTreeSet<&'a String> {
        let online = self.of(topic).filter(|group| !group.is_broadcasting).map(|group| &group.name);
        side.offsets_of(topic).map(|(group, _)| group).chain(online).collect()
    }
}

async fn ask(admin: &Admin, side: &Side, group: &str, client_id: &str) -> Option<Member> {
    let header = GetConsumerRunningInfo {
        consumer_group: group.to_owned(),
        client_id: client_id.to_owned(),
        jstack_enable: false,
    };
    let request = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO).with_header(&header);
    let info = lenient::parse(&admin.call(&side.addr, request).await.ok()?.body).ok()?;
    let queues = ["mqTable", "mqPopTable"].into_iter().flat_map(|table| sorted_queues(&info[table]));
    Some(Member {
        is_orderly: plain(&info["properties"]["PROP_CONSUMEORDERLY"]).parse().ok(),
        queues: queues.map(|(queue, _)| queue).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broadcasting_member_must_read_every_queue() {
        let topic = TopicConfig { topic_name: "T".to_owned(), read_queue_nums: 2, ..TopicConfig::default() };
        let reads = |is_broadcasting, members: &[&[&str]]| {
            let members = members.iter().map(|ids| Member {
                is_orderly: None,
                queues: ids.iter().map(|id| ["T", "new", id].map(str::to_owned)).collect(),
            });
            let consume_type = ConsumeType::ConsumePassively;
            OnlineGroup { name: String::new(), is_broadcasting, consume_type, members: members.collect() }
                .reads(&topic, "new")
        };
        assert!(reads(false, &[&["0"], &["1"]]) && reads(false, &[&["-1"]]) && reads(true, &[&["0", "1"]]));
        assert!(!reads(false, &[&["0"], &[]]) && !reads(true, &[&["0", "1"], &[]]));
    }
}

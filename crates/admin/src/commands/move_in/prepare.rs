//! Gives the target the source's users, groups and topics, before it takes any send.

use std::collections::BTreeSet;

use client::protocol::command::admin::SetMessageRequestMode;
use client::protocol::command::heartbeat::ConsumeType;
use client::protocol::command::offset::UpdateConsumerOffset;
use client::protocol::route::TopicConfig;
use client::protocol::{Command, RequestCode, json as lenient, perm};

use super::concern::Concern;
use super::consumers::Consumers;
use super::mover::{Mover, Waits};
use super::options::Verb;
use super::side::{Side, concurrently, is_user_group};
use super::step::Step;
use super::users::Comparison;

pub(super) const AUTO_CREATE: &str = "autoCreateTopicEnable";
const TOPICS_PER_REQUEST: usize = 1_000;

/// Copies the metadata, and creates the missing topics read-only.
pub(super) async fn copy(mover: &Mover<'_>, topics: &BTreeSet<String>) -> anyhow::Result<()> {
    let (admin, (source, target)) = (mover.admin, mover.sides().await?);
    let is_back = mover.options.verb == Verb::Back;
    let groups =
        source.groups.subscription_group_table.values().filter(|group| is_user_group(&group.group_name));
    let changed = groups.filter_map(|group| {
        let Some(existing) = target.groups.subscription_group_table.get(&group.group_name) else {
            return Some(group.clone());
        };
        // The old side stays authoritative until the move is finished, but lifts no restriction.
        let mut merged = if is_back { existing } else { group }.clone();
        merged.consume_enable = group.consume_enable && existing.consume_enable;
        merged.consume_broadcast_enable = group.consume_broadcast_enable && existing.consume_broadcast_enable;
        (merged != *existing).then_some(merged)
    });
    concurrently(changed.map(async |group| Ok(admin.create_group_at(&target.addr, &group).await?))).await?;
    if is_back {
        return copy_request_modes(mover, &source, &target, topics).await;
    }
    // A topic that a send creates would skip the steps that keep consumers from missing its first messages.
    if target.is_on(AUTO_CREATE) {
        admin.update_broker_config_at(&target.addr, &format!("{AUTO_CREATE}=false")).await?;
    }
    // The operator has accepted this difference. Without an explicit mode, a new group would reject sends.
    if source.is_trireme() && source.enforces_access() && target.setting("accessMode") == "off" {
        admin.update_broker_config_at(&target.addr, "accessMode=off").await?;
    }
    Comparison::read(mover, &source, &target).await?.copy(mover, &source, &target).await?;
    let mut missing = Vec::new();
    for name in topics.iter().filter(|name| !target.topics.contains_key(*name)) {
        let topic = source.topic(name)?;
        missing.push(TopicConfig { perm: topic.perm & !perm::WRITE, ..topic.clone() });
    }
    for batch in missing.chunks(TOPICS_PER_REQUEST) {
        admin.create_topics_at(&target.addr, batch).await?;
    }
    copy_request_modes(mover, &source, &target, topics).await
}

async fn copy_request_modes(
    mover: &Mover<'_>,
    source: &Side,
    target: &Side,
    topics: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let admin = mover.admin;
    if !source.is_version_4() && !target.is_version_4() {
        let request = Command::request(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE);
        let response = admin.call(&source.addr, request).await?;
        let table = lenient::parse(&response.body)?;
        let by_group = topics.iter().filter_map(|topic| table["messageRequestModeMap"][topic].as_object());
        for mode in by_group.flat_map(|groups| groups.values()) {
            admin
                .set_consume_mode_at(&target.addr, &SetMessageRequestMode::read(mode.to_string().as_bytes())?)
                .await?;
        }
    }
    Ok(())
}

/// Stores the missing offsets, and lists the online groups that do not read the target's queues yet.
pub(super) async fn await_consumers(mover: &Mover<'_>, topics: &BTreeSet<String>) -> anyhow::Result<Waits> {
    let (source, target) = mover.sides().await?;
    let consumers = Consumers::read(mover.admin, &source, &|topic| topics.contains(topic)).await?;
    let checks = topics.iter().map(async |name| {
        // The node of `--toAddr` may be a follower.
        let Some(new) = target.topics.get(name) else {
            return Ok(vec![format!("{} lacks {name}", target.name)]);
        };
        let step = target.step_of(source.topic(name)?);
        store_offsets(mover, &target, new, consumers.clustering(&source, name)).await?;
        if !matches!(step, Step::Prepared | Step::Open) {
            return Ok(Waits::new());
        }
        if let Some(stale) = mover.stale_route(name, [&source, &target]).await? {
            return Ok(vec![stale]);
        }
        // A pop consumer owns no queues.
        let late = consumers
            .of(name)
            .filter(|group| group.consume_type != ConsumeType::ConsumePop && !group.reads(new, &target.name));
        let text = format!("its members do not report reading all queues of {name} on {}", target.name);
        Ok(mover.unaccepted(late.map(|group| Concern::new(format!("queues:{}", group.name), &text))))
    });
    Ok(concurrently(checks).await?.concat())
}

/// Without an offset, a group that comes late would start at a queue's end. Stored offsets stay, so a rerun rewinds nobody.
async fn store_offsets(
    mover: &Mover<'_>,
    target: &Side,
    topic: &TopicConfig,
    groups: BTreeSet<&String>,
) -> anyhow::Result<()> {
    let name = &topic.topic_name;
    for group in groups {
        for queue_id in (0..topic.read_queue_nums).filter(|id| target.offset(name, group, *id).is_none()) {
            let header = UpdateConsumerOffset {
                consumer_group: group.clone(),
                topic: name.clone(),
                queue_id,
                commit_offset: 0,
            };
            let request = Command::request(RequestCode::UPDATE_CONSUMER_OFFSET).with_header(&header);
            mover.admin.call(&target.addr, request).await?;
        }
    }
    Ok(())
}

//! Changes as raw requests, for what the client has no method for: dry runs and forced updates.

use std::collections::BTreeMap;

use anyhow::ensure;
use client::Admin;
use client::protocol::code::dry_run;
use client::protocol::command::admin::{CreateGroups, CreateTopics, SubscriptionGroupConfig};
use client::protocol::command::dead_letter::{LetterOffsets, ResendLetters};
use client::protocol::route::TopicConfig;
use client::protocol::{Command, RequestCode, ResponseCode, names};

/// Fails if a broker at `addrs` would refuse `change`.
pub(super) async fn validate(admin: &Admin, addrs: &[String], change: Command) -> anyhow::Result<()> {
    let request = Command { code: dry_run::of(change.code), ..change };
    for addr in addrs {
        if !try_send(admin, addr, request.clone()).await? {
            eprintln!("warning: {addr} cannot validate a plan, and may still refuse the change");
        }
    }
    Ok(())
}

/// Fails if the operator may not resend the group's dead letters. A resend of none is authorized, and changes nothing.
pub(super) async fn authorize_resend(admin: &Admin, addr: &str, group: &str) -> anyhow::Result<()> {
    let header = ResendLetters {
        topic: names::dlq_topic(group),
        consumer_group: group.to_owned(),
        ..ResendLetters::default()
    };
    let request = Command::request(RequestCode::RESEND_DEAD_LETTERS).with_header(&header);
    try_send(admin, addr, request.with_body(LetterOffsets::default().to_bytes())).await.map(drop)
}

/// Returns whether the broker supports `request`, and fails if it refuses it.
pub(super) async fn try_send(admin: &Admin, addr: &str, request: Command) -> anyhow::Result<bool> {
    let Command { code, remark, .. } = admin.ask_at(addr, request).await?;
    ensure!(
        matches!(code, ResponseCode::SUCCESS | ResponseCode::REQUEST_CODE_NOT_SUPPORTED),
        "{addr} refuses the change with code {code}: {}",
        remark.unwrap_or_default()
    );
    Ok(code == ResponseCode::SUCCESS)
}

pub(super) fn update_topics(topics: &[TopicConfig], is_forced: bool) -> Command {
    let signed =
        |topic: &TopicConfig| TopicConfig { attributes: with_signs(&topic.attributes), ..topic.clone() };
    let body = CreateTopics { topic_config_list: topics.iter().map(signed).collect() };
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST)
        .with("force", is_forced)
        .with_body(body.to_bytes())
}

pub(super) fn update_groups(groups: &[SubscriptionGroupConfig]) -> Command {
    let mut body = CreateGroups { group_config_list: groups.to_vec() };
    for group in &mut body.group_config_list {
        group.attributes = with_signs(&group.attributes);
    }
    Command::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST).with_body(body.to_bytes())
}

fn with_signs(attributes: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let sign = |key: &str| if key.starts_with(['+', '-']) { key.to_owned() } else { format!("+{key}") };
    attributes.iter().map(|(key, value)| (sign(key), value.clone())).collect()
}

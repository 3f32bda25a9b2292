//! The checks that precede any change: unsupported topics, differing settings and ordering.

use client::protocol::route::TopicConfig;
use client::protocol::{names, perm};

use super::concern::Concern;
use super::consumers::Consumers;
use super::mover::Mover;
use super::side::{Side, concurrently};
use super::step::Step;
use crate::terminal::shell_quote;

const MESSAGE_TYPE: &str = "message.type";
/// The attributes that keep a topic from moving, each with its workaround.
const OBSTACLES: [(&str, &str, &str); 3] = [
    (
        MESSAGE_TYPE,
        "LITE",
        "lite topics cannot span two broker groups; drain them, delete the topic, and create it on Trireme",
    ),
    (
        "queue.type",
        "BatchCQ",
        "Trireme has no batch consume queues; create an ordinary topic, which takes batches too",
    ),
    (
        "cleanup.policy",
        "COMPACTION",
        "Trireme has no compaction; create a topic with +retention.time=forever",
    ),
];
/// Limits that must not be lower on the target.
pub(super) const LIMITS: [&str; 3] = ["maxMessageSize", "timerMaxDelaySec", "fileReservedTime"];
/// Features that must not be off on the target.
pub(super) const FEATURES: [&str; 3] = ["enablePropertyFilter", "timerWheelEnable", "traceTopicEnable"];
pub(super) const DELAY_LEVELS: &str = "messageDelayLevel";
const CLEAN_FORCIBLY: &str = "cleanFileForciblyEnable";
/// The topic attributes that decide how long messages are kept.
const RETENTION: [&str; 3] = ["retention.time", "retention.bytes", "reserve.time"];

/// The reason why a topic cannot move, if there is one.
pub(super) fn obstacle(source: &Side, target: &Side, topic: &TopicConfig) -> Option<String> {
    let has = |name: &str, value: &str| topic.attributes.get(name).is_some_and(|actual| actual == value);
    let existing = target.topics.get(&topic.topic_name);
    if source.static_topics.contains(&topic.topic_name) {
        Some("Trireme has no static topics; create an ordinary topic with as many queues".to_owned())
    } else if let Some((.., advice)) = OBSTACLES.iter().find(|(name, value, _)| has(name, value)) {
        Some((*advice).to_owned())
    } else if has(MESSAGE_TYPE, "MIXED") && existing.is_none() && !target.is_on("enableMixedMessageType") {
        Some("message.type=MIXED needs enableMixedMessageType=true on the new group".to_owned())
    } else if topic.perm & perm::READ == 0 {
        Some(format!("it is not readable on {}; if a move is holding it, complete that first", source.name))
    } else if existing.unwrap_or(topic).write_queue_nums > existing.unwrap_or(topic).read_queue_nums {
        Some("it has more write queues than read queues".to_owned())
    } else if existing?.perm & perm::READ_WRITE == 0 || existing?.write_queue_nums == 0 {
        Some(format!("it is disabled on {}", target.name))
    } else {
        let types = topic.attributes.get(MESSAGE_TYPE).zip(existing?.attributes.get(MESSAGE_TYPE));
        types
            .filter(|(old, new)| old != new)
            .map(|(_, new)| format!("it has {MESSAGE_TYPE}={new} on {}", target.name))
    }
}

/// The features of the source that no move carries over.
pub(super) fn features(source: &Side) -> Vec<Concern> {
    let all = [
        (
            source.is_on("aclEnable") && !source.is_trireme(),
            "plain-acl",
            "the users in plain_acl.yml are not copied; load them with importAcl, which drops address whitelists",
        ),
        (
            source.is_on("authenticationEnabled") && !source.is_on("authorizationEnabled"),
            "authorization",
            "users may do anything on the old side, but only what their rules allow on Trireme",
        ),
        (
            source.light_queues != Some(0),
            "light-queues",
            "Trireme has light queues and lite topics, but their messages and offsets do not move; drain them first",
        ),
        (
            source.setting("defaultMessageRequestMode") == "POP",
            "defaultMessageRequestMode",
            "Trireme's default is PULL; run setConsumeMode for each group that relies on POP",
        ),
    ];
    all.into_iter().filter(|(applies, ..)| *applies).map(|(_, name, text)| Concern::new(name, text)).collect()
}

/// The settings under which the target would treat clients differently.
pub(super) fn settings(source: &Side, target: &Side) -> Vec<Concern> {
    let number = |side: &Side, name| side.setting(name).parse::<u64>().ok();
    let lower = LIMITS.into_iter().filter(|name| number(target, name) < number(source, name));
    let off = FEATURES.into_iter().filter(|name| source.is_on(name) && !target.is_on(name));
    let unequal = ["brokerClusterName", DELAY_LEVELS]
        .into_iter()
        .filter(|name| source.setting(name) != target.setting(name));
    let describe = |name| {
        let [old, new] = [source, target].map(|side| format!("{:?} on {}", side.setting(name), side.name));
        Concern::new(name, format!("it is {old}, but {new}"))
    };
    let mut concerns: Vec<_> = lower.chain(off).chain(unequal).map(describe).collect();
    if source.setting(CLEAN_FORCIBLY) == "false" && target.is_on(CLEAN_FORCIBLY) {
        concerns.push(describe(CLEAN_FORCIBLY));
    }
    let has_bucket = |side: &Side| !matches!(side.setting("archiveUrl"), "" | "none");
    if has_bucket(source) && !has_bucket(target) {
        concerns.push(Concern::new("archiveUrl", format!("only {} has object storage", source.name)));
    }
    concerns.extend(dead_letter_retention(source, target));
    concerns
}

/// A dead-letter topic is not copied, so the target would create its own with the default retention.
fn dead_letter_retention<'a>(source: &'a Side, target: &'a Side) -> impl Iterator<Item = Concern> + 'a {
    source.topics.iter().filter(|(name, _)| name.starts_with(names::DLQ_PREFIX)).filter_map(
        |(name, topic)| {
            let existing = target.topics.get(name);
            let missing = RETENTION.into_iter().filter_map(|key| {
                let value = topic.attributes.get(key)?;
                (existing.and_then(|topic| topic.attributes.get(key)) != Some(value))
                    .then(|| format!("+{key}={value}"))
            });
            let changes = missing.collect::<Vec<_>>().join(",");
            (!changes.is_empty()).then(|| {
                let [addr, topic, changes] = [&target.addr, name, &changes].map(|text| shell_quote(text));
                let text = format!(
                    "its retention is not copied; run updateTopic -b {addr} -t {topic} -r 1 -w 1 -a {changes}"
                );
                Concern::new(format!("retention:{name}"), text)
            })
        },
    )
}

pub(super) fn forbidden_reads(source: &Side) -> Option<Concern> {
    let has_any =
        source.groups.forbidden_table.values().flat_map(|topics| topics.values()).any(|bits| *bits != 0);
    has_any.then(|| {
        Concern::new("forbidden-reads", "some groups are forbidden to read a topic, and that is not copied")
    })
}

/// A topic that an operator has made write-only looks like one that a killed command was holding.
pub(super) fn held(mover: &Mover<'_>, target: &Side, topic: &TopicConfig) -> Option<Concern> {
    let name = &topic.topic_name;
    let text = format!(
        "it is write-only on {}; if a move is holding it, pass --ordered {name} to release it",
        target.name
    );
    (target.step_of(topic) == Step::Held && !mover.options.is_ordered(name))
        .then(|| Concern::new(format!("held:{name}"), text))
}

pub(super) fn access(source: &Side, target: &Side) -> Option<Concern> {
    let only = if source.enforces_access() { source } else { target };
    (source.enforces_access() != target.enforces_access())
        .then(|| Concern::new("access", format!("only {} enforces access control", only.name)))
}

/// The topics whose keys could be reordered.
pub(super) async fn ordering(
    mover: &Mover<'_>,
    (source, target): (&Side, &Side),
    consumers: &Consumers,
    topics: &[&TopicConfig],
) -> anyhow::Result<Vec<Concern>> {
    let unswitched =
        topics.iter().filter(|topic| topic.perm & perm::WRITE != 0 && target.step_of(topic) != Step::Held);
    let checks = unswitched.map(async |topic| {
        let (name, mut concerns) = (&topic.topic_name, Vec::new());
        if !mover.options.is_ordered(name) {
            let Some(sign) = sign_of_order(source, consumers, topic) else { return Ok(concerns) };
            concerns.push(Concern::new(
                format!("reorder:{name}"),
                format!("{sign}; pass --ordered {name} to keep each key's order"),
            ));
            if mover.unaccepted(concerns.clone()).is_empty() {
                return Ok(concerns);
            }
        }
        let mut offline = consumers.clustering(source, name);
        offline.retain(|group| !consumers.of(name).any(|online| online.name == **group));
        for group in offline.into_iter().filter(|group| !mover.options.accepts(&format!("lag:{group}"))) {
            let text = format!("unless it is consuming through a proxy, {name} would stay held; accept lag:{group} not to wait for it");
            concerns.push(Concern::new(format!("offline:{group}"), text));
        }
        let groups = mover.admin.topic_route(name).await?.queue_datas;
        let reason = if is_fifo(topic) {
            "gRPC producers may rehash its keys"
        } else if groups.iter().any(|group| ![&source.name, &target.name].contains(&&group.broker_name)) {
            "other broker groups have it too, and their queues may shift in the route"
        } else if consumers.of(name).any(|group| group.is_broadcasting) {
            "its broadcasting consumers would skip the held messages"
        } else if target.step_of(topic) == Step::Open {
            "it is already open on both sides"
        } else if target.topics.get(name).is_some_and(|new| new.write_queue_nums != topic.write_queue_nums) {
            "the two sides have different numbers of queues"
        } else {
            return Ok(concerns);
        };
        concerns.push(Concern::new(
            format!("paused:{name}"),
            format!("pause its producers while the command runs, since {reason}"),
        ));
        Ok(concerns)
    });
    Ok(concurrently(checks).await?.concat())
}

fn is_fifo(topic: &TopicConfig) -> bool {
    topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO")
}

fn sign_of_order(source: &Side, consumers: &Consumers, topic: &TopicConfig) -> Option<String> {
    if is_fifo(topic) || topic.order {
        return Some("the topic is declared as ordered".to_owned());
    }
    let name = &topic.topic_name;
    let locking =
        consumers.of(name).filter(|group| group.members.iter().any(|member| member.is_orderly == Some(true)));
    let fifo = consumers.clustering(source, name).into_iter().filter(|group| {
        source
            .groups
            .subscription_group_table
            .get(*group)
            .is_some_and(|config| config.consume_message_orderly)
    });
    locking.map(|group| &group.name).chain(fifo).next().map(|group| format!("{group} consumes it in order"))
}

/// Accepting this leaves a topic with an [`obstacle`] where it is.
pub(super) fn left_behind(topic: &str, obstacle: &str) -> Concern {
    Concern::new(format!("skip:{topic}"), format!("it cannot move: {obstacle}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(clean_forcibly: &str, archive_url: &str, retention: Option<&str>) -> Side {
        let mut side = Side { addr: "b:1".to_owned(), ..Side::default() };
        side.settings.extend([
            (CLEAN_FORCIBLY.into(), clean_forcibly.into()),
            ("archiveUrl".into(), archive_url.into()),
        ]);
        let attributes =
            retention.map(|time| ("retention.time".to_owned(), time.to_owned())).into_iter().collect();
        side.topics.insert("%DLQ%g".to_owned(), TopicConfig { attributes, ..TopicConfig::default() });
        side
    }

    #[test]
    fn a_target_that_keeps_less_is_a_concern() {
        let (keeping, plain) = (side("false", "s3://a", Some("forever")), side("true", "none", None));
        let concerns = settings(&keeping, &plain);
        let names: Vec<_> = concerns.iter().map(|concern| concern.name.as_str()).collect();
        assert_eq!(names, [CLEAN_FORCIBLY, "archiveUrl", "retention:%DLQ%g"]);
        assert!(concerns[2].text.contains("+retention.time=forever"));
        assert_eq!(settings(&keeping, &side("false", "s3://b", Some("forever"))), []);
        assert_eq!(settings(&plain, &keeping), []);
    }
}

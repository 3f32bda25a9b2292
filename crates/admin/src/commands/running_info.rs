//! A consumer's running info, formatted as RocketMQ's `consumerStatus` does.
//!
//! Source: RocketMQ `ConsumerRunningInfo.formatString`, `analyzeSubscription`, `analyzeProcessQueue`.

use client::protocol::json as lenient;
use serde_json::Value;

use crate::printf::printf;
use crate::report::plain;
use crate::time;

/// RocketMQ compares subscriptions only once a consumer has run this long, because they differ for a while
/// during a rolling upgrade of the application.
const SUBSCRIPTION_GRACE_MS: i64 = 120_000;

/// A queue is reported as blocked if it has cached messages and none was consumed for this long.
const BLOCKED_AFTER_MS: i64 = 60_000;

/// Formats a member's running info, section by section.
pub(super) fn text(info: &Value) -> String {
    let mut parts = vec![
        properties("#Consumer Properties#", &info["properties"]),
        subscriptions(info),
        offsets(info),
        queues(("#Consumer MQ Detail#", "%-64s"), &info["mqTable"], process_queue),
        queues(("#Consumer Pop Detail#", "%-32s"), &info["mqPopTable"], pop_queue),
        rates(info),
    ];
    if !info["userConsumerInfo"].is_null() {
        parts.push(properties("#User Consume Info#", &info["userConsumerInfo"]));
    }
    if let Some(threads) = info["jstack"].as_str() {
        parts.push(format!("#Consumer jstack#\n{threads}"));
    }
    parts.join("\n\n")
}

/// Checks the group as a whole: whether all members have the same subscriptions, and which queues are
/// stalled.
pub(super) fn analysis_at(members: &[(&String, &Value)], now_ms: i64) -> String {
    let Some((_, first)) = members.first() else { return String::new() };
    let started_ms = number(&first["properties"]["PROP_CONSUMER_START_TIMESTAMP"]);
    let is_settled = started_ms > 0 && now_ms - started_ms > SUBSCRIPTION_GRACE_MS;
    let is_same = members.iter().all(|(_, info)| topics(info) == topics(first));
    if is_push(first) && is_settled && !is_same {
        return "\n\nWARN: Different subscription in the same group of consumer!!!".to_owned();
    }
    let stalled: String = members.iter().map(|(client, info)| stalled(client, info, now_ms)).collect();
    format!("\n\nSame subscription in the same group of consumer\n\nRebalance OK\n{stalled}")
}

fn properties(heading: &str, object: &Value) -> String {
    let line = |(name, value): (&String, &Value)| printf("%-40s: %s\n", [name, &plain(value)]);
    format!("{heading}\n{}", object.as_object().into_iter().flatten().map(line).collect::<String>())
}

fn subscriptions(info: &Value) -> String {
    let mut all: Vec<_> = info["subscriptionSet"].as_array().into_iter().flatten().collect();
    all.sort_by_key(|subscription| (plain(&subscription["topic"]), plain(&subscription["subString"])));
    let line = |(index, subscription): (usize, &Value)| {
        let cells = ["topic", "classFilterMode", "subString"].map(|name| plain(&subscription[name]));
        format!("{index:03} {}", printf("Topic: %-40s ClassFilter: %-8s SubExpression: %s\n", cells))
    };
    let lines: String = (1..).zip(all).map(line).collect();
    format!("#Consumer Subscription#\n{lines}")
}

/// The topics and expressions by which subscriptions are compared.
fn topics(info: &Value) -> Vec<(String, String)> {
    let all = info["subscriptionSet"].as_array().into_iter().flatten();
    let mut all: Vec<_> =
        all.map(|subscription| (plain(&subscription["topic"]), plain(&subscription["subString"]))).collect();
    all.sort();
    all
}

/// The queues of a table, sorted. Each key is itself a JSON document.
pub(super) fn sorted_queues(table: &Value) -> Vec<([String; 3], &Value)> {
    let named = |(name, state): (&String, _)| {
        let queue = lenient::parse(name.as_bytes()).unwrap_or_default();
        (["topic", "brokerName", "queueId"].map(|name| plain(&queue[name])), state)
    };
    let mut all: Vec<_> = table.as_object().into_iter().flatten().map(named).collect();
    all.sort_by_key(|([topic, broker, id], _)| (topic.clone(), broker.clone(), id.parse().unwrap_or(0)));
    all
}

fn offsets(info: &Value) -> String {
    let header = ["#Topic", "#Broker Name", "#QID", "#Consumer Offset"];
    let mut text = printf("#Consumer Offset#\n%-64s  %-32s  %-4s  %-20s\n", header);
    for ([topic, broker, id], state) in sorted_queues(&info["mqTable"]) {
        let offset = plain(&state["commitOffset"]);
        text.push_str(&printf("%-32s  %-32s  %-4s  %-20s\n", [topic, broker, id, offset]));
    }
    text
}

/// A table of queues, each described by `describe`.
fn queues((heading, topic): (&str, &str), table: &Value, describe: impl Fn(&Value) -> String) -> String {
    let header = ["#Topic", "#Broker Name", "#QID", "#ProcessQueueInfo"];
    let mut text = printf(&format!("{heading}\n{topic}  %-32s  %-4s  %-20s\n"), header);
    for ([name, broker, id], state) in sorted_queues(table) {
        text.push_str(&printf(&format!("{topic}  %-32s  %-4s  %s\n"), [name, broker, id, describe(state)]));
    }
    text
}

fn process_queue(state: &Value) -> String {
    const FIELDS: [&str; 14] = [
        "commitOffset",
        "cachedMsgMinOffset",
        "cachedMsgMaxOffset",
        "cachedMsgCount",
        "cachedMsgSizeInMiB",
        "transactionMsgMinOffset",
        "transactionMsgMaxOffset",
        "transactionMsgCount",
        "locked",
        "tryUnlockTimes",
        "lastLockTimestamp",
        "droped",
        "lastPullTimestamp",
        "lastConsumeTimestamp",
    ];
    let field = |name: &&str| {
        let value = &state[*name];
        let text = match value {
            _ if name.ends_with("Timestamp") => compact_time(number(value)),
            // Clients in other languages omit some fields.
            Value::Null if ["locked", "droped"].contains(name) => "false".to_owned(),
            Value::Null => "0".to_owned(),
            value => plain(value),
        };
        format!("{name}={text}")
    };
    format!("ProcessQueueInfo [{}]", FIELDS.iter().map(field).collect::<Vec<_>>().join(", "))
}

fn pop_queue(state: &Value) -> String {
    let [waiting, dropped, last] =
        ["waitAckCount", "droped", "lastPopTimestamp"].map(|name| plain(&state[name]));
    format!("PopProcessQueueInfo [waitAckCount:{waiting}, droped:{dropped}, lastPopTimestamp:{last}]")
}

/// Formats a time as `20261121112302123`.
fn compact_time(epoch_ms: i64) -> String {
    time::format(epoch_ms).chars().filter(char::is_ascii_digit).collect()
}

fn rates(info: &Value) -> String {
    let header = [
        "#Topic",
        "#Pull RT",
        "#Pull TPS",
        "#Consume RT",
        "#ConsumeOK TPS",
        "#ConsumeFailed TPS",
        "#ConsumeFailedMsgsInHour",
    ];
    let mut text = printf("#Consumer RT&TPS#\n%-64s  %14s %14s %14s %14s %18s %25s\n", header);
    for (topic, status) in info["statusTable"].as_object().into_iter().flatten() {
        let [pull_ms, pulled, consume_ms, consumed, failed] =
            ["pullRT", "pullTPS", "consumeRT", "consumeOKTPS", "consumeFailedTPS"]
                .map(|name| format!("{:.2}", status[name].as_f64().unwrap_or(0.0)));
        let in_hour = number(&status["consumeFailedMsgs"]).to_string();
        let cells = [topic.clone(), pull_ms, pulled, consume_ms, consumed, failed, in_hour];
        text.push_str(&printf("%-32s  %14s %14s %14s %14s %18s %25s\n", cells));
    }
    text
}

/// A number, which may be encoded as a string.
fn number(value: &Value) -> i64 {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

fn is_push(info: &Value) -> bool {
    info["properties"]["PROP_CONSUME_TYPE"] == "CONSUME_PASSIVELY"
}

/// One line for each of the member's queues that is not making progress.
fn stalled(client: &str, info: &Value, now_ms: i64) -> String {
    if !is_push(info) {
        return String::new();
    }
    let is_orderly = info["properties"]["PROP_CONSUMEORDERLY"] == "true";
    let line = |([topic, broker, id], state): ([String; 3], &Value)| {
        let queue = format!("{client} MessageQueue [topic={topic}, brokerName={broker}, queueId={id}]");
        let (unlocks, is_locked) = (number(&state["tryUnlockTimes"]), state["locked"] == true);
        let locked_ms = now_ms - number(&state["lastLockTimestamp"]);
        let idle_ms = now_ms - number(&state["lastConsumeTimestamp"]);
        match is_orderly {
            true if !is_locked => Some(format!("{queue} can't lock for a while, {locked_ms}ms\n")),
            true if state["droped"] == true && unlocks > 0 => {
                Some(format!("{queue} unlock {unlocks} times, still failed\n"))
            }
            false if idle_ms > BLOCKED_AFTER_MS && number(&state["cachedMsgCount"]) > 0 => {
                Some(format!("{queue} can't consume for a while, maybe blocked, {idle_ms}ms\n"))
            }
            _ => None,
        }
    };
    sorted_queues(&info["mqTable"]).into_iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn member(expression: &str) -> Value {
        json!({
            "properties": {"PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMER_START_TIMESTAMP": "1000"},
            "subscriptionSet": [{"topic": "T", "subString": expression, "classFilterMode": false}],
            "mqTable": {
                r#"{"brokerName":"b","queueId":10,"topic":"T"}"#: {"commitOffset": 7, "cachedMsgCount": 3, "lastConsumeTimestamp": 5},
                r#"{"brokerName":"b","queueId":9,"topic":"T"}"#: {"commitOffset": 8},
            },
            "statusTable": {"T": {"pullRT": 1.234, "consumeFailedMsgs": 2}},
        })
    }

    #[test]
    fn a_member_is_written_as_rocketmq_writes_it() {
        let text = text(&member("TagA || TagB"));
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "#Consumer Properties#");
        assert!(
            lines.contains(&format!("{:<40}: CONSUME_PASSIVELY", "PROP_CONSUME_TYPE").as_str()),
            "{text}"
        );
        let subscription =
            format!("001 Topic: {:<40} ClassFilter: {:<8} SubExpression: TagA || TagB", "T", "false");
        assert!(lines.contains(&subscription.as_str()), "{text}");
        let offset = |queue, offset| format!("{:<32}  {:<32}  {queue:<4}  {offset:<20}", "T", "b");
        let position =
            |line: String| lines.iter().position(|other| *other == line).unwrap_or_else(|| panic!("{text}"));
        assert_eq!(position(offset(9, 8)) + 1, position(offset(10, 7)), "queues are sorted by id");
        assert!(text.contains("ProcessQueueInfo [commitOffset=7, cachedMsgMinOffset=0"), "{text}");
        assert!(text.contains("          1.23           0.00"), "{text}");
    }

    #[test]
    fn members_that_disagree_for_long_are_warned_about() {
        let (one, other, name) = (member("*"), member("TagA"), "c".to_owned());
        let analysis_at = |now_ms| analysis_at(&[(&name, &one), (&name, &other)], now_ms);
        assert!(analysis_at(500_000).starts_with("\n\nWARN: Different subscription"));
        assert!(analysis_at(2_000).starts_with("\n\nSame subscription"));
    }

    #[test]
    fn a_stalled_queue_is_reported() {
        let (info, name) = (member("*"), "c".to_owned());
        let analysis = analysis_at(&[(&name, &info)], 100_005);
        assert!(analysis.ends_with(
            "Rebalance OK\nc MessageQueue [topic=T, brokerName=b, queueId=10] can't consume for a while, maybe blocked, 100000ms\n"
        ));
    }
}

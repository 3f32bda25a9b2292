//! `mqadmin` output: the exact text and columns of RocketMQ 5.3's tool, which existing scripts parse.
//!
//! It is rendered from a command's JSON report, so the commands need not know about it. `trireme admin`
//! prints its own tables instead. Every format comes from RocketMQ's `tools/command`.

use serde_json::Value;

use crate::printf::printf;
use crate::report::{Report, or_null, plain};

/// Renders a command's report as RocketMQ's tool would.
pub(crate) fn render(command: &str, report: &Report) -> String {
    let text = match report {
        Report::Empty => Some(String::new()),
        Report::Classic(_, text) => Some(text.clone()),
        other => render_value(command, &other.to_value()),
    };
    text.unwrap_or_else(|| report.to_text())
}

/// Returns `None` if RocketMQ has no such command, or if scripts do not depend on its output.
fn render_value(command: &str, value: &Value) -> Option<String> {
    let lines = match command {
        "topicList" | "topicClusterList" => topics(value),
        "clusterList" => cluster(value),
        "consumerProgress" => progress(value),
        "topicStatus" => topic_status(value),
        "brokerConsumeStats" => consume_stats(value),
        "brokerStatus" => broker_status(value),
        "getNamesrvConfig" => namesrv_config(value),
        "getConsumerConfig" => consumer_config(value),
        "consumerConnection" => consumer_connection(value),
        "producerConnection" => producer_connection(value),
        "producer" => producers(value),
        "statsAll" => stats_all(value),
        "queryMsgByKey" => messages_by_key(value),
        "queryMsgById" | "queryMsgByUniqueKey" | "queryMsgByOffset" => message(value)?,
        "consumeMessage" | "printMsg" | "printMsgByQueue" => printed_message(value),
        "sendMessage" => send_result(value),
        "checkMsgSendRT" => send_times(value),
        "resetOffsetByTime" | "skipAccumulatedMessage" => offsets(value),
        "wipeWritePerm" | "addWritePerm" => write_perm(command, value),
        "haStatus" => ha_status(value)?,
        "getUser" | "listUser" => users(value),
        "getAcl" | "listAcl" => acls(value),
        "cleanExpiredCQ" | "cleanUnusedTopic" | "deleteExpiredCommitLog" => vec!["success".to_owned()],
        _ => return None,
    };
    Some(lines.join("\n"))
}

/// A field as text; empty if it is missing.
fn field(object: &Value, name: &str) -> String {
    plain(&object[name])
}

fn fields<const N: usize>(object: &Value, names: [&str; N]) -> [String; N] {
    names.map(|name| field(object, name))
}

fn rows(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A header line, then one line per row.
fn table<const N: usize>(
    (header, format): (&str, &str),
    columns: [(&str, &str); N],
    rows: impl Iterator<Item = impl std::borrow::Borrow<Value>>,
) -> Vec<String> {
    let header = printf(header, columns.map(|(heading, _)| heading));
    let line = |row: &Value| printf(format, fields(row, columns.map(|(_, name)| name)));
    std::iter::once(header).chain(rows.map(|row| line(row.borrow()))).collect()
}

/// A copy of `row` with some fields replaced.
fn with_fields(row: &Value, changes: impl IntoIterator<Item = (&'static str, String)>) -> Value {
    let mut row = row.clone();
    for (name, value) in changes {
        row[name] = value.into();
    }
    row
}

/// Truncates a time with milliseconds to `2026-11-21 11:23:02`.
fn strip_millis(time: &str) -> String {
    time.split('.').next().unwrap_or_default().to_owned()
}

/// A number with two decimal places.
fn two_decimals(number: &Value) -> String {
    format!("{:.2}", number.as_f64().unwrap_or(0.0))
}

fn topics(value: &Value) -> Vec<String> {
    let has_groups = rows(value).any(|row| row.get("consumerGroup").is_some());
    if !has_groups {
        let name = |row: &Value| row.get("topic").or_else(|| row.get("cluster")).map(plain);
        return rows(value).filter_map(name).collect();
    }
    let formats = ("%-20s  %-48s  %-48s", "%-20.20s  %-64.64s  %-64.64s");
    let columns = [("#Cluster Name", "cluster"), ("#Topic", "topic"), ("#Consumer Group", "consumerGroup")];
    table(formats, columns, rows(value))
}

/// Java prints a missing value as `null`.
fn empty_as_null(row: &Value, names: &[&str]) -> Value {
    let changes = names.iter().filter(|name| field(row, name).is_empty());
    let mut row = row.clone();
    changes.for_each(|name| row[*name] = "null".into());
    row
}

fn users(value: &Value) -> Vec<String> {
    let format = "%-16s  %-22s  %-22s  %-22s";
    let columns = [
        ("#UserName", "username"),
        ("#Password", "password"),
        ("#UserType", "userType"),
        ("#UserStatus", "userStatus"),
    ];
    table((format, format), columns, rows(value).map(|row| empty_as_null(row, &["password"])))
}

fn acls(value: &Value) -> Vec<String> {
    let format = "%-16s  %-10s  %-22s  %-20s  %-24s  %-10s";
    let columns = [
        ("#Subject", "subject"),
        ("#PolicyType", "policyType"),
        ("#Resource", "resource"),
        ("#Actions", "actions"),
        ("#SourceIp", "sourceIps"),
        ("#Decision", "decision"),
    ];
    let listed = |row: &Value| {
        let list = |name: &str| match field(row, name) {
            empty if empty.is_empty() => "null".to_owned(),
            text => format!("[{text}]"),
        };
        with_fields(row, [("actions", list("actions")), ("sourceIps", list("sourceIps"))])
    };
    table((format, format), columns, rows(value).map(listed))
}

fn cluster(value: &Value) -> Vec<String> {
    // An unregistered node has no id and does not appear in RocketMQ's list.
    let nodes = || rows(value).filter(|node| !node["brokerId"].is_null());
    if nodes().any(|node| node.get("inTotalYesterday").is_some()) {
        let format = "%-16s  %-32s %14s %14s %14s %14s";
        let columns = [
            ("#Cluster Name", "cluster"),
            ("#Broker Name", "brokerName"),
            ("#InTotalYest", "inTotalYesterday"),
            ("#OutTotalYest", "outTotalYesterday"),
            ("#InTotalToday", "inTotalToday"),
            ("#OutTotalToday", "outTotalToday"),
        ];
        return table((format, format), columns, nodes());
    }
    let load = |node: &Value| {
        let [send, send_ms, pull, pull_ms] =
            fields(node, ["sendQueueSize", "sendQueueHeadWaitMs", "pullQueueSize", "pullQueueHeadWaitMs"]);
        let [ack, ack_ms] = ["ackQueueSize", "ackQueueHeadWaitMs"].map(|name| match &node[name] {
            Value::Null => "N".to_owned(),
            queued => plain(queued),
        });
        let (tps_in, tps_out) = (two_decimals(&node["inTps"]), two_decimals(&node["outTps"]));
        let changes = [
            ("in", format!("{tps_in:>9}({send},{send_ms}ms)")),
            ("out", format!("{tps_out:>9}({pull},{pull_ms}ms|{ack},{ack_ms}ms)")),
            ("timer", "0-0(0.0w, 0.0, 0.0)".to_owned()),
            ("hour", two_decimals(&node["earliestMessageHours"])),
            ("space", format!("{:.4}", node["diskRatio"].as_f64().unwrap_or(0.0))),
            ("active", (node["active"] == true).to_string()),
        ];
        with_fields(node, changes)
    };
    let header = "%-22s  %-22s  %-4s  %-22s %-16s  %16s  %30s  %-22s  %-11s  %-12s  %-8s  %-10s";
    let format = "%-22s  %-22s  %-4s  %-22s %-16s  %16s  %30s  %-22s  %11s  %-12s  %-8s  %10s";
    let columns = [
        ("#Cluster Name", "cluster"),
        ("#Broker Name", "brokerName"),
        ("#BID", "brokerId"),
        ("#Addr", "addr"),
        ("#Version", "version"),
        ("#InTPS(LOAD)", "in"),
        ("#OutTPS(LOAD)", "out"),
        ("#Timer(Progress)", "timer"),
        ("#PCWait(ms)", "pageCacheLockMs"),
        ("#Hour", "hour"),
        ("#SPACE", "space"),
        ("#ACTIVATED", "active"),
    ];
    table((header, format), columns, nodes().map(load))
}

fn progress(value: &Value) -> Vec<String> {
    if value.is_array() {
        let format = "%-64s  %-6s  %-24s %-5s  %-14s  %-7s  %s";
        let columns = [
            ("#Group", "group"),
            ("#Count", "count"),
            ("#Version", "version"),
            ("#Type", "type"),
            ("#Model", "model"),
            ("#TPS", "tps"),
            ("#Diff Total", "diffTotal"),
        ];
        // RocketMQ reports the message model for push consumers only.
        let group = |row: &Value| {
            let tps = row["tps"].as_f64().unwrap_or(0.0) as i64;
            let model = if row["type"] == "PULL" { String::new() } else { field(row, "model") };
            with_fields(row, [("tps", tps.to_string()), ("model", model)])
        };
        return table((format, &format.replacen("%-64s", "%-64.64s", 1)), columns, rows(value).map(group));
    }
    let queue = |row: &Value| {
        let time = strip_millis(&field(row, "lastTime"));
        with_fields(row, [("lastTime", if time.is_empty() { "N/A".to_owned() } else { time })])
    };
    let queues = rows(&value["queues"]).map(queue);
    let has_clients = rows(&value["queues"]).any(|row| !row["clientId"].is_null());
    let mut lines = if has_clients {
        let header = "%-64s  %-32s  %-4s  %-20s  %-20s  %-20s %-20s %-20s%s";
        let format = "%-64.64s  %-32.32s  %-4s  %-20s  %-20s  %-20s %-20s %-20s %s";
        let columns = [
            ("#Topic", "topic"),
            ("#Broker Name", "brokerName"),
            ("#QID", "queueId"),
            ("#Broker Offset", "brokerOffset"),
            ("#Consumer Offset", "consumerOffset"),
            ("#Client IP", "clientId"),
            ("#Diff", "diff"),
            ("#Inflight", "inflight"),
            ("#LastTime", "lastTime"),
        ];
        let ip = |row: Value| {
            let client = field(&row, "clientId");
            let ip = client.split('@').next().filter(|ip| !ip.is_empty()).unwrap_or("N/A").to_owned();
            with_fields(&row, [("clientId", ip)])
        };
        table((header, format), columns, queues.map(ip))
    } else {
        let header = "%-64s  %-32s  %-4s  %-20s  %-20s  %-20s %-20s%s";
        let format = "%-64.64s  %-32.32s  %-4s  %-20s  %-20s  %-20s %-20s %s";
        let columns = [
            ("#Topic", "topic"),
            ("#Broker Name", "brokerName"),
            ("#QID", "queueId"),
            ("#Broker Offset", "brokerOffset"),
            ("#Consumer Offset", "consumerOffset"),
            ("#Diff", "diff"),
            ("#Inflight", "inflight"),
            ("#LastTime", "lastTime"),
        ];
        table((header, format), columns, queues)
    };
    let total = &value["total"];
    lines.extend([
        String::new(),
        format!("Consume TPS: {}", two_decimals(&total["consumeTps"])),
        format!("Consume Diff Total: {}", field(total, "diffTotal")),
        format!("Consume Inflight Total: {}", field(total, "inflightTotal")),
    ]);
    lines
}

fn topic_status(value: &Value) -> Vec<String> {
    let formats = ("%-32s  %-4s  %-20s  %-20s    %s", "%-32.32s  %-4s  %-20s  %-20s    %s");
    let columns = [
        ("#Broker Name", "brokerName"),
        ("#QID", "queueId"),
        ("#Min Offset", "minOffset"),
        ("#Max Offset", "maxOffset"),
        ("#Last Updated", "lastUpdated"),
    ];
    let queue =
        |row: &Value| with_fields(row, [("lastUpdated", field(row, "lastUpdated").replace('.', ","))]);
    let mut lines = table(formats, columns, rows(&value["queues"]).map(queue));
    // Java always prints a decimal point.
    let tps = value["total"]["topicPutTps"].as_f64().unwrap_or(0.0);
    lines.extend([String::new(), format!("Topic Put TPS: {tps:?}")]);
    lines
}

fn consume_stats(value: &Value) -> Vec<String> {
    let header = "%-64s  %-64s  %-32s  %-4s  %-20s  %-20s  %-20s  %s";
    let format = "%-64.64s  %-64s  %-32.32s  %-4s  %-20s  %-20s  %-20s  %s";
    let columns = [
        ("#Topic", "topic"),
        ("#Group", "group"),
        ("#Broker Name", "brokerName"),
        ("#QID", "queueId"),
        ("#Broker Offset", "brokerOffset"),
        ("#Consumer Offset", "consumerOffset"),
        ("#Diff", "diff"),
        ("#LastTime", "lastTime"),
    ];
    let queue = |row: &Value| with_fields(row, [("lastTime", strip_millis(&field(row, "lastTime")))]);
    let consumed = rows(&value["queues"]).filter(|row| !field(row, "lastTime").is_empty());
    let mut lines = table((header, format), columns, consumed.map(queue));
    lines.extend([String::new(), format!("Diff Total: {}", field(&value["total"], "diffTotal"))]);
    lines
}

/// The node's address, and all other names and values.
fn pairs(value: &Value) -> (Option<String>, Vec<(&String, &Value)>) {
    let addr = value.get("addr").map(plain);
    (addr, value.as_object().into_iter().flatten().filter(|(name, _)| *name != "addr").collect())
}

fn broker_status(value: &Value) -> Vec<String> {
    let (addr, pairs) = pairs(value);
    let line = |(name, value): (&String, &Value)| match &addr {
        Some(addr) => printf("%-24s %-32s: %s", [addr, name, &plain(value)]),
        None => printf("%-32s: %s", [name, &plain(value)]),
    };
    pairs.into_iter().map(line).collect()
}

fn namesrv_config(value: &Value) -> Vec<String> {
    let (addr, pairs) = pairs(value);
    let header = addr.map(|addr| format!("============{addr}============"));
    header
        .into_iter()
        .chain(pairs.into_iter().map(|(name, value)| printf("%-50s=  %s", [name, &plain(value)])))
        .collect()
}

/// A consumer group's setting, as RocketMQ's `toString` prints it.
pub(crate) fn group_setting(name: &str, value: &Value) -> String {
    let (class, members): (_, &[_]) = match (name, value) {
        (_, Value::Array(items)) => {
            return format!("[{}]", items.iter().map(plain).collect::<Vec<_>>().join(", "));
        }
        (_, Value::Null) => return "null".to_owned(),
        ("groupRetryPolicy", _) => {
            ("GroupRetryPolicy", &["type", "exponentialRetryPolicy", "customizedRetryPolicy"])
        }
        ("exponentialRetryPolicy", _) => ("ExponentialRetryPolicy", &["initial", "max", "multiplier"]),
        ("customizedRetryPolicy", _) => ("CustomizedRetryPolicy", &["next"]),
        _ => return plain(value),
    };
    let members: Vec<_> =
        members.iter().map(|name| format!("{name}={}", group_setting(name, &value[name]))).collect();
    format!("{class}{{{}}}", members.join(", "))
}

fn consumer_config(value: &Value) -> Vec<String> {
    let render_config = |config: &Value| {
        let [cluster, broker] = fields(config, ["cluster", "brokerName"]);
        let rule = "=".repeat(29);
        let fields = config.as_object().into_iter().flatten();
        let fields = fields.filter(|(name, _)| !["cluster", "brokerName"].contains(&name.as_str()));
        let fields = fields.map(|(name, value)| printf("%-40s=  %s", [name, &group_setting(name, value)]));
        std::iter::once(format!("{rule}{cluster}:{broker}{rule}")).chain(fields).collect::<Vec<_>>()
    };
    rows(value).flat_map(render_config).collect()
}

fn consumer_connection(value: &Value) -> Vec<String> {
    let format = "%-36s %-22s %-10s %s";
    let columns = [
        ("#ClientId", "clientId"),
        ("#ClientAddr", "clientAddr"),
        ("#Language", "language"),
        ("#Version", "version"),
    ];
    let mut lines = table((format, format), columns, rows(&value["connections"]));
    lines.extend([String::new(), "Below is subscription:".to_owned()]);
    let columns = [("#Topic", "topic"), ("#SubExpression", "subExpression")];
    lines.extend(table(("%-20s %s", "%-20s %s"), columns, rows(&value["subscriptions"])));
    let [kind, model, from] = fields(&value["group"], ["consumeType", "messageModel", "consumeFromWhere"]);
    lines.extend([
        String::new(),
        format!("ConsumeType: {kind}"),
        format!("MessageModel: {model}"),
        format!("ConsumeFromWhere: {from}"),
    ]);
    lines
}

fn producer_connection(value: &Value) -> Vec<String> {
    let line = |(index, row): (usize, &Value)| {
        let cells = fields(row, ["clientId", "clientAddr", "language", "version"]);
        format!("{index:04}  {}", printf("%-32s %-22s %-8s %s", cells))
    };
    (1..).zip(rows(value)).map(line).collect()
}

fn producers(value: &Value) -> Vec<String> {
    let line = |row: &Value| {
        let [group, client, ip, language, version] =
            fields(row, ["producerGroup", "clientId", "remoteIP", "language", "version"]);
        format!(
            "producer group ({group}) instance : clientId={client},remoteIP={ip}, language={language}, version={version}, \
             lastUpdateTimestamp={}",
            field(row, "lastUpdated")
        )
    };
    rows(value).map(line).collect()
}

fn stats_all(value: &Value) -> Vec<String> {
    let header = "%-64s  %-64s %12s %11s %11s %14s %14s";
    let format = "%-64.64s  %-64.64s %12s %11s %11s %14s %14s";
    let columns = [
        ("#Topic", "topic"),
        ("#Consumer Group", "consumerGroup"),
        ("#Accumulation", "accumulation"),
        ("#InTPS", "inTps"),
        ("#OutTPS", "outTps"),
        ("#InMsg24Hour", "inMsg24Hour"),
        ("#OutMsg24Hour", "outMsg24Hour"),
    ];
    let topic = |row: &Value| {
        let tps_in = ("inTps", two_decimals(&row["inTps"]));
        if row["consumerGroup"].is_null() {
            return with_fields(
                row,
                [tps_in, ("outTps", String::new()), ("outMsg24Hour", "NO_CONSUMER".to_owned())],
            );
        }
        with_fields(row, [tps_in, ("outTps", two_decimals(&row["outTps"]))])
    };
    table((header, format), columns, rows(value).map(topic))
}

fn messages_by_key(value: &Value) -> Vec<String> {
    let format = "%-50s %4s %40s";
    table(
        (format, format),
        [("#Message ID", "msgId"), ("#QID", "queueId"), ("#Offset", "queueOffset")],
        rows(value),
    )
}

/// `{KEYS=a, WAIT=true}`, as Java prints a map.
fn java_map(value: &Value) -> String {
    let pairs = value.as_object().into_iter().flatten();
    let pairs: Vec<_> = pairs.map(|(name, value)| format!("{name}={}", plain(value))).collect();
    format!("{{{}}}", pairs.join(", "))
}

fn message(value: &Value) -> Option<Vec<String>> {
    let message = value.get("message")?;
    let time = |name: &str| field(message, name).replace('.', ",");
    let fields = [
        ("OffsetID:", field(message, "offsetMsgId")),
        ("Topic:", field(message, "topic")),
        ("Tags:", format!("[{}]", or_null(&message["tags"]))),
        ("Keys:", format!("[{}]", or_null(&message["keys"]))),
        ("Queue ID:", field(message, "queueId")),
        ("Queue Offset:", field(message, "queueOffset")),
        ("CommitLog Offset:", field(message, "commitLogOffset")),
        ("Reconsume Times:", field(message, "reconsumeTimes")),
        ("Born Timestamp:", time("bornTimestamp")),
        ("Store Timestamp:", time("storeTimestamp")),
        ("Born Host:", field(message, "bornHost")),
        ("Store Host:", field(message, "storeHost")),
        ("System Flag:", field(message, "sysFlag")),
        ("Properties:", java_map(&message["properties"])),
        ("Message Body:", field(message, "body")),
    ];
    let mut lines: Vec<_> =
        fields.iter().map(|(name, value)| printf("%-20s %s", [*name, value.as_str()])).collect();
    lines.extend([String::new(), String::new()]);
    let track = |row: &Value| {
        let [group, track] = ["consumerGroup", "track"].map(|name| field(row, name));
        format!("MessageTrack [consumerGroup={group}, trackType={track}, exceptionDesc=null]")
    };
    let tracks: Vec<_> = rows(&value["track"]).map(track).collect();
    lines.extend(if tracks.is_empty() { vec!["WARN: No Consumer".to_owned()] } else { tracks });
    Some(lines)
}

fn printed_message(value: &Value) -> Vec<String> {
    if value.is_array() {
        let count = |row: &Value| printf("Tag: %-30s Count: %s", fields(row, ["tag", "count"]));
        return rows(value).map(count).collect();
    }
    let get = |name: &str| field(value, name);
    let body = value.get("body").map_or("NOT PRINT BODY".to_owned(), plain);
    vec![format!(
        "MSGID: {id} MessageExt [brokerName={}, queueId={}, storeSize={}, queueOffset={}, sysFlag={}, bornTimestamp={}, \
         bornHost=/{}, storeTimestamp={}, storeHost=/{}, msgId={}, commitLogOffset={}, bodyCRC={}, reconsumeTimes={}, \
         toString()=Message{{topic='{}', flag={}, properties={}}}] BODY: {body}",
        get("brokerName"),
        get("queueId"),
        get("storeSize"),
        get("queueOffset"),
        get("sysFlag"),
        get("bornTimestamp"),
        get("bornHost"),
        get("storeTimestamp"),
        get("storeHost"),
        get("offsetMsgId"),
        get("commitLogOffset"),
        get("bodyCrc"),
        get("reconsumeTimes"),
        get("topic"),
        get("flag"),
        java_map(&value["properties"]),
        id = get("msgId"),
    )]
}

fn send_result(value: &Value) -> Vec<String> {
    let format = "%-32s  %-4s  %-20s    %s";
    let columns = [
        ("#Broker Name", "brokerName"),
        ("#QID", "queueId"),
        ("#Send Result", "sendResult"),
        ("#MsgId", "msgId"),
    ];
    table((format, format), columns, std::iter::once(value))
}

fn send_times(value: &Value) -> Vec<String> {
    let format = "%-32s  %-4s  %-20s    %s";
    let columns = [
        ("#Broker Name", "brokerName"),
        ("#QID", "queueId"),
        ("#Send Result", "sendResult"),
        ("#RT", "rtMs"),
    ];
    let send =
        |row: &Value| with_fields(row, [("rtMs", format!("{:.0}", row["rtMs"].as_f64().unwrap_or(0.0)))]);
    let mut lines = table((format, format), columns, rows(&value["sends"]).map(send));
    lines.push(format!("Avg RT: {}", two_decimals(&value["total"]["avgRtMs"])));
    lines
}

fn offsets(value: &Value) -> Vec<String> {
    let format = "%-40s  %-40s  %-40s";
    let columns = [("#brokerName", "brokerName"), ("#queueId", "queueId"), ("#offset", "offset")];
    table((format, format), columns, rows(value))
}

fn write_perm(command: &str, value: &Value) -> Vec<String> {
    let action = if command == "wipeWritePerm" { "wipe" } else { "add" };
    let line = |row: &Value| {
        let [broker, addr, topics] = fields(row, ["brokerName", "namesrv", "topics"]);
        format!("{action} write perm of broker[{broker}] in name server[{addr}] OK, {topics}")
    };
    rows(value).map(line).collect()
}

fn ha_status(value: &Value) -> Option<Vec<String>> {
    let [addr, end, in_sync] =
        fields(value.get("broker")?, ["addr", "masterCommitLogMaxOffset", "inSyncSlaveNums"]);
    let followers = || rows(&value["followers"]);
    let mut lines = vec![
        String::new(),
        format!("#MasterAddr\t{addr}"),
        format!("#MasterCommitLogMaxOffset\t{end}"),
        format!("#SlaveNum\t{}", followers().count()),
        format!("#InSyncSlaveNum\t{in_sync}"),
    ];
    let format = "%-32s  %-16s %16s %16s %16s %16s";
    let columns = [
        ("#SlaveAddr", "addr"),
        ("#SlaveAckOffset", "slaveAckOffset"),
        ("#Diff", "diff"),
        ("#TransferSpeed(KB/s)", "speed"),
        ("#Status", "status"),
        ("#TransferFromWhere", "slaveAckOffset"),
    ];
    let follower = |row: &Value| {
        let speed = row["transferredByteInSecond"].as_f64().unwrap_or(0.0) / 1024.0;
        let status = if row["inSync"] == true { "OK" } else { "Fall Behind" };
        with_fields(row, [("speed", format!("{speed:.2}")), ("status", status.to_owned())])
    };
    lines.extend(table((format, format), columns, followers().map(follower)));
    Some(lines)
}

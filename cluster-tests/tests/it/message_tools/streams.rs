//! `tail` and `produce`.

use std::collections::BTreeSet;
use std::ops::Range;

use protocol::perm::READ_WRITE;
use serde_json::json;

use super::*;

fn numbers(range: Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

fn numbered_lines(range: Range<u32>) -> String {
    numbers(range).join("\n") + "\n"
}

#[tokio::test]
async fn tail_prints_what_produce_sends_even_if_the_leader_dies() {
    let tools = Tools::start(ClusterOptions::new("tail-produce")).await;
    for topic in ["starts", "lines", "bulk", "source", "copy", "live", "failover"] {
        tools.set_topic(topic, 3, READ_WRITE).await;
    }
    tail_starts_and_filters(&tools).await;
    every_line_has_a_result(&tools).await;
    batched_lines_get_their_own_ids(&tools).await;
    json_lines_round_trip(&tools).await;
    tail_follows_new_queues_and_ends_with_its_reader(&tools).await;
    both_ride_through_a_leader_kill(&tools).await;
    tools.finish().await;
}

async fn tail_starts_and_filters(tools: &Tools) {
    let groups =
        async || tools.group.client.groups(&tools.group.leader_addr().await, WAIT_TIMEOUT).await.unwrap();
    for number in 0..12 {
        let message =
            client::Message::new("starts", number.to_string()).with_tag(["even", "odd"][number % 2]);
        tools.producer.send(message.with_property("n", number.to_string())).await.unwrap();
    }
    let groups_before = groups().await;
    for (args, expected) in [
        ("-e", "2 3 4 5 6 7 8 9 10 11"),
        ("-e --last 4 --tags odd", "5 7 9 11"),
        ("-e --last 2 --sql 'n < 3'", "1 2"),
        ("-e --tags none", ""),
        ("-e --last 0", ""),
        ("--from-beginning -c 3", "0 1 2"),
        ("-e --since 1h --sql 'n > 9'", "10 11"),
        ("-e --since 2100-01-01", ""),
    ] {
        let tail = tools.run(&format!("tail -t starts --raw {args}")).await.assert(0, "");
        assert_eq!((tail.lines.join(" ").as_str(), tail.errors.as_str()), (expected, ""), "{args}");
    }
    tools.run("tail -t starts --last 0 --sql 'n >'").await.assert(1, "subscription failed");
    tools.run("tail -t starts --since 15").await.assert(2, "needs a unit");
    tools.run("tail -t starts --raw --json").await.assert(2, "--raw");
    tools.run("tail -t typo").await.assert(1, "no route for topic typo");
    assert_eq!(groups().await, groups_before);
    assert_eq!(tools.admin.groups_of_topic("starts").await.unwrap(), [""; 0]);
}

async fn every_line_has_a_result(tools: &Tools) {
    let input = "\u{feff}one\r\n\r\nmuch too long\n\u{1b}[2Jwipe\nlast";
    let args = "produce -t lines --json -i 1 --max-bytes 8 --tag A -k 'k1 k2' -p color=red";
    let produce = tools.feed(args, input).await.assert(1, "3 sent, 1 failed, 0 unknown, 1 blank");
    assert_eq!(produce.column("line"), [1, 3, 4, 5]);
    assert_eq!(produce.column("status"), ["sent", "failed", "sent", "sent"]);
    let tail = tools.run("tail -t lines -e --json").await.assert(0, "");
    assert_eq!(tail.column("body"), ["one", "\u{1b}[2Jwipe", "last"]);
    assert_eq!(tail.column("queueId"), [1; 3]);
    assert_eq!(tail.column("msgId")[2], produce.column("msgId")[3]);
    let text = tools.run("tail -t lines -e -p").await.lines;
    assert!(text[1].contains("KEYS=k1 k2") && text[1].ends_with(r"color=red  \u001b[2Jwipe"), "{text:?}");
    tools.feed("produce -t lines", *b"\xff\xfea\0\n\0").await.assert(1, "UTF-16");
    tools.feed("produce -t lines -i 3", "x").await.assert(1, "no such writable queue");

    tools.feed("produce -t lines --sharding-key k --delay 200ms", "later\nlatest").await.assert(0, "2 sent");
    let tail = tools.run("tail -t lines --from-beginning -c 5 --raw").await.assert(0, "");
    assert_eq!(tail.lines[3..], ["later", "latest"]);
}

async fn batched_lines_get_their_own_ids(tools: &Tools) {
    let produce = tools.feed("produce -t bulk --json", numbered_lines(1..101)).await.assert(0, "100 sent");
    let tail = tools.run("tail -t bulk --from-beginning -e --json").await;
    let places = |run: &Finished, content: &str| {
        let [content, ids, queues, offsets] =
            [content, "msgId", "queueId", "queueOffset"].map(|name| run.column(name));
        let place =
            |i: usize| format!("{} {} {} {}", content[i], ids[i], queues[i], offsets[i]).replace('"', "");
        (0..run.lines.len()).map(place).collect::<BTreeSet<_>>()
    };
    assert_eq!(places(&produce, "line"), places(&tail, "body"));
    assert!((0..3).all(|queue_id| tail.column("queueId").contains(&json!(queue_id))));
}

async fn json_lines_round_trip(tools: &Tools) {
    let binary = *b"\xff\x00\n\xfe";
    tools.feed("produce -t source --input whole --tag A -k k -p color=red", binary).await.assert(0, "1 sent");
    let lines = format!("{}\nnot json\n", json!({"body": "中".repeat(5_000), "keys": ["a", "b"], "flag": 7}));
    tools.feed("produce -t source --input json", lines).await.assert(1, "1 sent, 1 failed");
    let source = tools.run("tail -t source -e --json").await;
    tools.feed("produce -t copy --input json -i 0", source.lines.join("\n")).await.assert(0, "2 sent");
    let copy = tools.run("tail -t copy -e --json").await;
    assert_eq!(copy.column("bodyBase64"), [json!("/wAK/g=="), Value::Null]);
    for member in ["body", "tags", "keys", "flag"] {
        assert_eq!(copy.column(member), source.column(member), "{member}");
    }
    assert_eq!(copy.column("properties")[0]["color"], "red");
    assert_ne!(copy.column("msgId")[0], source.column("msgId")[0]);
}

async fn tail_follows_new_queues_and_ends_with_its_reader(tools: &Tools) {
    let mut tail = tools.spawn("tail -t live --raw");
    let mut produce = tools.spawn("produce -t live");
    produce.child.stdin.as_mut().unwrap().write_all(b"first\n").await.unwrap();
    assert_eq!(tail.line().await.unwrap(), "first", "a line is sent while the input is still open");
    assert!(produce.line().await.unwrap().starts_with("1  sent"));
    let stdin = produce.child.stdin.take();
    let interrupt = format!("kill -INT {}", produce.child.id().unwrap());
    assert!(Command::new("sh").args(["-c", &interrupt]).status().await.unwrap().success());
    produce.finish().await.assert(1, "1 sent, 0 failed, 0 unknown; interrupted after line 1");
    drop(stdin);

    tools.set_topic("live", 4, READ_WRITE).await;
    tools.feed("produce -t live -i 3", "second").await.assert(0, "1 sent");
    assert_eq!(tail.line().await.unwrap(), "second");
    drop(tail.lines);
    let output = timeout(WAIT_TIMEOUT, tail.child.wait_with_output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8(output.stderr).unwrap(),
        "tail: following the new queue live@RaftNode00/3\n"
    );

    let narrow = TopicConfig {
        topic_name: "live".to_owned(),
        read_queue_nums: 3,
        write_queue_nums: 4,
        perm: READ_WRITE,
        ..TopicConfig::default()
    };
    tools.admin.force_topic_at(&tools.group.leader_addr().await, &narrow).await.unwrap();
    eventually("a notice about the unreadable queue", WAIT_TIMEOUT, async || {
        tools.run("tail -t live -e").await.errors.contains("skipping live@RaftNode00/3").then_some(())
    })
    .await;
}

async fn both_ride_through_a_leader_kill(tools: &Tools) {
    const COUNT: u32 = 6_000;
    let leader = tools.group.wait_for_convergence().await;
    let mut tail = tools.spawn("tail -t failover --from-beginning --raw");
    let mut produce = tools.spawn("produce -t failover --sharding-key k -q --timeout 20000");
    let mut stdin = produce.child.stdin.take().unwrap();
    stdin.write_all(numbered_lines(0..COUNT / 2).as_bytes()).await.unwrap();
    let mut followed = vec![tail.line().await.unwrap()];
    tools.group.cluster.kill(leader).await.unwrap();
    stdin.write_all(numbered_lines(COUNT / 2..COUNT).as_bytes()).await.unwrap();
    drop(stdin);
    produce.finish().await.assert(0, "6000 sent, 0 failed, 0 unknown");

    let leader = tools.group.wait_for_new_leader(leader).await;

    // A retried send may be stored twice. `tail` must print exactly what is stored.
    let stats = tools.admin.topic_stats("failover").await.unwrap().offset_table;
    while (followed.len() as i64) < stats.values().map(|queue| queue.max_offset).sum() {
        followed.push(tail.line().await.unwrap());
    }
    assert_eq!(followed, tools.run("tail -t failover --from-beginning -e --raw").await.assert(0, "").lines);
    let mut seen = BTreeSet::new();
    followed.retain(|line| seen.insert(line.clone()));
    assert_eq!(followed, numbers(0..COUNT));

    // Without a majority nothing is acknowledged, and the rest of the input is left alone.
    let mut produce = tools.spawn("produce -t failover --timeout 1500");
    produce.child.stdin.as_mut().unwrap().write_all(b"answered\n").await.unwrap();
    assert!(produce.line().await.is_some());
    tools.group.cluster.pause(leader).await.unwrap();
    produce.child.stdin.as_mut().unwrap().write_all(b"unanswered\n").await.unwrap();
    assert!(produce.line().await.unwrap().starts_with("2  unknown  "));
    produce.finish().await.assert(1, "1 sent, 0 failed, 1 unknown; stopped after line 2");
    tools.group.cluster.resume(leader).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn tail_reports_retention_and_disabled_sql() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("tail-retention") }
        .with("mappedFileSizeCommitLog", 1 << 20)
        .with("maxMessageSize", 64 << 10)
        .with("fileReservedTime", 0)
        .with("enablePropertyFilter", false);
    let tools = Tools::start(options).await;
    tools.set_topic("short", 1, READ_WRITE).await;
    tools.run("tail -t short --sql 'a > 1'").await.assert(1, "enablePropertyFilter=true");
    tools
        .feed("produce -t short -q", format!("{}\n", "x".repeat(4_000)).repeat(800))
        .await
        .assert(0, "800 sent");
    // The full pipe stops `tail` near the start of the topic.
    let mut tail = tools.spawn("tail -t short --from-beginning -e --raw");
    tail.line().await.unwrap();
    let addr = tools.group.leader_addr().await;
    eventually("a purge", WAIT_TIMEOUT, async || {
        tools.admin.delete_expired_commitlog_at(&addr).await.unwrap();
        let stats = tools.admin.topic_stats("short").await.unwrap().offset_table;
        stats.values().all(|queue| queue.min_offset > 200).then_some(())
    })
    .await;
    let tail = tail.finish().await.assert(0, "were deleted before they could be read");
    let deleted = tail.errors.lines().map(|line| line.split(' ').nth(1).unwrap().parse::<usize>().unwrap());
    assert_eq!(1 + tail.lines.len() + deleted.sum::<usize>(), 800);
    tools.finish().await;
}

#[tokio::test]
async fn a_copy_keeps_its_queues_or_warns() {
    let tools = Tools::start(ClusterOptions { nodes: 1, ..ClusterOptions::new("produce-copy") }).await;
    tools.set_topic("copy", 4, 6).await;
    let line =
        |number: usize| format!(r#"{{"body":"{number}","brokerName":"elsewhere","queueId":{}}}"#, number % 4);
    let input = (0..40).map(line).collect::<Vec<_>>().join("\n");
    let copy = "produce -t copy --input json --keep-queues --json";
    let sent = tools.feed(copy, input.clone()).await.assert(0, "40 sent");
    assert_eq!(sent.column("queueId"), (0..40).map(|number| number % 4).collect::<Vec<_>>());
    assert_eq!(sent.column("queueOffset"), (0..40).map(|number| number / 4).collect::<Vec<_>>());
    tools.feed(copy, "{\"body\":\"a\",\"queueId\":4}\n{\"body\":\"b\"}").await.assert(1, "0 sent, 2 failed");
    tools.feed("produce -t copy --input json", input).await.assert(0, "see --keep-queues");
    tools.finish().await;
}

#[tokio::test]
async fn tail_goes_back_when_offsets_are_reused() {
    let tools = Tools::start(ClusterOptions { nodes: 1, ..ClusterOptions::new("tail-wipe") }).await;
    let cluster = &tools.group.cluster;
    tools.set_topic("reused", 2, READ_WRITE).await;
    tools.feed("produce -t reused -i 0", "never printed").await.assert(0, "1 sent");
    tools.feed("produce -t reused -i 1", "old").await.assert(0, "1 sent");
    let mut tail = tools.spawn("tail -t reused --raw --last 1 -c 3");
    assert_eq!(tail.line().await.unwrap(), "old");
    tools.feed("produce -t reused -i 1", "live").await.assert(0, "1 sent");
    assert_eq!(tail.line().await.unwrap(), "live");
    cluster.kill(0).await.unwrap();
    cluster.wipe(0).await.unwrap();
    cluster.start_node(0).await.unwrap();
    tools.set_topic("reused", 2, READ_WRITE).await;
    tools.feed("produce -t reused -i 0", "first\nsecond").await.assert(0, "2 sent");
    assert_eq!(tail.finish().await.assert(0, "restored or replaced").lines, ["first"]);
    tools.finish().await;
}

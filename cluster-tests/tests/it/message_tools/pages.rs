//! The console's pages for messages and dead letters, served by a follower.

use std::time::Duration;

use client::Message;
use protocol::command::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use protocol::perm::READ_WRITE;

use super::dead_letters::{Consumer, wait_for_letters};
use super::*;
use crate::console::browser::{Browser, Page};

/// The `body-N` texts of a page, in order.
fn bodies(page: &Page) -> Vec<u32> {
    page.body
        .split("<bdi>body-")
        .skip(1)
        .map(|rest| rest.split('<').next().unwrap().parse().unwrap())
        .collect()
}

fn next_link(page: &Page) -> Option<String> {
    Some(page.body.split_once(r#"rel="next" href=""#)?.1.split('"').next()?.replace("&amp;", "&"))
}

#[tokio::test]
async fn the_console_finds_messages_and_resends_dead_letters() {
    let tools = Tools::start(ClusterOptions::new("message-pages").with("consoleMode", "write")).await;
    let [follower, _] = tools.group.followers(tools.group.wait_for_convergence().await);
    let browser = Browser::local(&tools.group.cluster.http_addr(follower));
    lists_are_paged_and_searched(&tools, &browser).await;
    bodies_stay_bounded_text(&tools, &browser).await;
    letters_are_resent_and_exported(&tools, &browser).await;
    held_messages_need_their_real_topic(&tools, &browser).await;
    tools.finish().await;
}

async fn lists_are_paged_and_searched(tools: &Tools, browser: &Browser) {
    tools.set_topic("paged", 3, READ_WRITE).await;
    browser.wait_for("messages?topic=paged", "No messages").await;
    let mut sent = Vec::new();
    for number in 0..60 {
        let message =
            Message::new("paged", format!("body-{number}")).with_keys([format!("key-{}", number % 30)]);
        sent.push(tools.producer.send(message).await.unwrap());
    }
    let first = browser.wait_for("messages?topic=paged", "body-59").await;
    tools.producer.send(Message::new("paged", "body-60")).await.unwrap();
    let second = browser.get(&next_link(&first).unwrap()).await;
    assert_eq!([bodies(&first), bodies(&second)].concat(), (0..60).rev().collect::<Vec<_>>());
    assert_eq!(next_link(&second), None);

    let place = format!("queue={}&offset={}", sent[3].queue.queue_id, sent[3].queue_offset);
    for (query, expected) in
        [(place.as_str(), &[3, 0][..]), ("key=key-7", &[37, 7]), ("q=key-29&order=oldest", &[29, 59])]
    {
        assert_eq!(bodies(&browser.get(&format!("messages?topic=paged&{query}")).await), expected, "{query}");
    }
    let search = browser.wait_for("messages?topic=paged&q=body", "Searched 50 of 61 messages").await;
    browser.get(&next_link(&search).unwrap()).await.assert(200, "Searched 61 of 61 messages");
    for (query, status, text) in [
        (format!("topic=paged&id={}", sent[5].msg_id), 200, "<code>body-5</code>"),
        (format!("id={}", sent[5].offset_msg_id), 200, "why?id="),
        (format!("id={}", sent[5].msg_id), 200, "<code>body-5</code>"),
        (format!("id={}", "F".repeat(32)), 200, "No message with this id"),
        (format!("id={}", "0".repeat(32)), 200, "the search was incomplete"), // another broker group's
        ("topic=paged&key=typo".to_owned(), 200, "No message with this key"),
        ("topic=paged&from=2100-01-01T00:00".to_owned(), 200, "No messages"),
        ("topic=paged&from=2000-01-01T00:00&to=2100-01-01T00:00".to_owned(), 200, "of 61"),
        ("topic=paged&offset=1".to_owned(), 400, "Choose a queue"),
        ("topic=typo".to_owned(), 404, "typo"),
    ] {
        browser.get(&format!("messages?{query}")).await.assert(status, text);
    }
}

async fn bodies_stay_bounded_text(tools: &Tools, browser: &Browser) {
    tools.set_topic("odd", 1, READ_WRITE).await;
    let large = "a".repeat(client::BODY_BYTES_MAX - 6) + "needle";
    for (body, shown) in [
        (b"<script>\xe2\x80\xae".to_vec(), r"&lt;script&gt;\u{202e}"),
        (br#"{"a":1}"#.to_vec(), "{\n  &quot;a&quot;: 1\n}"),
        (vec![0xff, 0], "0000  ff 00"),
        (large.clone().into_bytes(), "This is the first 64.00 KiB"),
    ] {
        let id = tools.producer.send(Message::new("odd", body.clone())).await.unwrap().offset_msg_id;
        let page = browser.wait_for(&format!("messages?id={id}"), shown).await;
        assert!(page.body.len() < 80 << 10);
        assert!(browser.get(&format!("messages/body?id={id}")).await.body == String::from_utf8_lossy(&body));
    }
    let list = browser.get("messages?topic=odd").await;
    assert!(
        list.contains("&lt;script&gt;") && list.contains("binary") && list.body.len() < 16 << 10,
        "{list:?}"
    );
    browser.get("messages?topic=odd&q=needle").await.assert(200, "compressed");
}

async fn letters_are_resent_and_exported(tools: &Tools, browser: &Browser) {
    browser.get("dlq").await.assert(200, "No dead letters");
    tools.set_topic("orders", 1, READ_WRITE).await;
    let mut billing = Consumer::start(tools, "billing", "orders", false).await;
    for number in 1..=2 {
        tools.producer.send(Message::new("orders", format!("body-{number}"))).await.unwrap();
        wait_for_letters(tools, "billing", number).await;
    }
    billing.repair();
    browser.wait_for("dlq", "dlq?group=billing").await;
    let submit = async || {
        let mut form = browser.wait_for("dlq?group=billing", "body-2").await.form("do/resend");
        form.fields.retain(|name, _| name != "again" && name != "toTopic");
        browser.submit(&form).await // with the first row, which is the newest
    };
    submit().await.assert(200, "1 resent, 0 already resent");
    assert_eq!(billing.next().await.body, "body-2");
    submit().await.assert(200, "0 resent, 1 already resent");
    let export = browser.get("dlq/export?group=billing").await.body;
    assert_eq!(export.lines().collect::<Vec<_>>(), tools.run("deadLetters export -g billing").await.lines);
    assert_eq!(export.lines().count(), 2);
}

async fn held_messages_need_their_real_topic(tools: &Tools, browser: &Browser) {
    let mut ids = Vec::new();
    for (topic, body) in [("paged", "body-100"), ("orders", "body-200")] {
        let message = Message::new(topic, body).with_keys(["held"]).with_delay(Duration::from_secs(3_600));
        ids.push(tools.producer.send(message).await.unwrap().offset_msg_id);
        tools.producer.send(Message::new(topic, body).with_delay_level(18)).await.unwrap();
    }
    assert_eq!(bodies(&browser.wait_for("messages?topic=paged&key=held", "body-100").await), [100]);
    let addr = tools.group.leader_addr().await;
    for (name, kind) in [("root", "Super"), ("reader", "Normal")] {
        let [username, password, user_type] = [name, "pw", kind].map(|text| Some(text.to_owned()));
        tools
            .admin
            .create_user_at(&addr, &UserInfo { username, password, user_type, user_status: None })
            .await
            .unwrap();
    }
    let rule = |(resource, actions): (&str, &[&str])| PolicyEntryInfo {
        actions: actions.iter().map(|action| (*action).to_owned()).collect(),
        decision: Some("Allow".to_owned()),
        resource: Some(resource.to_owned()),
        source_ips: Vec::new(),
    };
    let both = &["Get", "Sub"][..];
    let rules = [
        ("Cluster:*", &["Get"][..]),
        ("Topic:*", &["Get"]),
        ("Topic:paged", both),
        ("Topic:SCHEDULE_TOPIC_XXXX", both),
    ];
    let policies = vec![PolicyInfo { entries: rules.map(rule).into(), policy_type: None }];
    tools
        .admin
        .set_acl_at(&addr, &AclInfo { subject: Some("User:reader".to_owned()), policies })
        .await
        .unwrap();
    tools.admin.update_broker_config_at(&addr, "accessMode=enforce\n").await.unwrap();
    browser.wait_for("", "sign-in").await;
    browser.sign_in("reader", "pw").await;

    for query in ["", "&q=body"] {
        let page = browser.get(&format!("messages?topic=SCHEDULE_TOPIC_XXXX{query}")).await;
        page.assert(200, "Sub permission on Topic:orders");
        assert_eq!(bodies(&page), [100]);
    }
    browser.get(&format!("messages?id={}", ids[0])).await.assert(200, "body-100");
    for (url, status) in [
        (format!("messages?id={}", ids[1]), 200),
        (format!("messages/body?id={}", ids[1]), 403),
        ("messages?topic=orders&q=b".to_owned(), 403),
        ("messages?topic=orders&key=k".to_owned(), 403),
        ("dlq?group=billing".to_owned(), 200),
        ("dlq/export?group=billing".to_owned(), 403),
    ] {
        let page = browser.get(&url).await;
        assert!(page.status == status && !page.contains("body-"), "{url}: {page:?}");
    }
    let form = browser.get("dlq?group=billing").await.form("do/resend");
    assert_eq!(browser.submit(&form).await.status, 403);
}

//! The console of a group without users.

use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually};
use platform::TokioNet;
use web::views::Rates;

use super::browser::{Browser, Form};
use super::{SECRET, Site, count_events, plant, start};
use crate::fixture::{REQUEST_TIMEOUT, TOPIC, permit};

const DRAINED: &str = "drain requested";

#[tokio::test]
async fn changes_need_write_mode_and_a_form_from_the_console() {
    let _permit = permit().await;
    let modes = ["consoleMode=off", "", "consoleMode=write\nhttpNames=mq.example"];
    let cluster = start(ClusterOptions::new("console-modes"), modes).await;
    plant(&cluster).await;
    let [off, read, write] = [0, 1, 2].map(|node| Browser::local(&cluster.http_addr(node)));
    for url in ["/ui", "", "topics", "assets/console.css"] {
        off.get(url).await.assert(404, "consoleMode");
    }
    read.get("/").await.assert(200, "/ui/");

    let drain = write.get("nodes/n1").await.form("do/drain");
    assert!(Site::crawl(&read).await.actions.is_empty());
    read.submit(&drain).await.assert(403, "read-only");
    assert_forgeries_are_refused(&write, &drain).await;
    assert_eq!(count_events(&cluster, 1, DRAINED).await, 0);

    // A double click, and then a reload through a proxy that rewrites `Host`.
    let (first, second) = tokio::join!(write.submit(&drain), write.submit(&drain));
    first.assert(200, "n1 is draining");
    second.assert(200, "n1 is draining");
    let proxied = [("Origin", "https://mq.example"), ("Sec-Fetch-Site", "same-origin")];
    assert_eq!(
        write.request("POST", &drain.action, &proxied, drain.encode().as_bytes()).await.unwrap().status,
        303
    );
    assert_eq!(count_events(&cluster, 1, DRAINED).await, 1);

    assert_rates(&cluster).await;
    cluster.finish().await.unwrap();
}

async fn assert_forgeries_are_refused(browser: &Browser, form: &Form) {
    let of_another_action = browser.get("nodes/n1").await.form("do/transfer").fields["token"].clone();
    for token in ["", "guessed", &of_another_action, &format!("{}0", form.fields["token"])] {
        assert_eq!(browser.submit(&form.clone().with("token", token)).await.status, 403, "{token}");
    }
    assert_eq!(browser.get(&form.url()).await.status, 404, "a GET changes nothing");

    let link =
        [("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Mode", "navigate"), ("Sec-Fetch-Dest", "document")];
    let frame = [link[0], link[1], ("Sec-Fetch-Dest", "iframe")];
    let rebound =
        [("Host", "evil.example"), ("Origin", "http://evil.example"), ("Sec-Fetch-Site", "same-origin")];
    for headers in [&[("Origin", "http://evil.example")][..], &[("Origin", "null")], &link, &rebound] {
        browser
            .request("POST", &form.action, headers, form.encode().as_bytes())
            .await
            .unwrap()
            .assert(403, "refused");
    }
    for (headers, status) in
        [(&link[..], 200), (&[("Host", "mq.example")], 200), (&frame, 403), (&rebound[..1], 403)]
    {
        assert_eq!(browser.request("GET", "", headers, b"").await.unwrap().status, status, "{headers:?}");
    }
}

/// Only the leader knows the lag.
async fn assert_rates(cluster: &Cluster) {
    let fetch = async |node, since_ms| {
        Rates::fetch(&TokioNet, &cluster.http_addr(node), since_ms, REQUEST_TIMEOUT).await.unwrap().samples
    };
    let leader = cluster.wait_until_idle().await;
    let last = eventually("a sample with the lag", WAIT_TIMEOUT, async || {
        fetch(leader, 0).await.pop().filter(|sample| sample.consumer_lag == Some(1))
    })
    .await;
    assert!(fetch(leader, last.at_ms).await.iter().all(|sample| sample.at_ms > last.at_ms));
    eventually("a follower without it", WAIT_TIMEOUT, async || {
        fetch((leader + 1) % 3, 0).await.pop().filter(|sample| sample.consumer_lag.is_none())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs a local address other than loopback"]
async fn only_the_nodes_own_machine_sees_messages() {
    let _permit = permit().await;
    let properties = ["consoleMode=write\nhttpAccess=loopback", "consoleBodies=true", "httpAccess=users"];
    let cluster = start(ClusterOptions::new("console-bodies"), properties).await;
    plant(&cluster).await;
    let (local, remote) = (Browser::local(&cluster.http_addr(0)), Browser::remote(&cluster.http_addr(0)));
    let (site, messages) = (Site::crawl(&local).await, format!("messages?topic={TOPIC}"));
    site.assert_hidden_from(&remote).await;
    Browser::remote(&cluster.http_addr(1)).get(&messages).await.assert(200, SECRET);

    // A reverse proxy on the node's machine is recognized by `httpAccess=users` or by its headers.
    site.assert_hidden_from(&Browser::local(&cluster.http_addr(2))).await;
    let proxied = local.request("GET", &messages, &[("X-Forwarded-For", "127.0.0.1")], b"").await.unwrap();
    assert!(proxied.contains("consoleBodies") && !proxied.contains(SECRET), "{proxied:?}");

    // n1 would accept the drain, since it sees the console's loopback address.
    assert_eq!(remote.submit(&remote.get("nodes/n1").await.form("do/drain")).await.status, 403);
    assert_eq!(count_events(&cluster, 1, DRAINED).await, 0);
    cluster.finish().await.unwrap();
}

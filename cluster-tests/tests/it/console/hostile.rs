//! Slow, greedy and malformed requests do not disturb a node.

use std::net::Ipv4Addr;

use futures_util::future::join_all;
use harness::ClusterOptions;
use platform::{Net as _, TokioNet};
use tokio::io::AsyncWriteExt as _;
use web::views::Rates;

use super::browser::{Browser, Form, SourceNet};
use super::{Site, plant, start};
use crate::fixture::{REQUEST_TIMEOUT, TestGroup, permit};

const MARKUP: &str = "\"><script>é\u{202e}\0\r\n%ff/../🙂";

#[tokio::test]
#[ignore = "slow"]
async fn stalled_connections_and_a_flood_disturb_neither_probes_nor_sends() {
    let group = TestGroup::start("console-flood").await;
    let leader = group.wait_for_convergence().await;
    let addr = group.cluster.http_addr(leader);
    let mut monitoring = SourceNet(Ipv4Addr::new(127, 0, 0, 2).into()).connect(&addr).await.unwrap();
    monitoring.writer.write_all(b"GET /readyz HTTP/1.0\r\n").await.unwrap();
    let unread = format!("GET /ui/assets/console.css HTTP/1.1\r\nHost: {addr}\r\n\r\n").repeat(20);
    let unsent = format!("POST /ui/do/drain HTTP/1.1\r\nHost: {addr}\r\nContent-Length: 9\r\n\r\nx");
    let mut stalled = Vec::new();
    // More than the limit of 256, even without the silent ones, which wait in the TLS handshake.
    for start in ["", "GET /ui/ HT", &unsent, &unread].iter().cycle().take(400) {
        let mut connection = TokioNet.connect(&addr).await.unwrap();
        connection.writer.write_all(start.as_bytes()).await.unwrap();
        stalled.push(connection);
    }

    let (load, browser) = (group.load(), Browser::local(&addr));
    let flood = join_all((0..60).map(async |_| {
        let mut statuses = Vec::new();
        for url in ["", "topics", "groups"] {
            statuses.extend(browser.request("GET", url, &[], b"").await.map(|page| page.status));
        }
        statuses
    }));
    let probes = async {
        for _ in 0..10 {
            browser.get("/readyz").await.assert(200, "ready");
            load.wait_for_acks(10).await;
        }
    };
    let statuses = tokio::join!(flood, probes).0.concat();
    assert!(statuses.contains(&200) && statuses.contains(&429), "{statuses:?}");
    load.stop().await.assert_all_acked();

    monitoring.writer.write_all(b"\r\n").await.unwrap();
    let mut response = [0; 12];
    tokio::io::AsyncReadExt::read_exact(&mut monitoring.reader, &mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.0 200", "a connection from another address is not evicted");
    harness::eventually("a sample of the sends", harness::WAIT_TIMEOUT, async || {
        let mut samples =
            Rates::fetch(&TokioNet, &addr, 0, REQUEST_TIMEOUT).await.unwrap().samples.into_iter();
        samples.find(|sample| sample.messages_in > 0.0 && sample.send_p50_ms > Some(0.0))
    })
    .await;
    drop(stalled);
    group.verify().await;
}

/// `form` with each of its fields replaced by each kind of garbage.
fn mutations(form: &Form) -> Vec<Form> {
    let values =
        ["-1", "4294967295", "9223372036854775807", "-9223372036854775808", MARKUP, &"€".repeat(400)];
    let names = form.fields.keys().filter(|name| *name != "token");
    names.flat_map(|name| values.map(|value| form.clone().with(name, value))).collect()
}

async fn assert_survives(browser: &Browser, form: &Form) {
    let page = browser.submit(form).await;
    let is_html = page.header("content-type").is_some_and(|kind| kind.contains("html"));
    assert!(page.status != 500 && !(is_html && page.contains("<script>é")), "{form:?}: {page:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn garbage_in_any_field_is_answered_and_escaped() {
    let _permit = permit().await;
    let cluster = start(ClusterOptions::new("console-garbage").with("consoleMode", "write"), [""; 3]).await;
    plant(&cluster).await;
    // A console paces its requests, so each node takes a third. A form works only where it was issued.
    let browsers = [0, 1, 2].map(|node| Browser::local(&cluster.http_addr(node)));
    let sites = join_all(browsers.iter().map(Site::crawl)).await;
    let mut seen = std::collections::BTreeSet::new();
    let mut queries = Vec::new();
    // The forms with the most fields come first, since they reach the most code.
    let mut forms: Vec<_> = sites[0].pages.iter().map(|(form, _)| form.clone().with("page", "1")).collect();
    forms.sort_by_key(|form| std::cmp::Reverse(form.fields.len()));
    for form in forms {
        let is_new = |mutated: &Form| {
            let changed = mutated.fields.iter().find(|(name, value)| form.fields.get(*name) != Some(value));
            seen.insert((form.action.clone(), changed.map(|(name, value)| (name.clone(), value.clone()))))
        };
        queries.extend(mutations(&form).into_iter().filter(is_new));
    }
    join_all(browsers.iter().enumerate().map(async |(node, browser)| {
        for query in queries.iter().skip(node).step_by(3) {
            assert_survives(browser, query).await;
        }
    }))
    .await;
    join_all(browsers.iter().zip(&sites).enumerate().map(async |(node, (browser, site))| {
        for form in site.actions.iter().flat_map(mutations).skip(node).step_by(3) {
            assert_survives(browser, &form).await;
        }
    }))
    .await;
    println!("{} queries, {} actions", queries.len(), sites[0].actions.len());

    for url in [
        "%ff",
        "nodes/%00",
        "nodes/",
        "assets/../x",
        "assets/%ff",
        "result?id=%",
        "?lang=%ff&=&&",
        "sign-in",
        "do/drain",
    ] {
        for (method, body) in [("GET", &[][..]), ("POST", b"token=\xff%&=&password"), ("DELETE", &[])] {
            let page = browsers[0].request(method, url, &[("Cookie", "=;é;;")], body).await.unwrap();
            assert!(page.status < 500, "{method} {url}: {page:?}");
        }
    }
    assert_eq!(browsers[0].request("POST", "do/drain", &[], &vec![b'x'; 65_537]).await.unwrap().status, 413);
    cluster.finish().await.unwrap();
}

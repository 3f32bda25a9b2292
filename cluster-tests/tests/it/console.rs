//! The console over plain HTTP: who may see and change what, and that no visitor can disturb a node. The
//! tests in `crates/console/browser-tests` cover what the pages show.

pub mod browser;
mod hostile;
mod open;
mod peers;
mod users;

use std::collections::{BTreeMap, VecDeque};

use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use harness::{Cluster, ClusterOptions, files, node_name};
use protocol::names;

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC};
use browser::{Browser, Form, Page};

/// Part of the body and of a property of every planted message.
const SECRET: &str = "top-secret";
const UNIQUE_KEY: &str = "7F0000010A1B18B4AAC22F5E1C0A0004";

/// Starts a group in which each node has some properties of its own, and does not wait for a leader.
async fn start(options: ClusterOptions, own_properties: [&str; 3]) -> Cluster {
    let cluster = Cluster::prepare(options).await.unwrap();
    cluster.start_namesrv().await.unwrap();
    for (node, properties) in own_properties.into_iter().enumerate() {
        let path = cluster.dir().join(format!("broker-{}.conf", node_name(node)));
        files::write(&path, &format!("{}\n{properties}\n", files::read(&path).unwrap())).unwrap();
        cluster.start_node(node).await.unwrap();
    }
    cluster
}

/// Creates a topic with a message, and a group that lags by that message and has a dead letter.
async fn plant(cluster: &Cluster) {
    let (client, addr) = (RawClient::new(GROUP), cluster.broker_addr(cluster.wait_until_idle().await));
    client.create_group(&addr, GROUP, REQUEST_TIMEOUT).await.unwrap();
    let properties = format!("UNIQ_KEY\u{1}{UNIQUE_KEY}\u{2}KEYS\u{1}order1\u{2}note\u{1}{SECRET}");
    let of_letter = format!("{properties}\u{2}RETRY_TOPIC\u{1}{TOPIC}");
    for (topic, properties) in [(TOPIC.to_owned(), properties), (names::dlq_topic(GROUP), of_letter)] {
        client.create_topic(&addr, &topic, 1, REQUEST_TIMEOUT).await.unwrap();
        let queue = Queue { topic: topic.into(), queue_id: 0 };
        let outcome =
            client.send_with_properties(&addr, &queue, SECRET.into(), &properties, REQUEST_TIMEOUT).await;
        assert_eq!(outcome, Outcome::Acked);
    }
    let queue = Queue { topic: TOPIC.into(), queue_id: 0 };
    client.store_offset(&addr, &queue, 0, REQUEST_TIMEOUT).await.unwrap();
    cluster.wait_until_idle().await;
}

/// One example of every kind of page and form, so that the tests cover new ones automatically.
struct Site {
    pages: Vec<(Form, Page)>,
    actions: Vec<Form>,
}

impl Site {
    /// Follows all links and `GET` forms, starting with the pages about what [`plant`] created.
    async fn crawl(browser: &Browser) -> Self {
        let urls = [
            format!("topics?name={TOPIC}"),
            format!("groups?name={GROUP}"),
            format!("messages?topic={TOPIC}"),
            format!("messages?topic={TOPIC}&key=order1"),
            format!("messages?topic={TOPIC}&id={UNIQUE_KEY}"),
            format!("why?id={UNIQUE_KEY}"),
            "why?key=order1".to_owned(),
            format!("dlq?group={GROUP}"),
            String::new(),
        ];
        let mut queue: VecDeque<_> = urls.iter().map(|url| Form::from_url(url)).collect();
        let (mut pages, mut actions) = (BTreeMap::new(), BTreeMap::new());
        while let Some(form) = queue.pop_front() {
            let kind = (form.action.clone(), form.fields.keys().cloned().collect::<Vec<_>>());
            if form.is_post {
                actions.entry(kind).or_insert(form);
            } else if !pages.contains_key(&kind) && !form.fields.contains_key("lang") {
                let page = browser.submit(&form).await;
                assert!(page.status < 500, "{}: {page:?}", form.url());
                queue.extend(page.links().iter().map(|url| Form::from_url(url)).chain(page.forms()));
                pages.insert(kind, (form, page));
            }
        }
        let actions = actions.into_values().filter(|form| form.action.starts_with("do/")).collect();
        Self { pages: pages.into_values().collect(), actions }
    }

    /// Checks that `browser` sees no message on any of the pages that showed one during the crawl.
    async fn assert_hidden_from(&self, browser: &Browser) {
        let revealing = self.pages.iter().filter(|(_, page)| page.contains(SECRET));
        let revealing: Vec<_> = revealing.map(|(form, _)| form).collect();
        assert!(
            ["messages", "dlq"].iter().all(|path| revealing.iter().any(|form| form.action == *path)),
            "{revealing:?}"
        );
        for form in revealing {
            let page = browser.submit(form).await;
            assert!(!page.contains(SECRET) && page.status != 404, "{}: {page:?}", form.url());
        }
    }
}

/// How often `node` has recorded an operator's request with this text.
async fn count_events(cluster: &Cluster, node: usize, text: &str) -> usize {
    let events =
        web::views::Events::fetch(&platform::TokioNet, &cluster.http_addr(node), 0, REQUEST_TIMEOUT).await;
    events.unwrap().events.iter().filter(|event| event.kind == "operator" && event.text == text).count()
}

//! The console of a group with users.

use client::{Admin, ClientConfig, Credentials};
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually, files};
use protocol::command::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};

use super::browser::{Browser, remote_ip};
use super::{SECRET, Site, count_events, plant, start};
use crate::fixture::{GROUP, TOPIC, permit};

const PASSWORD: &str = "pass word&=";
const SIGN_IN: &str = "Sign in";

/// A group with the super user `root`, and a client that acts as it.
struct Guarded {
    cluster: Cluster,
    root: Admin,
}

impl Guarded {
    async fn start(name: &str) -> Self {
        let cluster = start(ClusterOptions::new(name).with("consoleMode", "write"), [""; 3]).await;
        plant(&cluster).await;
        let config = ClientConfig::new(&cluster.namesrv_addr());
        let root = Admin::start_as(config, Credentials::new("root", PASSWORD)).await.unwrap();
        let user = UserInfo { user_type: Some("Super".to_owned()), ..user("root") };
        root.create_user_at(&cluster.broker_addr(0), &user).await.unwrap();
        Self { cluster, root }
    }

    /// Adds a user with the same permissions on every resource, from `source_ips` or else from anywhere.
    async fn add_user(&self, name: &str, actions: &[&str], source_ips: Vec<String>) {
        let entry = PolicyEntryInfo {
            actions: actions.iter().map(ToString::to_string).collect(),
            decision: Some("Allow".to_owned()),
            resource: Some("*".to_owned()),
            source_ips,
        };
        let policies = vec![PolicyInfo { entries: vec![entry], policy_type: None }];
        let (addr, acl) =
            (self.cluster.broker_addr(0), AclInfo { subject: Some(format!("User:{name}")), policies });
        self.root.create_user_at(&addr, &user(name)).await.unwrap();
        self.root.set_acl_at(&addr, &acl).await.unwrap();
    }

    async fn set_mode(&self, mode: &str) {
        let update = format!("accessMode={mode}\n");
        self.root.update_broker_config_at(&self.cluster.broker_addr(0), &update).await.unwrap();
        self.cluster.wait_until_idle().await;
    }

    /// Signs in at a node from its own machine.
    async fn sign_in(&self, node: usize, name: &str) -> Browser {
        let browser = Browser::local(&self.cluster.http_addr(node));
        browser.sign_in(name, PASSWORD).await.assert(200, "Sign out");
        browser
    }

    /// Waits for an audit line of n0 that has all of `parts`.
    async fn wait_for_audit_line(&self, parts: &[&str]) {
        eventually(&format!("an audit line with {parts:?}"), WAIT_TIMEOUT, async || {
            let log = files::read(&self.cluster.dir().join("n0.1.log")).unwrap();
            assert!(!log.contains(PASSWORD));
            log.lines()
                .any(|line| line.contains("audit") && parts.iter().all(|part| line.contains(part)))
                .then_some(())
        })
        .await;
    }
}

fn user(name: &str) -> UserInfo {
    UserInfo { username: Some(name.to_owned()), password: Some(PASSWORD.to_owned()), ..UserInfo::default() }
}

#[tokio::test]
async fn a_visitor_has_the_permissions_of_their_user() {
    let _permit = permit().await;
    let group = Guarded::start("console-users").await;
    group.add_user("viewer", &["Get", "List"], Vec::new()).await;
    group.set_mode("observe").await;
    let stranger = Browser::local(&group.cluster.http_addr(0));
    for (name, password) in [("root", "wrong"), ("root", ""), ("nobody", PASSWORD), ("", "")] {
        stranger.sign_in(name, password).await.assert(401, "Wrong user or password");
    }
    let (root, viewer) = (group.sign_in(1, "root").await, group.sign_in(0, "viewer").await);
    let site = Site::crawl(&root).await;
    for mode in ["observe", "enforce"] {
        group.set_mode(mode).await;
        site.assert_hidden_from(&viewer).await;
        for url in ["why?key=order1".to_owned(), format!("why?key=order1&topic={}", super::TOPIC)] {
            root.get(&url).await.assert(200, super::UNIQUE_KEY);
            assert!(!viewer.get(&url).await.contains(super::UNIQUE_KEY), "{mode}: {url}");
        }
        assert_eq!(viewer.submit(&viewer.get("nodes/n1").await.form("do/drain")).await.status, 403, "{mode}");
    }
    site.assert_hidden_from(&stranger).await;
    assert_cannot_change_anything(&group, &viewer).await;
    assert_sessions_end(&group).await;
    group.cluster.finish().await.unwrap();
}

async fn assert_cannot_change_anything(group: &Guarded, viewer: &Browser) {
    let site = Site::crawl(viewer).await;
    let before = group.cluster.view().await;
    for mut form in site.actions {
        let confirmed = if form.action.contains("group") { GROUP } else { TOPIC };
        for (name, value) in form.fields.iter_mut().filter(|(_, value)| value.is_empty()) {
            match name.as_str() {
                "confirm" => confirmed.clone_into(value),
                "name" | "body" => "created".clone_into(value),
                _ => {}
            }
        }
        assert_eq!(viewer.submit(&form).await.status, 403, "{form:?}");
    }
    let log_end = |view: &harness::ClusterView| view.status(0).unwrap().last_log_index;
    assert_eq!(log_end(&group.cluster.view().await), log_end(&before));
    assert_eq!(count_events(&group.cluster, 1, "drain requested").await, 0);
}

async fn assert_sessions_end(group: &Guarded) {
    let addr = group.cluster.broker_addr(0);
    for name in ["disabled", "changed", "deleted", "leaving"] {
        group.add_user(name, &["All"], Vec::new()).await;
        group.cluster.wait_until_idle().await;
        let browser = group.sign_in(0, name).await;
        let drain = browser.get("nodes/n1").await.form("do/drain");
        let disabled = UserInfo { user_status: Some("disable".to_owned()), ..user(name) };
        let changed = UserInfo { password: Some("another".to_owned()), ..user(name) };
        match name {
            "disabled" => group.root.update_user_at(&addr, &disabled).await.unwrap(),
            "changed" => group.root.update_user_at(&addr, &changed).await.unwrap(),
            "deleted" => group.root.delete_user_at(&addr, name).await.unwrap(),
            _ => browser.submit(&browser.get("").await.form("sign-out")).await.assert(401, SIGN_IN),
        }
        group.cluster.wait_until_idle().await;
        browser.submit(&drain).await.assert(401, SIGN_IN);
    }
}

#[tokio::test]
#[ignore = "needs a local address other than loopback"]
async fn rules_and_audit_lines_use_the_browsers_address() {
    let _permit = permit().await;
    let group = Guarded::start("console-addresses").await;
    let (addr, ip) = (group.cluster.http_addr(0), remote_ip().to_string());
    group.add_user("far", &["All"], vec![ip.clone()]).await;
    group.add_user("near", &["All"], vec!["127.0.0.1".to_owned()]).await;
    group.set_mode("enforce").await;

    let cleartext = Browser::remote(&addr);
    cleartext.get("topics").await.assert(403, &format!("href=\"https://{addr}/ui/topics\""));
    let form =
        Browser::local(&addr).get("").await.form("sign-in").with("user", "far").with("password", PASSWORD);
    let refused = cleartext.submit(&form).await;
    refused.assert(403, "https://");
    assert_eq!(refused.header("set-cookie"), None);

    for (name, status) in [("near", 403), ("far", 200)] {
        let browser = Browser::remote(&addr).with_tls();
        browser.sign_in(name, PASSWORD).await.assert(200, "Sign out");
        for url in ["configuration".to_owned(), format!("messages?topic={TOPIC}")] {
            assert_eq!(browser.get(&url).await.status, status, "{name} at {url}");
        }
        let drain = browser.get("nodes/n1").await.form("do/drain").with("off", "true");
        assert_eq!(browser.submit(&drain).await.status, status, "{name}");
    }
    for parts in [
        ["near", "no permission", "[Get]"],
        ["far", "signed in", ""],
        ["far", "asked for a change", "/drain"],
    ] {
        group.wait_for_audit_line(&[&parts[..], &[&format!("{ip}:")]].concat()).await;
    }
    group.cluster.finish().await.unwrap();
}

/// The mode is set at runtime, so a wiped node does not even know that it has to ask for a user.
#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_is_cut_off_or_wiped_shows_no_data_and_changes_nothing() {
    let _permit = permit().await;
    let group = Guarded::start("console-behind").await;
    group.set_mode("enforce").await;
    let cluster = &group.cluster;
    let node = (cluster.wait_until_idle().await + 1) % 3;
    let messages = format!("messages?topic={TOPIC}");
    let assert_closed = async |browser: &Browser| {
        let drain = browser.wait_for(&format!("nodes/n{node}"), "do/drain").await.form("do/drain");
        let (page, result) = tokio::join!(browser.get(&messages), browser.submit(&drain));
        page.assert(503, "not caught up");
        result.assert(503, "not caught up");
    };
    let browser = group.sign_in(node, "root").await;
    browser.get(&messages).await.assert(200, SECRET);

    cluster.links().isolate(node);
    cluster.wait_for("the node to notice", |view| (!view.status(node)?.ready).then_some(())).await;
    assert_closed(&browser).await;

    cluster.kill(node).await.unwrap();
    cluster.wipe(node).await.unwrap();
    cluster.start_node(node).await.unwrap();
    let stranger = Browser::local(&cluster.http_addr(node));
    assert_closed(&stranger).await;

    cluster.links().heal();
    stranger.wait_for(&messages, SIGN_IN).await;
    assert_eq!(count_events(cluster, node, "drain requested").await, 0);
    group.cluster.finish().await.unwrap();
}

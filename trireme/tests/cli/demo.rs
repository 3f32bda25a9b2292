//! The demo page of `trireme up`, over plain HTTP. `crates/console/browser-tests` drives it in a browser.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use crate::examples::Group;
use crate::up::{admin, eventually};
use crate::{TRIREME, run};

struct Demo {
    addr: String,
    root: String,
}

/// The HTML of the page.
struct Page(String);

impl Demo {
    fn of(group: &Group) -> Self {
        let url = group.state()["demo"].as_str().unwrap().to_owned();
        group.wait_for_line(&url);
        let (addr, root) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
        Self { addr: addr.to_owned(), root: format!("/{root}") }
    }

    /// Returns the status and the body.
    fn request(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let mut socket = TcpStream::connect(&self.addr).unwrap();
        socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
        socket.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        (response.split(' ').nth(1).unwrap().parse().unwrap(), response)
    }

    fn page(&self) -> Page {
        Page(self.request(&format!("GET {}", self.root), "", "").1)
    }

    async fn wait_for(&self, what: &str, is_done: impl Fn(&Page) -> bool) -> Page {
        eventually(what, || Some(self.page()).filter(&is_done)).await
    }

    async fn wait_for_text(&self, text: &str) -> Page {
        self.wait_for(text, |page| page.0.contains(text)).await
    }

    fn post(&self, path: &str, form: &str) -> u16 {
        self.request(&format!("POST {}{path}", self.root), "", form).0
    }

    fn click(&self, node: &str, action: &str) {
        assert_eq!(self.post("node", &self.page().form(node, action)), 303);
    }

    /// Resumes the load, and waits until more sends are acknowledged.
    async fn resume_load(&self) {
        let page = self.page();
        let (before, token) = (page.count("acknowledged"), page.token());
        assert_eq!(self.post("load", &format!("token={token}&do=resume")), 303);
        self.wait_for("acknowledgements", |page| page.count("acknowledged") > before + 50).await;
    }

    /// Sends some more, pauses the load, and waits until every acknowledged message was found in the log.
    async fn verify_load(&self) -> Page {
        self.resume_load().await;
        let token = self.page().token().to_owned();
        assert_eq!(self.post("load", &format!("token={token}&do=pause")), 303);
        let page = self.wait_for_text(">0 not read yet").await;
        let found = format!(">{} read back", page.after("id=\"acknowledged\">", "<"));
        assert!(page.count("lost") == 0 && page.0.contains(&found), "{}", page.0);
        page
    }
}

impl Page {
    /// The text between the first `start` and the next `end`.
    fn after(&self, start: &str, end: &str) -> &str {
        let (_, rest) = self.0.split_once(start).unwrap_or_else(|| panic!("no {start} in {}", self.0));
        rest.split_once(end).unwrap().0
    }

    fn count(&self, id: &str) -> u64 {
        self.after(&format!("id=\"{id}\">"), "<").replace(',', "").parse().unwrap()
    }

    fn token(&self) -> &str {
        self.after("name=\"token\" value=\"", "\"")
    }

    fn leader(&self) -> &str {
        self.after("<h1 aria-live=\"polite\">", " ")
    }

    fn form(&self, node: &str, action: &str) -> String {
        let generation = self
            .after(&format!("value=\"{node}\"><input type=\"hidden\" name=\"generation\" value=\""), "\"");
        format!("token={}&node={node}&generation={generation}&do={action}", self.token())
    }
}

fn pids(group: &Group) -> Vec<Option<u64>> {
    group.state()["nodes"].as_array().unwrap().iter().map(|node| node["pid"].as_u64()).collect()
}

fn has_topic(group: &Group) -> bool {
    let listed = run(Path::new(TRIREME), &["admin", "topicList", "-n", &group.namesrv]);
    assert!(listed.status.success(), "{listed:?}");
    String::from_utf8_lossy(&listed.stdout).contains("TriremeDemo")
}

/// Requests that must change nothing.
fn check_refusals(demo: &Demo, group: &Group) {
    let (before, kill) = (pids(group), demo.page().form("n0", "kill"));
    for (line, headers, form, status) in [
        ("POST /node", "", "node=n0&generation=0&do=kill".to_owned(), 403),
        ("POST /node", "", kill.replace("token=", "token=0"), 403),
        ("POST /node", "Origin: http://other.example\r\n", kill.clone(), 403),
        ("POST /node", "Sec-Fetch-Site: same-site\r\n", kill.clone(), 403),
        ("GET /", "Host: rebound.example\r\n", String::new(), 403),
        (&format!("GET /node?{kill}"), "", String::new(), 404),
        ("POST /node", "", kill.replace("=n0", "=namesrv"), 400),
        ("POST /node", "", kill.replace("=kill", "=wipe"), 400),
        ("POST /node", "", format!("{kill}&more={}", "x".repeat(2_000)), 413),
        ("POST /node", "", kill.replace("=kill", "=start"), 303),
    ] {
        assert_eq!(demo.request(line, headers, &form).0, status, "{line} {headers} {form}");
    }
    assert_eq!(pids(group), before);
}

#[tokio::test]
async fn the_page_kills_pauses_and_restarts_nodes_and_nothing_is_lost() {
    let group = Group::start();
    let demo = Demo::of(&group);
    assert_eq!(demo.addr, format!("127.0.0.1:{}", 30_907 + group.port_offset));
    assert!(!has_topic(&group), "nobody has opened the page yet");
    check_refusals(&demo, &group);
    let page = demo.wait_for("acknowledgements", |page| page.count("acknowledged") > 0).await;
    assert!(
        has_topic(&group) && page.0.contains(&format!("http://127.0.0.1:{}/ui/", 30_923 + group.port_offset))
    );
    assert!(page.0.contains(&format!("gRPC <code>127.0.0.1:{}</code>", 8_081 + group.port_offset)));

    let first = demo.wait_for_text("survives 1 failure").await.leader().to_owned();
    demo.click(&first, "kill");
    let second = demo.wait_for_text("survives no more failures").await.leader().to_owned();
    assert_ne!(first, second);
    demo.click(&second, "pause");
    demo.wait_for_text("No quorum: 2 of 3 nodes are unavailable").await;
    let page =
        demo.wait_for("a send to give up", |page| page.count("unknown") + page.count("failed") > 0).await;
    assert!(page.count("lost") == 0 && page.after("id=\"gap\">", "<").ends_with(" s"), "{}", page.0);
    assert_eq!(pids(&group).iter().flatten().count(), 2, "a node that the page killed stays down");
    demo.click(&second, "resume");
    demo.click(&first, "start");
    let page = demo.wait_for_text("survives 1 failure").await;

    // The second submission comes from a double click, or from another tab.
    let (before, restart) = (pids(&group), page.form(page.leader(), "restart"));
    assert_eq!(demo.post("node", &restart), 303);
    let restarted =
        eventually("a restart", || Some(pids(&group)).filter(|now| *now != before && !now.contains(&None)))
            .await;
    assert_eq!(demo.post("node", &restart), 303);
    demo.wait_for_text("survives 1 failure").await;
    demo.verify_load().await;
    assert_eq!(pids(&group), restarted);

    demo.click("n1", "pause");
    let output = group.stop();
    assert_eq!(output.iter().filter(|line| line.contains("demo: restart")).count(), 1, "{output:?}");
    assert!(output.last().unwrap().ends_with("all stopped"), "{output:?}");
}

#[tokio::test]
async fn the_demo_adapts_to_the_options_of_each_run_on_one_store() {
    let (program, dir) = (Path::new(TRIREME), Arc::new(tempfile::tempdir().unwrap()));
    let unresponsive = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = unresponsive.local_addr().unwrap().to_string();
    let group = Group::start_with(program, &dir, &["--nodes", "1", "--advertise", &advertised]);
    let (demo, offset) = (Demo::of(&group), group.port_offset);
    let old_page = demo.verify_load().await;
    assert!(old_page.0.contains("n0 leads alone"), "{}", old_page.0);
    assert!(TcpStream::connect(("127.0.0.2", 30_907 + offset)).is_err(), "it must listen on loopback only");
    group.stop();

    // The first run's messages are neither lost nor duplicates, and its forms are void.
    let taken = TcpListener::bind(&demo.addr).unwrap();
    let group = Group::start_at(program, &dir, &["--direct"], offset).expect("the same ports");
    let demo = Demo::of(&group);
    assert_ne!(demo.addr, taken.local_addr().unwrap().to_string());
    assert_eq!(demo.post("node", &old_page.form("n0", "kill")), 403);
    assert_eq!(demo.verify_load().await.count("duplicated"), 0);
    demo.resume_load().await;
    admin(&group, "deleteTopic -c RaftCluster -t TriremeDemo").await;
    demo.wait_for_text("could not be checked").await;
    demo.resume_load().await;
    demo.click("n0", "kill");
    assert_eq!(demo.wait_for_text("The only node is unavailable").await.count("lost"), 0);
    group.stop();

    let user = r#"initAuthenticationUser={"username":"admin","password":"admin-password"}"#;
    let group =
        Group::start_at(program, &dir, &["--set", "accessMode=enforce", "--set", user], offset).unwrap();
    let demo = Demo::of(&group);
    let (status, response) = demo.request("GET /", "", "");
    assert!(status == 404 && !response.contains(&demo.root), "{response}");
    assert_eq!(demo.wait_for_text("because access control is enforced").await.count("acknowledged"), 0);
}

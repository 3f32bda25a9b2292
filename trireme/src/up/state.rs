//! `up.json`, which lists the processes and their addresses for scripts and tests. It is replaced atomically
//! on every change.

use std::path::Path;

use platform::Disk;
use serde::Serialize;

use super::files;
use super::plan::Plan;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UpState<'a> {
    namesrv: String,
    namesrv_http: String,
    /// The endpoints for gRPC clients, or `null` if no node serves gRPC.
    grpc: Option<String>,
    cluster: &'a str,
    group: &'a str,
    nodes: Vec<UpNode<'a>>,
    /// `null` with `--direct`.
    proxy: Option<UpProxy<'a>>,
    /// The link to the demo page, or `null` if there is none.
    demo: Option<&'a str>,
}

#[derive(Serialize)]
struct UpProxy<'a> {
    /// `null` while the proxy is down.
    pid: Option<u32>,
    remoting: String,
    http: String,
    log: &'a Path,
    /// The command line that starts the proxy.
    command: &'a [String],
}

#[derive(Serialize)]
struct UpNode<'a> {
    id: &'a str,
    /// `null` while the node is down.
    pid: Option<u32>,
    remoting: String,
    raft: String,
    http: String,
    /// `null` if the node serves no gRPC.
    grpc: Option<String>,
    store: &'a Path,
    log: &'a Path,
    /// The command line that starts this node.
    command: &'a [String],
}

/// Writes `up.json`. `pids` is in the order of the plan's nodes.
///
/// # Errors
/// On an I/O error, which leaves the old file intact.
pub(crate) fn write(
    disk: &dyn Disk,
    plan: &Plan,
    pids: &[Option<u32>],
    proxy_pid: Option<u32>,
) -> std::io::Result<()> {
    files::replace(disk, &plan.dir.join("up.json"), &render(plan, pids, proxy_pid))
}

fn render(plan: &Plan, pids: &[Option<u32>], proxy_pid: Option<u32>) -> String {
    assert_eq!(plan.nodes.len(), pids.len(), "one process id per node");
    let nodes = plan.nodes.iter().zip(pids).map(|(node, pid)| UpNode {
        id: &node.process.name,
        pid: *pid,
        remoting: node.remoting.to_string(),
        raft: node.raft.to_string(),
        http: node.http.to_string(),
        grpc: node.grpc.map(|addr| addr.to_string()),
        store: &node.store,
        log: &node.process.log,
        command: &node.process.command,
    });
    let up = UpState {
        namesrv: plan.namesrv_addr.to_string(),
        namesrv_http: plan.namesrv_http.to_string(),
        grpc: plan.grpc_endpoints(&plan.hosts.local.to_string()),
        cluster: &plan.cluster,
        group: &plan.group,
        nodes: nodes.collect(),
        proxy: plan.proxy.as_ref().map(|proxy| UpProxy {
            pid: proxy_pid,
            remoting: proxy.remoting.to_string(),
            http: proxy.http.to_string(),
            log: &proxy.process.log,
            command: &proxy.process.command,
        }),
        demo: plan.demo_url.as_deref(),
    };
    let mut text = serde_json::to_string_pretty(&up).expect("strings and numbers always serialize");
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn it_has_the_documented_shape() {
        let crate::cli::Command::Up(args) = crate::cli::Cli::parse_from(["trireme", "up"]).command else {
            panic!()
        };
        let (mut plan, _) = Plan::new(&args, Path::new("/d"), Path::new("/bin/trireme"), 1).unwrap();
        plan.nodes[0].grpc = "127.0.0.1:30917".parse().ok();
        plan.proxy.as_mut().unwrap().grpc = "127.0.0.1:8081".parse().ok();
        let text = render(&plan, &[Some(77)], Some(76));
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        let expected = serde_json::json!({
            "namesrv": "127.0.0.1:9876",
            "namesrvHttp": "127.0.0.1:9879",
            "grpc": "127.0.0.1:8081",
            "cluster": "RaftCluster",
            "group": "RaftNode00",
            "nodes": [{
                "id": "n0",
                "pid": 77,
                "remoting": "127.0.0.1:30911",
                "raft": "127.0.0.1:30915",
                "http": "127.0.0.1:30913",
                "grpc": "127.0.0.1:30917",
                "store": "/d/n0",
                "log": "/d/logs/n0.log",
                "command": ["/bin/trireme", "broker", "-c", "/d/conf/broker-n0.conf"],
            }],
            "proxy": {
                "pid": 76,
                "remoting": "127.0.0.1:30901",
                "http": "127.0.0.1:30903",
                "log": "/d/logs/proxy.log",
                "command": ["/bin/trireme", "proxy", "-c", "/d/conf/proxy.conf"],
            },
            "demo": null,
        });
        assert_eq!(value, expected);
    }
}

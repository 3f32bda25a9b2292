//! Terminal output of `trireme up`.

use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use platform::Sink;
use tracing::Level;

use super::leader_watch::Leader;
use super::plan::Plan;

/// Prints a line. A closed or stalled terminal neither stops the cluster nor blocks the supervisor.
pub(crate) fn line(text: &str) {
    Sink::stdout().line(text);
}

/// Prints an event, with the time since the start.
pub(crate) fn event(level: Level, since_start: Duration, text: &str) {
    Sink::stdout().line_at(level, &format!("[{:>8.2} s] {text}", since_start.as_secs_f64()));
}

/// Describes an exit status: `killed by signal 9`, `exited with status 1`.
pub(crate) fn describe_exit(status: &std::io::Result<ExitStatus>) -> String {
    use std::os::unix::process::ExitStatusExt;
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => format!("exited with status {code}"),
            (None, Some(signal)) => format!("killed by signal {signal}"),
            (None, None) => status.to_string(),
        },
        Err(error) => format!("failed to wait for it: {error}"),
    }
}

/// The banner that is printed once there is a leader. It fits 80 columns unless a path is long.
pub(crate) fn welcome(
    plan: &Plan,
    pids: &[Option<u32>],
    proxy_pid: Option<u32>,
    leader: Leader,
    elapsed: Duration,
) -> String {
    let mut lines = vec![
        String::new(),
        format!(
            "{} is led by n{} (term {}), ready after {:.2} s.",
            plan.group,
            leader.node,
            leader.term,
            elapsed.as_secs_f64(),
        ),
        format!("Data, logs and up.json are in {}", plan.dir.display()),
        String::new(),
        format!("  {:<12} {:<18} HTTP {}", "name server", plan.namesrv_addr, plan.namesrv_http),
    ];
    let state = |pid: Option<u32>| pid.map_or_else(|| "down".to_owned(), |pid| format!("pid {pid}"));
    if let Some(proxy) = &plan.proxy {
        lines.push(format!(
            "  {:<12} {:<18} HTTP {:<18} {}",
            "proxy",
            proxy.remoting,
            proxy.http,
            state(proxy_pid)
        ));
    }
    for (index, node) in plan.nodes.iter().enumerate() {
        let name = format!("{}{}", node.process.name, if index == leader.node { " (leader)" } else { "" });
        let pid = state(pids[index]);
        lines.push(format!("  {name:<12} {:<18} HTTP {:<18} {pid}", node.remoting, node.http));
    }
    lines.extend(grpc_endpoints(plan));
    lines.extend(links(plan));
    let cwd = std::env::current_dir().unwrap_or_default();
    lines.extend(match plan.hosts.advertised {
        Some(_) => next_steps_when_advertised(plan, &program(plan, &cwd)),
        None => next_steps(plan, pids, leader, &cwd),
    });
    lines.join("\n")
}

/// Where RocketMQ 5 clients connect, if any node serves gRPC.
fn grpc_endpoints(plan: &Plan) -> Option<String> {
    let endpoints = plan.grpc_endpoints(&plan.hosts.for_clients())?;
    let survives = plan.nodes.iter().filter(|node| node.grpc.is_some()).count() > 1;
    let advice = match plan.grpc_ports().len() {
        1 if survives => "this endpoint, whichever node fails",
        1 => "this endpoint",
        _ => "these endpoints, or any one of them",
    };
    Some(format!("\nRocketMQ 5 clients (gRPC) use {advice}:\n  {endpoints}"))
}

/// The links to the demo page and the consoles.
fn links(plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(url) = &plan.demo_url {
        lines.push("\nKill a node with one click, and watch the failover:".to_owned());
        lines.push(format!("  {url}"));
        if plan.hosts.advertised.is_some() && plan.demo_addr.is_some_and(|addr| addr.ip().is_loopback()) {
            lines.push("  To reach this page from outside a container, see --demo-host.".to_owned());
        }
    }
    if plan.has_consoles {
        if let Some(url) = plan.live_console_url() {
            lines.push("\nBrowse topics, consumer groups and messages, whichever node is down:".to_owned());
            lines.extend([format!("  {url}"), "That link leads to one of the nodes' consoles:".to_owned()]);
        } else {
            lines.push("\nBrowse topics, consumer groups and messages in any node's console:".to_owned());
        }
        lines.extend(
            plan.nodes.iter().filter_map(|node| Some(format!("  {}", plan.console_url(node, None)?))),
        );
    }
    lines
}

/// This executable, as a shell in `cwd` would name it.
fn program(plan: &Plan, cwd: &Path) -> String {
    let program = Path::new(&plan.namesrv.command[0]);
    platform::shell_quote(&match program.strip_prefix(cwd) {
        Ok(relative) => format!("./{}", relative.display()),
        Err(_) => program.display().to_string(),
    })
}

/// The advice for a group that probably runs in a container. It relies on no shell and no other program, and
/// names no process id, which would be a different process on the host.
fn next_steps_when_advertised(plan: &Plan, program: &str) -> Vec<String> {
    let namesrv_port = plan.namesrv_addr.port();
    let (routed_to, ports) = if let Some(proxy) = &plan.proxy {
        (proxy.advertised.to_string(), vec![(proxy.advertised.port, proxy.remoting.port())])
    } else {
        let nodes = || format!("the nodes at {}", plan.hosts.for_clients());
        let ports = plan.nodes.iter().map(|node| (node.registered.port, node.remoting.port()));
        (plan.group_address.clone().unwrap_or_else(nodes), ports.collect())
    };
    let ports = std::iter::once((namesrv_port, namesrv_port)).chain(ports);
    // By default Docker also opens a port to other machines, although they cannot follow a loopback route.
    let is_loopback = matches!(plan.hosts.for_clients().as_str(), "127.0.0.1" | "localhost");
    let bind = if is_loopback { "127.0.0.1:" } else { "" };
    let publish = |(outside, inside)| format!("-p {bind}{outside}:{inside}");
    let published: Vec<_> = ports.map(publish).collect();
    let grpc: Vec<_> = plan.grpc_ports().into_iter().map(|port| publish((port, port))).collect();
    let grpc =
        if grpc.is_empty() { String::new() } else { format!("\nFor gRPC clients: {}", grpc.join(" ")) };
    let namesrv = plan.proxy.as_ref().and_then(|proxy| proxy.routes).unwrap_or(plan.namesrv_addr);
    vec![
        String::new(),
        format!("The name server on port {namesrv_port} routes clients to {routed_to}."),
        format!("In a container, publish: {}{grpc}", published.join(" ")),
        String::new(),
        "Try this on the same machine, or in the container with docker exec:".to_owned(),
        format!("  {program} admin sendMessage -n {namesrv} -t TopicTest -p Hello"),
        format!("  {program} admin consumeMessage -n {namesrv} -t TopicTest"),
        format!("  {program} admin status -n {namesrv}"),
        "\nCtrl-C or SIGTERM stops everything. The directory keeps the data.\n".to_owned(),
    ]
}

fn next_steps(plan: &Plan, pids: &[Option<u32>], leader: Leader, cwd: &Path) -> Vec<String> {
    let (addr, http) = (plan.namesrv_addr, plan.nodes.get(leader.node).unwrap_or(&plan.nodes[0]).http);
    let program = program(plan, cwd);
    let mut lines = vec![
        String::new(),
        "Try this in another terminal:".to_owned(),
        format!("  export NAMESRV_ADDR={addr}"),
        "  # send a message and read it back".to_owned(),
        format!("  {program} admin sendMessage -t TopicTest -p 'Hello'"),
        format!("  {program} admin consumeMessage -t TopicTest"),
        "  # or use RocketMQ's own example, or any other client".to_owned(),
        "  sh bin/tools.sh org.apache.rocketmq.example.quickstart.Producer".to_owned(),
        "  # show the leader, confirmed by a quorum".to_owned(),
        format!("  curl http://{http}/leader"),
    ];
    if let Some(Some(pid)) = pids.get(leader.node) {
        let clients = if plan.proxy.is_some() { " and clients carry on" } else { "" };
        lines.push(format!("  # kill the leader: another node takes over{clients}"));
        lines.push(format!("  kill -9 {pid}"));
    }
    lines.push("\nCtrl-C stops everything. The data is kept for the next run.\n".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn the_welcome_fits_a_terminal() {
        let crate::cli::Command::Up(args) = crate::cli::Cli::parse_from(["trireme", "up"]).command else {
            panic!()
        };
        let (mut plan, _) =
            Plan::new(&args, Path::new("/home/me/trireme-data"), Path::new("/home/me/trireme"), 3).unwrap();
        plan.demo_url = Some("http://127.0.0.1:30907/".to_owned());
        for node in &mut plan.nodes {
            node.grpc = Some(node.remoting);
        }
        plan.proxy.as_mut().unwrap().grpc = "127.0.0.1:8081".parse().ok();
        let pids = [Some(4_194_303), None, Some(4_194_304)];
        let text = welcome(
            &plan,
            &pids,
            Some(4_194_302),
            Leader { node: 2, term: 12 },
            Duration::from_millis(1_234),
        );
        for line in text.lines() {
            assert!(line.chars().count() <= 80, "{} columns: {line}", line.chars().count());
        }
        for part in [
            "led by n2 (term 12), ready after 1.23 s",
            "pid 4194302",
            "pid 4194304",
            "down",
            "kill -9 4194304",
            "whichever node fails:\n  127.0.0.1:8081\n",
            "  http://127.0.0.1:30907/\n",
            "  http://127.0.0.1:30907/ui/\n",
            "  http://127.0.0.1:30933/ui/\n",
        ] {
            assert!(text.contains(part), "{part} is missing in {text}");
        }
        let steps = next_steps(&plan, &pids, Leader { node: 0, term: 1 }, Path::new("/home/me"));
        assert!(steps.iter().any(|line| line.starts_with("  ./trireme admin sendMessage")), "{steps:?}");
    }
}

//! The demo's page: the verdict, a card with buttons for each node, and the [results].

use axum::http::StatusCode;
use axum::response::Response;
use console::tr;
use console::ui::document::Document;
use console::ui::widgets::{self, Tone};
use console::ui::{Lang, alarm, condition, format};
use maud::{Markup, html};

use super::group::{self, NodeView, Verdict};
use super::ledger::{Demand, UNATTENDED_MAX};
use super::results::{self, Results};
use crate::up::control::{Action, ProcessState};
use crate::up::plan::Plan;

const REFRESH_MS: u64 = 250;

pub(super) struct Page<'a> {
    pub lang: Lang,
    pub plan: &'a Plan,
    pub nodes: &'a [NodeView],
    pub results: &'a Results,
    pub token: &'a str,
    /// The host for links to the consoles, if it differs from the nodes' own.
    pub host: Option<&'a str>,
}

impl Page<'_> {
    pub(super) fn respond(&self) -> Response {
        let Self { lang, plan, results, .. } = *self;
        let verdict = group::verdict(self.nodes);
        let main = html! {
            (self.verdict(verdict))
            div.demo {
                div.stack.nodes { @for (index, node) in self.nodes.iter().enumerate() { (self.card(index, node)) } }
                div.results {
                    (results.totals(lang, plan))
                    div.stack.problems { (self.notices(verdict)) }
                    (results.chart(lang, plan))
                }
            }
            div.stack.problems { (alarm::lists(lang, self.nodes.iter().flat_map(|node| &node.status))) }
            div.columns { (results.faults(lang, plan)) (results::method(lang)) }
        };
        let consoles =
            (0..self.nodes.len()).filter_map(|index| Some((self.name(index), self.console_url(index)?)));
        Document {
            refresh_ms: Some(REFRESH_MS),
            header: html! {
                nav {
                    a href="./" aria-current="page" { (lang.pick("Demo", "演示")) }
                    @for (name, url) in consoles {
                        a href=(url) { (tr!(lang, "{name} console", "{name} 控制台")) }
                    }
                }
            },
            footer: html! {
                span { (plan.group) }
                span { "namesrvAddr " code { (plan.namesrv_addr) } }
                @if let Some(endpoints) = plan.grpc_endpoints(&plan.hosts.for_clients()) {
                    span { "gRPC " code { (endpoints) } }
                }
            },
            ..document(lang, main)
        }
        .respond(StatusCode::OK)
    }

    fn name(&self, index: usize) -> &str {
        self.plan.nodes.get(index).map_or("?", |node| &node.process.name)
    }

    fn console_url(&self, index: usize) -> Option<String> {
        self.plan.console_url(self.plan.nodes.get(index)?, self.host)
    }

    fn verdict(&self, verdict: Verdict) -> Markup {
        let lang = self.lang;
        let (tone, sentence, hint) = self.describe(verdict);
        let (action, label) = match self.results.demand {
            Demand::Paused | Demand::Unattended => ("resume", lang.pick("Resume sending", "继续发送")),
            Demand::Wanted | Demand::Unwatched => ("pause", lang.pick("Pause sending", "暂停发送")),
        };
        let leader = match verdict {
            Verdict::Led { leader, .. } => Some(leader),
            _ => None,
        };
        let kill_leader = html! {
            button.primary name="do" value="kill" disabled[leader.is_none()] { (lang.pick("Kill the leader", "杀死主节点")) }
        };
        html! {
            section class={ "verdict with-actions " (tone.class()) } {
                div { h1 aria-live="polite" { (sentence) } p.muted { (hint) } }
                div.toolbar {
                    form method="post" action="load" data-in-place {
                        input type="hidden" name="token" value=(self.token);
                        button name="do" value=(action) { (label) }
                    }
                    (self.node_form(leader.unwrap_or_default(), &kill_leader))
                }
            }
        }
    }

    /// The tone, the sentence, and what to try next.
    fn describe(&self, verdict: Verdict) -> (Tone, String, String) {
        let (lang, total) = (self.lang, self.nodes.len());
        match verdict {
            Verdict::Led { leader, spare } => {
                let (sentence, hint) = self.describe_led(self.name(leader), spare);
                (alarm::tone(group::health(self.nodes).severity()), sentence, hint)
            }
            Verdict::OtherMembers => (
                Tone::Plain,
                tr!(lang, "The group's members were changed", "该组的成员已变更"),
                tr!(
                    lang,
                    "This page shows only the processes of trireme up. A member's console shows the whole group.",
                    "此页面只显示 trireme up 启动的进程。成员节点的控制台会显示整个组。"
                ),
            ),
            Verdict::Electing => (
                Tone::Warning,
                tr!(lang, "Electing a leader", "正在选举主节点"),
                tr!(lang, "Sends wait until there is one.", "选出主节点之前，发送会等待。"),
            ),
            Verdict::NoQuorum { .. } if total == 1 => (
                Tone::Bad,
                tr!(lang, "The only node is unavailable", "唯一的节点不可用"),
                tr!(lang, "Nothing is acknowledged until it is back.", "节点恢复之前，不会确认任何消息。"),
            ),
            Verdict::NoQuorum { available, needed } => {
                let out = total - available;
                (
                    Tone::Bad,
                    tr!(
                        lang,
                        "No quorum: {out} of {total} nodes are unavailable",
                        "没有多数派：{total} 个节点中有 {out} 个不可用"
                    ),
                    tr!(
                        lang,
                        "A message needs {needed} copies to be acknowledged, so sends fail. Start or resume a node.",
                        "消息须有 {needed} 个副本才会被确认，因此发送会失败。请启动或恢复节点。"
                    ),
                )
            }
        }
    }

    fn describe_led(&self, leader: &str, spare: Option<usize>) -> (String, String) {
        let lang = self.lang;
        match spare {
            None => (
                tr!(lang, "{leader} leads; a node's state is unknown", "{leader} 是主节点；有节点状态未知"),
                tr!(
                    lang,
                    "It was replicating a moment ago, but does not respond.",
                    "该节点刚才还在复制日志，但现在没有响应。"
                ),
            ),
            Some(0) if self.nodes.len() == 1 => (
                tr!(
                    lang,
                    "{leader} leads alone, with no node to take over",
                    "{leader} 是唯一的节点，没有节点可以接替"
                ),
                tr!(
                    lang,
                    "To see a failover, run trireme up with three nodes.",
                    "要观察故障切换，请用三个节点运行 trireme up。"
                ),
            ),
            Some(0) => (
                tr!(
                    lang,
                    "{leader} leads; the group survives no more failures",
                    "{leader} 是主节点；无法再承受任何节点故障"
                ),
                tr!(
                    lang,
                    "A majority is enough to carry on. Bring a node back, and it catches up.",
                    "多数节点足以继续服务。节点恢复后会自动追上。"
                ),
            ),
            Some(spare) => (
                if spare == 1 {
                    tr!(
                        lang,
                        "{leader} leads; the group survives 1 failure",
                        "{leader} 是主节点；可容忍 1 个节点故障"
                    )
                } else {
                    tr!(
                        lang,
                        "{leader} leads; the group survives {spare} failures",
                        "{leader} 是主节点；可容忍 {spare} 个节点故障"
                    )
                },
                tr!(
                    lang,
                    "These are real processes on your machine. Kill one, and watch the sends.",
                    "这些都是你机器上的真实进程。试着终止其中一个，观察消息发送受到的影响。"
                ),
            ),
        }
    }

    fn node_form(&self, index: usize, buttons: &Markup) -> Markup {
        html! {
            form.toolbar method="post" action="node" data-in-place {
                input type="hidden" name="token" value=(self.token);
                input type="hidden" name="node" value=(self.name(index));
                input type="hidden" name="generation" value=[self.nodes.get(index).map(|node| node.process.generation)];
                (buttons)
            }
        }
    }

    fn card(&self, index: usize, node: &NodeView) -> Markup {
        let (lang, name, state) = (self.lang, self.name(index), node.process.state);
        let judged = group::health(self.nodes).condition(name);
        let (tone, label) = match process_label(lang, state) {
            Some((tone, text)) => (tone, widgets::badge(tone, text)),
            None => (condition::tone(judged), condition::state_badge(lang, judged)),
        };
        let actions = [
            if state == ProcessState::Down { Action::Start } else { Action::Kill },
            if state == ProcessState::Paused { Action::Resume } else { Action::Pause },
            Action::Restart,
        ];
        let buttons = html! {
            @for action in actions {
                @let (label, effect) = action_label(lang, action);
                button.primary[matches!(action, Action::Start | Action::Resume)] name="do" value=(action.name())
                    aria-label={ (label) " " (name) } title=(effect) disabled[!action.applies_to(state)] { (label) }
            }
        };
        html! {
            section id=(name) class={ "card " (tone.class()) } {
                header {
                    h2 { (name) }
                    (label)
                    @if let Some(url) = self.console_url(index).filter(|_| node.status.is_ok()) {
                        a href=(url) { (lang.pick("Console", "控制台")) span.hidden-label { " " (name) } }
                    }
                }
                p.muted { (detail(lang, node)) }
                (self.node_form(index, &buttons))
            }
        }
    }

    /// Why the load is not sending or not checking, unless the verdict explains it.
    fn notices(&self, verdict: Verdict) -> Markup {
        let (lang, results) = (self.lang, self.results);
        let has_leader = matches!(verdict, Verdict::Led { .. });
        let (skipped, limit) = (
            format::count(results.counts.skipped),
            format::duration(lang, UNATTENDED_MAX.as_millis() as u64),
        );
        html! {
            @match (results.demand, &results.send_problem) {
                (Demand::Unattended, _) => (widgets::notice(Tone::Plain, tr!(
                    lang,
                    "Sending was paused after {limit} without a click, to save disk space.",
                    "已有 {limit}无人操作，为节省磁盘空间，发送已暂停。"
                ))),
                (Demand::Wanted, Some(problem)) if problem.is_denied => (problem_notice(lang, &tr!(
                    lang,
                    "The demo cannot send, because access control is enforced and it has no user. The buttons still work.",
                    "访问控制已开启，而演示程序没有用户身份，因此无法发送。按钮仍然可用。"
                ), &problem.message)),
                (Demand::Wanted, Some(problem)) if has_leader => {
                    (problem_notice(lang, &tr!(lang, "Sends are failing.", "发送失败。"), &problem.message))
                }
                _ => @if let Some(problem) = results.read_problem.as_ref().filter(|_| has_leader) {
                    (problem_notice(lang, &tr!(lang, "Messages cannot be read back at the moment.", "暂时无法读回消息。"), &problem.message))
                }
            }
            @if results.counts.skipped > 0 {
                (widgets::notice(Tone::Warning, tr!(
                    lang,
                    "{skipped} acknowledged messages could not be checked, because the queue's offsets changed. The topic was deleted, or its data was removed.",
                    "队列位点发生了变化，有 {skipped} 条已确认的消息无法核对。主题已被删除，或其数据已被移除。"
                )))
            }
        }
    }
}

fn problem_notice(lang: Lang, summary: &str, error: &str) -> Markup {
    widgets::notice(
        Tone::Warning,
        html! { p { (summary) } div.mono { (widgets::server_text(lang, error, "")) } },
    )
}

fn document(lang: Lang, main: Markup) -> Document<'static> {
    Document {
        lang,
        title: lang.pick("Demo · Trireme", "演示 · Trireme"),
        base: "./",
        url: "./",
        refresh_ms: None,
        header: html! {},
        offline: html! {
            (lang.pick("trireme up is not responding. This page continues when it is back.", "trireme up 没有响应。它恢复后，本页面会自动继续。"))
        },
        main,
        footer: html! {},
    }
}

/// The response to a request for `path` that went wrong.
pub(super) fn error(lang: Lang, status: StatusCode, text: &str, path: &str) -> Response {
    let base = format!("./{}", "../".repeat(path.matches('/').count()));
    let main = html! {
        section.panel.narrow { h1 { (text) } p { a href="./" { (lang.pick("Back to the demo", "返回演示页面")) } } }
    };
    Document { base: &base, ..document(lang, main) }.respond(status)
}

/// What the supervisor has done to a process that is not running.
fn process_label(lang: Lang, state: ProcessState) -> Option<(Tone, &'static str)> {
    match state {
        ProcessState::Running => None,
        ProcessState::Paused => Some((Tone::Warning, lang.pick("paused", "已暂停"))),
        ProcessState::Stopping => Some((Tone::Warning, lang.pick("stopping", "正在停止"))),
        ProcessState::Down => Some((Tone::Bad, lang.pick("down", "已停止"))),
    }
}

/// A button's label, and what it does.
fn action_label(lang: Lang, action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Kill => (lang.pick("Kill", "杀死"), "kill -9"),
        Action::Pause => (lang.pick("Pause", "暂停"), "kill -STOP"),
        Action::Resume => (lang.pick("Resume", "恢复"), "kill -CONT"),
        Action::Restart => {
            lang.pick(("Restart", "Shut down cleanly, then start"), ("重启", "正常关闭后再启动"))
        }
        Action::Start => lang.pick(("Start", "Start with the data it has"), ("启动", "使用现有数据启动")),
    }
}

/// The line under a node's name.
fn detail(lang: Lang, node: &NodeView) -> String {
    let Some(pid) = node.process.pid else {
        return if node.process.will_restart {
            tr!(lang, "Restarts in a moment", "即将自动重启")
        } else {
            tr!(lang, "Stays down until you start it", "在你启动它之前保持停止")
        };
    };
    match node.status.as_ref().ok() {
        Some(status) if status.own_disk_full => {
            tr!(lang, "pid {pid} · the disk is full", "进程 {pid} · 磁盘已满")
        }
        Some(status) => {
            let (term, index) = (status.term, format::count(status.last_log_index));
            tr!(
                lang,
                "pid {pid} · term {term} · log index {index}",
                "进程 {pid} · 任期 {term} · 日志索引 {index}"
            )
        }
        None if node.process.state == ProcessState::Paused => {
            tr!(lang, "pid {pid} · frozen, with its sockets open", "进程 {pid} · 已冻结，连接仍然打开")
        }
        None => tr!(lang, "pid {pid}", "进程 {pid}"),
    }
}

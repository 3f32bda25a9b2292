//! The results of the load on the page: the counts, the graph and the list of faults.

use std::time::Duration;

use console::tr;
use console::ui::chart::{Chart, Mark, Series};
use console::ui::widgets::{self, Tone};
use console::ui::{Lang, format};
use maud::{Markup, Render, html};

use super::checker::Counts;
use super::ledger::{Demand, Ledger, Problem};
use super::load::{RATE, TOPIC};
use super::meter::{BUCKET, Fault};
use crate::up::control::{Action, Change};
use crate::up::plan::Plan;

const FAULTS_SHOWN: usize = 5;

/// A copy of the ledger's figures, so that rendering does not hold up the load.
pub(super) struct Results {
    pub demand: Demand,
    pub counts: Counts,
    pub send_problem: Option<Problem>,
    pub read_problem: Option<Problem>,
    rates: Vec<Option<f64>>,
    /// The end of the last of the `rates`, on the monotonic clock.
    rates_end: Duration,
    faults: Vec<Fault>,
    now: Duration,
    now_ms: u64,
}

impl Results {
    pub(super) fn of(ledger: &Ledger, now: Duration, now_ms: u64) -> Self {
        let (rates, rates_end) = ledger.meter.rates(now);
        Self {
            demand: ledger.demand(now),
            counts: ledger.checker.counts(),
            send_problem: ledger.send_problem.clone(),
            read_problem: ledger.read_problem.clone(),
            rates,
            rates_end,
            faults: ledger.meter.faults(),
            now,
            now_ms,
        }
    }

    /// Converts a time on the monotonic clock to milliseconds since the epoch.
    fn wall_ms(&self, at: Duration) -> u64 {
        self.now_ms.saturating_sub(self.now.saturating_sub(at).as_millis() as u64)
    }

    /// The headline numbers.
    pub(super) fn totals(&self, lang: Lang, plan: &Plan) -> Markup {
        let Counts { acknowledged, verified, lost, duplicated, failed, unknown, .. } = self.counts;
        let (verified, unchecked) = (format::count(verified), format::count(self.counts.unchecked()));
        let lost_tone = match (lost, self.counts.skipped) {
            (0, 0) => Tone::Good,
            (0, _) => Tone::Warning,
            _ => Tone::Bad,
        };
        let tile = |id: &str, name: &str, value: String, note: &str| {
            let tone = (id == "lost").then_some(lost_tone);
            html! { div class=[tone.map(Tone::class)] { dt { (name) } dd { span id=(id) { (value) } span.muted { (note) } } } }
        };
        let last = self.faults.last();
        let gap =
            last.and_then(|fault| fault.longest_gap).map_or("–".to_owned(), |gap| gap_text(lang, gap));
        let gap_note = match last.map(|fault| describe(lang, plan, fault.change)) {
            Some(fault) => tr!(lang, "fault: {fault}", "故障：{fault}"),
            None => tr!(lang, "after the next fault", "下次故障后显示"),
        };
        html! {
            dl.stats {
                (tile("acknowledged", lang.pick("Acknowledged", "已确认"), format::count(acknowledged),
                    &tr!(lang, "{unchecked} not read yet", "{unchecked} 条尚未读回")))
                (tile("lost", lang.pick("Lost", "丢失"), format::count(lost),
                    &tr!(lang, "{verified} read back", "{verified} 条已读回")))
                (tile("duplicated", lang.pick("Duplicated", "重复"), format::count(duplicated),
                    lang.pick("extra copies", "多出的副本")))
                (tile("failed", lang.pick("Failed", "失败"), format::count(failed), lang.pick("not stored", "未存储")))
                (tile("unknown", lang.pick("Unknown", "结果未知"), format::count(unknown),
                    lang.pick("may be stored", "可能已存储")))
                (tile("gap", lang.pick("Longest ack gap", "最长确认间隔"), gap, &gap_note))
            }
        }
    }

    /// The graph of acknowledged sends.
    pub(super) fn chart(&self, lang: Lang, plan: &Plan) -> Markup {
        let mark = |fault: &Fault| Mark {
            at_ms: self.wall_ms(fault.change.at),
            label: describe(lang, plan, fault.change),
        };
        let marks: Vec<_> = self.faults.iter().map(mark).collect();
        let step_ms = BUCKET.as_millis() as u64;
        // Each value is drawn at the end of its bucket, so that a drop never precedes its cause.
        let span_ms = step_ms * self.rates.len().saturating_sub(1) as u64;
        Chart {
            lang,
            title: lang.pick("Acknowledged sends", "已确认的发送"),
            unit: lang.pick("per second", "条/秒"),
            from_ms: self.wall_ms(self.rates_end).saturating_sub(span_ms),
            step_ms,
            series: vec![Series { name: tr!(lang, "now", "当前"), values: self.rates.clone() }],
            marks: &marks,
        }
        .render()
    }

    /// The latest faults, newest first.
    pub(super) fn faults(&self, lang: Lang, plan: &Plan) -> Markup {
        let title = lang.pick("Faults", "故障记录");
        if self.faults.is_empty() {
            let hint = tr!(
                lang,
                "Kill, pause or restart a node to see how long sends have to wait.",
                "杀死、暂停或重启一个节点，看看发送需要等待多久。"
            );
            return widgets::panel(title, widgets::empty(lang.pick("No faults yet", "尚无故障"), hint));
        }
        let rows = html! {
            @for Fault { change, longest_gap } in self.faults.iter().rev().take(FAULTS_SHOWN) {
                tr {
                    td.nowrap.muted { (format::clock(self.wall_ms(change.at) as i64)) }
                    td {
                        (describe(lang, plan, *change))
                        @if change.was_leader { " " (widgets::badge(Tone::Plain, lang.pick("leader", "主节点"))) }
                    }
                    td.num { (longest_gap.map_or(tr!(lang, "no load", "无负载"), |gap| gap_text(lang, gap))) }
                }
            }
        };
        let columns = lang.pick(["Time", "Event", ">Longest gap"], ["时间", "事件", ">最长间隔"]);
        widgets::panel(title, widgets::table(title, &columns, rows))
    }
}

/// Explains where the numbers come from.
pub(super) fn method(lang: Lang) -> Markup {
    let terms = [
        (
            lang.pick("Load", "负载"),
            tr!(
                lang,
                "While this page is open, an ordinary producer sends {RATE} numbered messages a second to the topic {TOPIC}.",
                "本页面打开期间，一个普通生产者每秒向主题 {TOPIC} 发送 {RATE} 条带编号的消息。"
            ),
        ),
        (
            lang.pick("Lost", "丢失"),
            tr!(
                lang,
                "Acknowledged, but missing when a reader passes its offset a second or two later.",
                "已被确认，但读取方在一两秒后读过其位点时，消息并不存在。"
            ),
        ),
        (
            lang.pick("Duplicated", "重复"),
            tr!(
                lang,
                "Stored again, because the producer retried a send that got no response.",
                "生产者重试了未收到响应的发送，消息因此被再次存储。"
            ),
        ),
        (
            lang.pick("Unknown", "结果未知"),
            tr!(
                lang,
                "The send timed out. It was not acknowledged, but it may be stored.",
                "发送超时。消息未被确认，但可能已经存储。"
            ),
        ),
    ];
    let rows = terms.map(|(term, text)| (term, text.render()));
    widgets::panel(lang.pick("How this is measured", "测量方法"), widgets::facts(&rows))
}

fn describe(lang: Lang, plan: &Plan, change: Change) -> String {
    let node = plan.nodes.get(change.node).map_or("?", |node| node.process.name.as_str());
    match change.action {
        Some(Action::Kill) => tr!(lang, "{node} killed", "杀死 {node}"),
        Some(Action::Pause) => tr!(lang, "{node} paused", "暂停 {node}"),
        Some(Action::Resume) => tr!(lang, "{node} resumed", "恢复 {node}"),
        Some(Action::Restart) => tr!(lang, "{node} restarted", "重启 {node}"),
        Some(Action::Start) => tr!(lang, "{node} started", "启动 {node}"),
        None => tr!(lang, "{node} died", "{node} 退出"),
    }
}

/// Unlike most durations, a gap of a few seconds needs its tenths.
fn gap_text(lang: Lang, gap: Duration) -> String {
    match gap.as_secs() {
        1..60 => format!("{:.1} {}", gap.as_secs_f64(), lang.pick("s", "秒")),
        _ => format::duration(lang, gap.as_millis() as u64),
    }
}

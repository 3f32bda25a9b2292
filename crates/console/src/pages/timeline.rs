//! The timeline: the group's terms, each failover split into its phases, and the events of all nodes.

use maud::{Markup, html};
use web::views::{ElectionCause, Failover};

use super::{event_text, events};
use crate::context::Context;
use crate::group::terms::{Term, terms};
use crate::page::{Page, PageError};
use crate::ui::widgets::{Tone, badge, empty, or_unknown, table};
use crate::ui::{Lang, format};

const REFRESH_MS: u64 = 2_000;
/// Older terms are left to the table of events.
const TERMS_MAX: usize = 20;

pub async fn page(cx: &Context) -> Result<Page, PageError> {
    let (lang, group) = (cx.lang, cx.group().await);
    let title = lang.pick("Timeline", "时间线");
    let current = group.health().leader.map(|(_, term)| term);
    let body = html! {
        h1 { (title) }
        (term_table(cx, &terms(&group), current))
        (events::render(cx, &group.events())?)
    };
    Ok(Page::new(title, body).live(REFRESH_MS))
}

/// The phases without a leader, in order.
fn phases(failover: &Failover) -> [u64; 3] {
    [failover.detect_ms, failover.elect_ms, failover.ready_ms]
}

fn outage_ms(failover: &Failover) -> u64 {
    phases(failover).into_iter().fold(0, u64::saturating_add)
}

fn term_table(cx: &Context, terms: &[Term<'_>], current: Option<u64>) -> Markup {
    let lang = cx.lang;
    let title = lang.pick("Terms and failovers", "任期与故障切换");
    let names =
        [lang.pick("Detection", "发现故障"), lang.pick("Election", "选举"), lang.pick("Ready", "就绪")];
    let columns = [
        lang.pick("Term", "任期"),
        lang.pick("Leader", "主节点"),
        lang.pick("Cause", "原因"),
        lang.pick("Elected", "当选时间"),
        lang.pick(">Without a leader", ">无主时长"),
        lang.pick("Phases", "各阶段"),
        &format!(">{}", names[0]),
        &format!(">{}", names[1]),
        &format!(">{}", names[2]),
        lang.pick(">Registered", ">完成注册"),
        lang.pick(">First ack", ">首次确认"),
    ];
    let shown = terms.iter().take(TERMS_MAX);
    // The first election after a start waits for the other nodes, and would dwarf the real failovers.
    let failovers =
        shown.clone().filter_map(|term| term.failover.as_ref()).filter(|failover| failover.from.is_some());
    let longest_ms = failovers.map(outage_ms).max().unwrap_or(0).max(1);
    html! {
        section #terms .panel.chart {
            header {
                h2 { (title) }
                ul.legend { @for (index, name) in names.iter().enumerate() { li class={ "s" (index) } { (name) } } }
            }
            @if terms.is_empty() {
                (empty(lang.pick("No elections on record", "没有选举记录"), lang.pick(
                    "A term appears here as soon as a leader is elected.",
                    "选出主节点后，其任期将显示在这里。",
                )))
            } @else {
                (table(title, &columns, html! { @for term in shown { (row(cx, term, current, longest_ms)) } }))
                p.muted { (lang.pick(
                    "The new leader measures the phases. Registration with the name servers and the first \
                     acknowledged send count from the moment that it is ready.",
                    "各阶段耗时由新的主节点测量。向 NameServer 完成注册和首次确认发送的时间均从其就绪时算起。",
                )) }
            }
        }
    }
}

fn row(cx: &Context, term: &Term<'_>, current: Option<u64>, longest_ms: u64) -> Markup {
    let lang = cx.lang;
    let from = term.failover.as_ref().and_then(|failover| failover.from.as_ref());
    html! {
        tr id={ "term-" (term.number) } {
            th.nowrap scope="row" {
                (term.number) " "
                @if current == Some(term.number) { (badge(Tone::Good, lang.pick("current", "当前"))) }
            }
            td.nowrap {
                @if let Some(from) = from { span.muted { (from) " → " } }
                a href={ "nodes/" (term.leader) } { (term.leader) }
            }
            td.cause.nowrap title=[lang.pick(term.cause.map(ElectionCause::describe), None)] {
                (or_unknown(lang, term.cause.map(|cause| event_text::cause(lang, cause))))
            }
            td { @if !term.is_start_exact { "≤ " } (cx.time(term.started_ms as i64)) }
            @match &term.failover {
                Some(failover) if from.is_some() => (phase_cells(lang, failover, longest_ms)),
                Some(_) => td.muted colspan="7" { (lang.pick("First election after the node started", "节点启动后的首次选举")) },
                None => td.muted colspan="7" { (lang.pick(
                    "Not reported. A leader reports within 30 s, unless it stops first",
                    "未报告。主节点会在 30 秒内报告，除非它在此之前停止",
                )) },
            }
        }
    }
}

fn phase_cells(lang: Lang, failover: &Failover, longest_ms: u64) -> Markup {
    let ms = |ms: u64| format::count(ms) + lang.pick(" ms", " 毫秒");
    let percent = |ms: u64| format!("{:.2}%", ms as f64 / longest_ms as f64 * 100.0);
    let durations = phases(failover);
    let starts = [0, failover.detect_ms, failover.detect_ms.saturating_add(failover.elect_ms)];
    html! {
        td.num { b { (ms(outage_ms(failover))) } }
        td { svg.phases aria-hidden="true" {
            @for (index, (start, duration)) in starts.into_iter().zip(durations).enumerate() {
                rect class={ "s" (index) } x=(percent(start)) width=(percent(duration)) height="100%" {}
            }
        } }
        @for duration in durations { td.num { (ms(duration)) } }
        td.num { (ms(failover.registered_ms)) }
        td.num { @match failover.first_ack_ms {
            Some(first_ack_ms) => (ms(first_ack_ms)),
            None => span.muted { (lang.pick("no sends", "无发送")) },
        } }
    }
}

//! The charts of rates, latency and lag, for the whole group or one node.

use maud::{Markup, html};

use crate::context::Context;
use crate::group::Node;
use crate::group::rates::Window;
use crate::group::terms::Term;
use crate::ui::chart::{Chart, Mark, Series};

/// The periods to choose from.
const MINUTES: [u64; 3] = [2, 5, 15];

/// Renders the charts of `nodes`, with a mark for each election.
pub fn render(cx: &Context, nodes: &[Node], terms: &[Term<'_>]) -> Markup {
    let lang = cx.lang;
    let requested = cx.number("minutes").ok().flatten();
    // A group that has just started would fill only a corner of a longer period.
    let is_young = nodes.iter().all(|node| node.samples.len() < 120);
    let minutes =
        requested.filter(|minutes| MINUTES.contains(minutes)).unwrap_or(if is_young { 2 } else { 5 });
    let window = Window::last(minutes, cx.now_ms as u64);
    let mark = |&Term { started_ms, leader, .. }| Mark {
        at_ms: started_ms,
        label: tr!(lang, "{leader} elected", "{leader} 当选"),
    };
    let marks: Vec<_> = terms.iter().rev().filter(|term| term.is_start_exact).map(mark).collect();
    let chart = |title, unit, series| Chart {
        lang,
        title,
        unit,
        from_ms: window.from_ms,
        step_ms: window.step_ms,
        series,
        marks: &marks,
    };
    let series = |name: &str, values| Series { name: name.to_owned(), values };
    let ms = lang.pick("ms", "毫秒");
    let charts = [
        chart(
            lang.pick("Messages", "消息速率"),
            lang.pick("per second", "条/秒"),
            vec![
                series(lang.pick("in", "生产"), window.sum(nodes, terms, |sample| sample.messages_in)),
                series(lang.pick("out", "消费"), window.sum(nodes, terms, |sample| sample.messages_out)),
            ],
        ),
        chart(
            lang.pick("Send latency", "发送延迟"),
            ms,
            vec![
                series("p50", window.max(nodes, |sample| sample.send_p50_ms)),
                series("p99", window.max(nodes, |sample| sample.send_p99_ms)),
            ],
        ),
        chart(
            lang.pick("Consumer lag", "消费堆积"),
            lang.pick("messages", "条"),
            vec![series(
                lang.pick("all groups", "全部消费者组"),
                window.max(nodes, |sample| sample.consumer_lag.map(|lag| lag as f64)),
            )],
        ),
        chart(
            lang.pick("Fsync time", "刷盘耗时"),
            ms,
            vec![
                series("p50", window.max(nodes, |sample| sample.fsync_p50_ms)),
                series("p99", window.max(nodes, |sample| sample.fsync_p99_ms)),
            ],
        ),
    ];
    html! {
        div #period .toolbar {
            div.tabs role="group" aria-label=(lang.pick("Period", "时间范围")) { @for choice in MINUTES {
                a href=(cx.url_with(&[("minutes", &choice.to_string())])) aria-current=[(choice == minutes).then_some("true")] {
                    (tr!(lang, "{choice} min", "{choice} 分钟"))
                }
            } }
        }
        div #charts .columns { @for chart in charts { (chart) } }
    }
}

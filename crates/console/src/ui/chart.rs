//! Time series charts in SVG.
//!
//! A chart stretches to any width. Labels are placed in percent, and only the lines are in a scaled
//! coordinate system, so text is never distorted.

use std::fmt::Write;

use maud::{Markup, Render, html};

use super::format;
use super::lang::Lang;

/// The height of the lines' coordinate system.
const HEIGHT: f64 = 1_000.0;
/// Only the latest marks are drawn.
const MARKS_MAX: usize = 30;
/// A mark is labeled only if the next one is at least this far away, in percent of the width.
const LABEL_SPACING: f64 = 18.0;

/// One line of a chart.
pub struct Series {
    /// The name in the legend.
    pub name: String,
    /// One value per step, oldest first. `None` is unknown, and leaves a gap.
    pub values: Vec<Option<f64>>,
}

/// A vertical line, for an event such as a failover.
pub struct Mark {
    /// The time, in milliseconds since the epoch.
    pub at_ms: u64,
    /// A word or two.
    pub label: String,
}

/// A chart of up to three series over the same period. The first one is shaded.
pub struct Chart<'a> {
    /// The visitor's language.
    pub lang: Lang,
    /// The heading.
    pub title: &'a str,
    /// The unit of the values.
    pub unit: &'a str,
    /// The time of the first value, in milliseconds since the epoch.
    pub from_ms: u64,
    /// The time between two values.
    pub step_ms: u64,
    /// The lines.
    pub series: Vec<Series>,
    /// Events, oldest first. Those outside the period are ignored.
    pub marks: &'a [Mark],
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        let peak =
            self.series.iter().flat_map(|series| series.values.iter().flatten()).copied().reduce(f64::max);
        let top = axis_top(peak.unwrap_or(0.0));
        let (title, unit) = (self.title, self.unit);
        let description = match peak.map(format::decimal) {
            Some(peak) => tr!(self.lang, "{title}: peak {peak} {unit}", "{title}：峰值 {peak} {unit}"),
            None => tr!(self.lang, "{title}: no data", "{title}：暂无数据"),
        };
        html! {
            section.panel.chart {
                header { h2 { (title) " " span.muted { (unit) } } (self.legend()) }
                div.plot { svg role="img" aria-label=(description) {
                    (self.axes(peak.map(|_| top)))
                    svg viewBox={ "0 0 " (self.steps()) " " (HEIGHT) } preserveAspectRatio="none" {
                        @for (index, series) in self.series.iter().enumerate().rev() {
                            @if index == 0 { path.area d=(path(&series.values, top, true)) {} }
                            path class={ "line s" (index) } d=(path(&series.values, top, false)) {}
                        }
                    }
                    (self.marks())
                    @if peak.is_none() {
                        text.middle x="50%" y="40%" { (self.lang.pick("No data in this period", "该时段暂无数据")) }
                    }
                } }
            }
        }
    }
}

impl Chart<'_> {
    fn steps(&self) -> u64 {
        self.series.iter().map(|series| series.values.len() as u64).max().unwrap_or(0).max(2) - 1
    }

    fn span_ms(&self) -> u64 {
        self.steps().saturating_mul(self.step_ms).max(1)
    }

    /// The name and the latest value of each series.
    fn legend(&self) -> Markup {
        html! {
            ul.legend { @for (index, series) in self.series.iter().enumerate() {
                li class={ "s" (index) } {
                    (series.name) " "
                    b { (series.values.last().copied().flatten().map_or("–".to_owned(), format::decimal)) }
                }
            } }
        }
    }

    fn axes(&self, top: Option<f64>) -> Markup {
        let time =
            |halves: u64| format::clock(self.from_ms.saturating_add(self.span_ms() / 2 * halves) as i64);
        html! {
            @for (y, share) in [("0%", 1.0), ("50%", 0.5), ("100%", 0.0)] {
                line.rule x1="0" x2="100%" y1=(y) y2=(y) {}
                text.end x="-8" y=(y) dy="4" { (top.map(|top| axis_label(top * share)).unwrap_or_default()) }
            }
            text x="0" y="100%" dy="18" { (time(0)) }
            text.middle x="50%" y="100%" dy="18" { (time(1)) }
            text.end x="100%" y="100%" dy="18" { (time(2)) }
        }
    }

    fn marks(&self) -> Markup {
        let percent = |mark: &Mark| (mark.at_ms as f64 - self.from_ms as f64) / self.span_ms() as f64 * 100.0;
        let placed = self.marks.iter().rev().map(|mark| (mark, percent(mark)));
        let placed = placed.filter(|(_, x)| (0.0..=100.0).contains(x)).take(MARKS_MAX);
        let mut last_label_x = f64::INFINITY;
        let placed = placed.map(|(mark, x)| {
            let is_labeled = last_label_x - x >= LABEL_SPACING;
            if is_labeled {
                last_label_x = x;
            }
            (mark, x, is_labeled)
        });
        html! {
            g { @for (mark, x, is_labeled) in placed {
                @let at = format!("{x:.2}%");
                g.mark {
                    title { (format::clock(mark.at_ms as i64)) " " (mark.label) }
                    line x1=(at) x2=(at) y1="0" y2="100%" {}
                    @if is_labeled { text.end x=(at) dx=[(x < LABEL_SPACING).then_some(30)] y="-6" { (mark.label) } }
                }
            } }
        }
    }
}

/// The top of the value axis: a round number whose half is round too.
fn axis_top(peak: f64) -> f64 {
    if !peak.is_normal() || peak < 0.0 {
        return 2.0;
    }
    let magnitude = 10_f64.powf(peak.log10().floor());
    let tops = [1.2, 1.6, 2.0, 3.0, 4.0, 6.0, 8.0, 10.0].map(|factor| factor * magnitude);
    tops.into_iter().find(|top| *top > peak).unwrap_or(peak)
}

fn axis_label(value: f64) -> String {
    match [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter().find(|(scale, _)| value >= *scale) {
        Some((scale, suffix)) => format::decimal(value / scale) + suffix,
        None => format::decimal(value),
    }
}

/// The path through each run of known values, or around the area below them.
fn path(values: &[Option<f64>], top: f64, is_area: bool) -> String {
    let points: Vec<_> = values.iter().enumerate().filter_map(|(x, value)| Some((x, (*value)?))).collect();
    let mut path = String::new();
    for run in points.chunk_by(|before, after| before.0 + 1 == after.0) {
        let (Some(&(first_x, first)), Some(&(last_x, _))) = (run.first(), run.last()) else { continue };
        let y = |value: f64| (HEIGHT - value / top * HEIGHT).clamp(0.0, HEIGHT) as u32;
        // Writing to a `String` cannot fail. The first point is repeated so that a single one shows as a dot.
        let _ = write!(path, "M{first_x} {}", y(if is_area { 0.0 } else { first }));
        for (x, value) in run {
            let _ = write!(path, " {x} {}", y(*value));
        }
        if is_area {
            let _ = write!(path, " {last_x} {}", y(0.0));
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_leave_a_gap_instead_of_dropping_to_zero() {
        let values = [Some(1.0), Some(2.0), None, Some(0.0)];
        assert_eq!(path(&values, 2.0, false), "M0 500 0 500 1 0M3 1000 3 1000");
    }

    #[test]
    fn the_axis_ends_at_a_round_number_above_the_peak() {
        let labels = [0.0, 0.35, 200.0, 9_100.0, f64::NAN].map(|peak| axis_label(axis_top(peak)));
        assert_eq!(labels, ["2", "0.4", "300", "10k", "2"]);
    }
}

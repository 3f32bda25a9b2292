//! The timeline: an SVG chart of throughput, latency, leadership and faults on one time axis.

use std::fmt::Write as _;

use super::escape::text;
use super::series::{Series, Tenure, tenures};
use crate::fault::{FaultCategory, FaultKind};
use crate::history::{FaultSpan, History};

const WIDTH: f64 = 1160.0;
const LEFT: f64 = 74.0;
const RIGHT: f64 = 10.0;
const CHART: f64 = 150.0;
const GAP: f64 = 26.0;
const LANE: f64 = 24.0;
const PHASES: f64 = 20.0;
/// Lower latencies are drawn at the bottom of the chart.
const LATENCY_MS_MIN: f64 = 0.5;
/// The approximate width of a character.
const CHAR_WIDTH: f64 = 6.2;

struct Canvas {
    svg: String,
    end_ns: u64,
}

impl Canvas {
    fn x(&self, ns: u64) -> f64 {
        LEFT + (WIDTH - LEFT - RIGHT) * ns as f64 / self.end_ns.max(1) as f64
    }

    fn push(&mut self, element: &str) {
        self.svg.push_str(element);
        self.svg.push('\n');
    }

    fn rect(&mut self, class: &str, [x, y, width, height]: [f64; 4], title: &str) {
        let width = width.max(1.5);
        self.push(&format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\"><title>{}</title></rect>",
            text(title)
        ));
    }

    fn label(&mut self, class: &str, x: f64, y: f64, content: &str) {
        self.push(&format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", text(content)));
    }

    /// A label within a bar, if it fits.
    fn label_within(&mut self, class: &str, [x, y, width]: [f64; 3], content: &str) {
        if content.chars().count() as f64 * CHAR_WIDTH + 6.0 < width {
            self.label(class, x + 4.0, y, content);
        }
    }

    fn grid_line(&mut self, y: f64, content: &str) {
        self.push(&format!(
            "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{:.1}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>",
            WIDTH - RIGHT
        ));
        self.label("axis end", LEFT - 6.0, y + 4.0, content);
    }
}

/// The CSS class for a fault's color.
pub fn color_class(kind: FaultKind) -> &'static str {
    match kind.category() {
        FaultCategory::Process => "process",
        FaultCategory::Network => "network",
        FaultCategory::Disk => "disk",
        FaultCategory::Environment => "around",
    }
}

/// Renders the timeline.
pub fn draw(history: &History, names: &[String]) -> String {
    let spans = history.fault_spans();
    let series = Series::of(history);
    let has_others = spans.iter().any(|span| span.fault.nodes.is_empty());
    let lanes = names.len() + usize::from(has_others);
    let charts_end = PHASES + 2.0 * CHART + GAP;
    let height = charts_end + GAP + lanes as f64 * LANE + 34.0;
    let mut canvas = Canvas { svg: String::new(), end_ns: history.end_ns };
    canvas.push(&format!(
        "<svg viewBox=\"0 0 {WIDTH} {height:.0}\" role=\"img\" aria-label=\"timeline of the run\">"
    ));
    phases(&mut canvas, history, charts_end);
    bands(&mut canvas, &spans, charts_end);
    throughput(&mut canvas, &series, PHASES);
    latency(&mut canvas, &series, PHASES + CHART + GAP);
    let top = charts_end + GAP;
    let tenures = tenures(history, &spans);
    for (number, name) in names.iter().enumerate() {
        lane(&mut canvas, name, top + number as f64 * LANE, &spans, &tenures);
    }
    if has_others {
        let top = top + names.len() as f64 * LANE;
        canvas.label("axis end", LEFT - 6.0, top + 15.0, "others");
        for span in spans.iter().filter(|span| span.fault.nodes.is_empty()) {
            bar(&mut canvas, span, top);
        }
    }
    time_axis(&mut canvas, top + lanes as f64 * LANE);
    canvas.push("</svg>");
    canvas.svg
}

fn phases(canvas: &mut Canvas, history: &History, bottom: f64) {
    let ends = history.phases.iter().skip(1).map(|(at, _)| at.ns).chain([history.end_ns]);
    for ((at, name), end) in history.phases.iter().zip(ends) {
        let (x, width) = (canvas.x(at.ns), canvas.x(end) - canvas.x(at.ns));
        canvas.push(&format!(
            "<line class=\"phase\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"0\" y2=\"{bottom:.1}\"/>"
        ));
        canvas.label_within("axis", [x, 12.0, width], name);
    }
}

fn bands(canvas: &mut Canvas, spans: &[FaultSpan<'_>], bottom: f64) {
    for span in spans {
        let (x, to) = (canvas.x(span.from), canvas.x(span.to));
        let class = format!("band {}", color_class(span.fault.kind));
        canvas.rect(&class, [x, PHASES, to - x, bottom - PHASES], &describe(span));
    }
}

fn throughput(canvas: &mut Canvas, series: &Series, top: f64) {
    let peak = series.buckets.iter().map(|bucket| bucket.acked_per_s).fold(1.0, f64::max);
    let step = round_step(peak / 3.0);
    let bottom = top + CHART;
    let scale = (CHART - 8.0) / peak;
    let mut at = 0.0;
    while at <= peak {
        canvas.grid_line(bottom - at * scale, &format!("{at:.0}"));
        at += step;
    }
    let mut path = format!("M{LEFT} {bottom:.1}");
    for (number, bucket) in series.buckets.iter().enumerate() {
        let (from, to) = (series.bucket_ns * number as u64, series.bucket_ns * (number as u64 + 1));
        let y = bottom - bucket.acked_per_s * scale;
        let _ = write!(path, "L{:.1} {y:.1}H{:.1}", canvas.x(from), canvas.x(to.min(canvas.end_ns)));
    }
    let end = canvas.x(canvas.end_ns);
    canvas.push(&format!("<path class=\"acks\" d=\"{path}L{end:.1} {bottom:.1}Z\"/>"));
    canvas.label("title", LEFT + 4.0, top + 14.0, "acks per second");
}

fn latency(canvas: &mut Canvas, series: &Series, top: f64) {
    let worst = series.buckets.iter().filter_map(|bucket| bucket.latency_ms).map(|[.., max]| max);
    let worst = worst.fold(10.0, f64::max);
    let bottom = top + CHART;
    let scale = (CHART - 8.0) / (worst / LATENCY_MS_MIN).ln();
    let y = |ms: f64| bottom - (ms.max(LATENCY_MS_MIN) / LATENCY_MS_MIN).ln() * scale;
    let mut line = 1.0;
    while line <= worst {
        let named = if line < 1_000.0 { format!("{line:.0} ms") } else { format!("{:.0} s", line / 1_000.0) };
        canvas.grid_line(y(line), &named);
        line *= 10.0;
    }
    for (class, which) in [("max", 2), ("p99", 1), ("p50", 0)] {
        let mut path = String::new();
        let mut is_drawing = false;
        for (number, bucket) in series.buckets.iter().enumerate() {
            let Some(latency) = bucket.latency_ms else {
                is_drawing = false;
                continue;
            };
            let (from, to) = (series.bucket_ns * number as u64, series.bucket_ns * (number as u64 + 1));
            let (x, end) = (canvas.x(from), canvas.x(to.min(canvas.end_ns)));
            let _ = write!(
                path,
                "{}{x:.1} {:.1}H{end:.1}",
                if is_drawing { 'L' } else { 'M' },
                y(latency[which])
            );
            is_drawing = true;
        }
        canvas.push(&format!("<path class=\"line {class}\" d=\"{path}\"/>"));
    }
    canvas.label("title", LEFT + 4.0, top + 14.0, "ack latency: p50, p99, max");
}

fn lane(canvas: &mut Canvas, name: &str, top: f64, spans: &[FaultSpan<'_>], tenures: &[Tenure<'_>]) {
    canvas.label("axis end", LEFT - 6.0, top + 15.0, name);
    canvas.rect("lane", [LEFT, top + 3.0, WIDTH - LEFT - RIGHT, LANE - 6.0], name);
    for tenure in tenures.iter().filter(|tenure| tenure.node == name) {
        let (x, to) = (canvas.x(tenure.from), canvas.x(tenure.to));
        let term = tenure.term.map_or_else(String::new, |term| format!(", term {term}"));
        let title = format!("leader {name}{term}, {:.1} s to {:.1} s", secs(tenure.from), secs(tenure.to));
        canvas.rect("leads", [x, top + 3.0, to - x, LANE - 6.0], &title);
        canvas.label_within("on", [x, top + 15.5, to - x], &format!("leader{term}"));
    }
    for span in spans.iter().filter(|span| span.fault.nodes.iter().any(|node| **node == *name)) {
        bar(canvas, span, top);
    }
}

fn bar(canvas: &mut Canvas, span: &FaultSpan<'_>, top: f64) {
    let (x, to) = (canvas.x(span.from), canvas.x(span.to));
    canvas.rect(
        &format!("fault {}", color_class(span.fault.kind)),
        [x, top + 3.0, to - x, LANE - 6.0],
        &describe(span),
    );
    canvas.label_within("on", [x, top + 15.5, to - x], span.fault.kind.as_str());
}

/// A one-line description of a fault.
pub fn describe(span: &FaultSpan<'_>) -> String {
    let nodes = span.fault.nodes.join(", ");
    let reason = span.fault.reason.as_deref().map_or_else(String::new, |reason| format!(" ({reason})"));
    format!(
        "{} {nodes}{reason}: {:.2} s to {:.2} s",
        span.fault.kind.as_str(),
        secs(span.from),
        secs(span.to)
    )
}

fn time_axis(canvas: &mut Canvas, y: f64) {
    let end = secs(canvas.end_ns);
    let step = round_step(end / 12.0).max(1.0);
    let mut at = 0.0;
    while at <= end {
        let x = canvas.x((at * 1e9) as u64);
        canvas.label("axis middle", x, y + 16.0, &format!("{at:.0} s"));
        at += step;
    }
}

fn secs(ns: u64) -> f64 {
    ns as f64 / 1e9
}

/// The smallest of 1, 2 or 5 times a power of ten that is at least `min`.
fn round_step(min: f64) -> f64 {
    let power = 10_f64.powf(min.max(1e-9).log10().floor());
    [1.0, 2.0, 5.0, 10.0].map(|times| times * power).into_iter().find(|step| *step >= min).unwrap_or(min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_round() {
        for (min, step) in [(1.0, 1.0), (1.2, 2.0), (33.0, 50.0), (333.0, 500.0), (0.7, 1.0), (6.0, 10.0)] {
            assert!((round_step(min) - step).abs() < 1e-6, "{min}: {}", round_step(min));
        }
    }
}

//! Metrics encoding. A scraper that asks for `OpenMetrics` gets it, and everyone else gets the Prometheus
//! text format. No registry is kept: the caller reads each value from its owner at scrape time.

use std::borrow::Cow;
use std::fmt;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use platform::HistogramSnapshot;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet, NoLabelSet, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The media type by which a scraper requests `OpenMetrics`.
const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The label set of a series that has only the common labels.
pub const NO_LABELS: [(&str, &str); 0] = [];

/// The exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The Prometheus text format, version 0.0.4.
    Text,
    /// `OpenMetrics` 1.0.
    OpenMetrics,
}

impl Format {
    /// Chooses the format from a request's `Accept` header.
    pub fn negotiate(headers: &HeaderMap) -> Self {
        let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
        if accepted.into_iter().any(|value| value.contains(OPEN_METRICS)) {
            Self::OpenMetrics
        } else {
            Self::Text
        }
    }

    /// Encodes the metrics that `collect` writes. The `common` labels are added to every series.
    ///
    /// # Panics
    /// If `collect` returns an error of its own; writing to a string cannot fail.
    pub fn write(
        self,
        common: Vec<(&'static str, String)>,
        collect: impl Fn(&mut Families<'_>) -> fmt::Result + Send + Sync + 'static,
    ) -> String {
        let common = common.into_iter().map(|(name, value)| (Cow::Borrowed(name), Cow::Owned(value)));
        let mut registry = Registry::with_labels(common);
        registry.register_collector(Box::new(FnCollector(collect)));
        let mut out = String::new();
        let written = match self {
            Self::Text => prometheus_text::encode(&mut out, &registry),
            Self::OpenMetrics => text::encode(&mut out, &registry),
        };
        written.expect("writing to a String cannot fail");
        out
    }

    /// Wraps encoded metrics in a response with the right content type.
    pub fn response(self, text: String) -> Response {
        let content_type = match self {
            Self::Text => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => OPEN_METRICS_TYPE,
        };
        ([(header::CONTENT_TYPE, content_type)], text).into_response()
    }
}

struct FnCollector<F>(F);

impl<F> fmt::Debug for FnCollector<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FnCollector")
    }
}

impl<F: Fn(&mut Families<'_>) -> fmt::Result + Send + Sync + 'static> Collector for FnCollector<F> {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        (self.0)(&mut Families(encoder))
    }
}

/// Writes metric families, one at a time. A method fails only if the underlying writer does.
pub struct Families<'a>(DescriptorEncoder<'a>);

impl Families<'_> {
    /// Writes a gauge.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.gauges(name, help, [(NO_LABELS, value)])
    }

    /// Writes a gauge with several label sets.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn gauges<L: EncodeLabelSet, V: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        rows: impl IntoIterator<Item = (L, V)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        rows.into_iter().try_for_each(|(labels, value)| family.encode_family(&labels)?.encode_gauge(&value))
    }

    /// Writes a counter. The `_total` suffix is appended to `name`.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.counters(name, help, [(NO_LABELS, value)])
    }

    /// Writes the standard `process_*` metrics, as far as the operating system reports them.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn process(&mut self) -> fmt::Result {
        let usage = platform::ProcessUsage::read();
        let mut cpu = self.0.encode_descriptor(
            "process_cpu_seconds",
            "User and system CPU time.",
            None,
            MetricType::Counter,
        )?;
        cpu.encode_family(&NO_LABELS)?
            .encode_counter::<NoLabelSet, _, u64>(&usage.cpu.as_secs_f64(), None)?;
        let gauges = [
            (
                "process_resident_memory_bytes",
                "Resident memory, including mapped segments.",
                usage.resident_bytes,
            ),
            ("process_open_fds", "Open files and sockets.", usage.open_files),
            ("process_max_fds", "The limit on open files and sockets.", usage.open_files_max),
        ];
        gauges
            .into_iter()
            .try_for_each(|(name, help, value)| value.map_or(Ok(()), |value| self.gauge(name, help, value)))
    }

    /// Writes a counter with several label sets.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn counters<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        rows: impl IntoIterator<Item = (L, u64)>,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        rows.into_iter().try_for_each(|(labels, value)| {
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    /// Writes a histogram with several label sets. Recorded values are divided by `unit`: use 1,000 to export
    /// microseconds as milliseconds.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn histograms<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        unit: u64,
        rows: impl IntoIterator<Item = (L, HistogramSnapshot)>,
    ) -> fmt::Result {
        let scale = |counted: u64| counted as f64 / unit as f64;
        let mut family = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        rows.into_iter().try_for_each(|(labels, counted)| {
            let bounds = counted.bounds.iter().map(|bound| scale(*bound)).chain([f64::INFINITY]);
            let buckets: Vec<(f64, u64)> = bounds.zip(counted.counts.iter().copied()).collect();
            let count = counted.counts.iter().sum();
            let mut row = family.encode_family(&labels)?;
            row.encode_histogram::<NoLabelSet>(scale(counted.sum), count, &buckets, None)
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use platform::Histogram;

    use super::*;

    fn written(format: Format) -> Vec<String> {
        let histogram = Histogram::new(&[1_000, 3_000]);
        for value in [500, 3_000, 9_000] {
            histogram.record(value);
        }
        let text = format.write(vec![("cluster", "a\"b\\c\nd".into())], move |families| {
            families.gauge("g", "A gauge.", 3_u64)?;
            families.counters("c", "A counter.", [([("topic", "T")], 7)])?;
            families.histograms("h_milliseconds", "Times.", 1_000, [([("of", "x")], histogram.snapshot())])
        });
        text.lines().map(str::to_owned).collect()
    }

    /// The two formats differ only in their metadata lines.
    #[test]
    fn both_formats_have_the_same_series() {
        let old = written(Format::Text);
        let common = r#"cluster="a\"b\\c\nd""#;
        let expected = [
            "# HELP g A gauge.".to_owned(),
            "# TYPE g gauge".into(),
            format!("g{{{common}}} 3"),
            "# HELP c_total A counter.".into(),
            "# TYPE c_total counter".into(),
            format!("c_total{{{common},topic=\"T\"}} 7"),
            "# HELP h_milliseconds Times.".into(),
            "# TYPE h_milliseconds histogram".into(),
            format!("h_milliseconds_bucket{{{common},of=\"x\",le=\"1\"}} 1"),
            format!("h_milliseconds_bucket{{{common},of=\"x\",le=\"3\"}} 2"),
            format!("h_milliseconds_bucket{{{common},of=\"x\",le=\"+Inf\"}} 3"),
            format!("h_milliseconds_sum{{{common},of=\"x\"}} 12.5"),
            format!("h_milliseconds_count{{{common},of=\"x\"}} 3"),
        ];
        assert_eq!(old, expected);
        let new = written(Format::OpenMetrics);
        assert_eq!(new.last().map(String::as_str), Some("# EOF"), "{new:?}");
        let series = |lines: &[String]| -> Vec<String> {
            let values = lines.iter().filter(|line| !line.starts_with('#') && !line.contains("_bucket"));
            values.cloned().collect()
        };
        assert_eq!(series(&old), series(&new));
    }

    #[test]
    fn a_scraper_gets_the_form_it_asks_for() {
        let format_for = |accept: &'static str| {
            Format::negotiate(&HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]))
        };
        assert_eq!(Format::negotiate(&HeaderMap::new()), Format::Text);
        assert_eq!(format_for("*/*"), Format::Text);
        assert_eq!(
            format_for(
                "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1"
            ),
            Format::OpenMetrics
        );
    }
}

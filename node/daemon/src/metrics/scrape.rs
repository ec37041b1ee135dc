//! Collects the samples of one scrape, for prometheus-client to encode.
//!
//! The daemon's parts keep their own counts, so a scrape registers values that were just read, not
//! live counters.

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;

/// The value of a sample. Counts are kept as integers, so that they are written without a fraction.
#[derive(Debug, Clone, Copy)]
pub(super) enum Number {
    Whole(u64),
    Real(f64),
}

impl From<u64> for Number {
    fn from(value: u64) -> Self {
        Self::Whole(value)
    }
}

impl From<f64> for Number {
    fn from(value: f64) -> Self {
        Self::Real(value)
    }
}

/// The metrics of one scrape. Counter names are given without the `_total` suffix, which the
/// encoder appends.
#[derive(Debug, Default)]
pub(super) struct Scrape(Registry);

impl Scrape {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<Number>) {
        self.family(MetricType::Gauge, name, help, [], [([], value)]);
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Into<Number>) {
        self.family(MetricType::Counter, name, help, [], [([], value)]);
    }

    /// Adds samples, each with its label values in the order of `labels`. A family without samples
    /// is left out.
    pub(super) fn family<'a, const N: usize, V: Into<Number>>(
        &mut self,
        kind: MetricType,
        name: &str,
        help: &str,
        labels: [&'static str; N],
        samples: impl IntoIterator<Item = ([&'a str; N], V)>,
    ) {
        let sample = |(values, value): ([&str; N], V)| {
            (labels.into_iter().zip(values.map(str::to_owned)).collect(), value.into())
        };
        let samples = samples.into_iter().map(sample).collect();
        // The trailing full stop is removed, because the registry appends one to each help text.
        self.0.register(name, help.trim_end_matches('.'), Family { kind, samples });
    }

    /// Adds histograms, each with its label value, its bucket counts and its sum. There is one more
    /// count than there are `bounds`.
    pub(super) fn histograms<'a>(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        bounds: &[f64],
        samples: impl IntoIterator<Item = (&'a str, &'a [u64], f64)>,
    ) {
        let histogram = |(value, counts, sum): (&str, &[u64], f64)| Histogram {
            labels: vec![(label, value.to_owned())],
            buckets: bounds.iter().copied().zip(counts.iter().copied()).collect(),
            count: counts.iter().copied().fold(0, u64::saturating_add),
            sum,
        };
        let histograms = Histograms(samples.into_iter().map(histogram).collect());
        self.0.register(name, help.trim_end_matches('.'), histograms);
    }

    /// The samples in the Prometheus text format.
    pub(super) fn finish(self) -> String {
        let mut text = String::new();
        if let Err(err) = prometheus_text::encode(&mut text, &self.0) {
            tracing::warn!(%err, "failed to encode metrics");
        }
        text
    }
}

#[derive(Debug)]
struct Family {
    kind: MetricType,
    samples: Vec<(Vec<(&'static str, String)>, Number)>,
}

impl EncodeMetric for Family {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let is_counter = matches!(self.kind, MetricType::Counter);
        self.samples.iter().try_for_each(|(labels, value)| {
            let mut sample = encoder.encode_family(labels)?;
            match value {
                Number::Whole(n) if is_counter => {
                    sample.encode_counter::<NoLabelSet, _, f64>(n, None)
                }
                Number::Real(n) if is_counter => {
                    sample.encode_counter::<NoLabelSet, _, f64>(n, None)
                }
                Number::Whole(n) => sample.encode_gauge(n),
                Number::Real(n) => sample.encode_gauge(n),
            }
        })
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }

    fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }
}

#[derive(Debug)]
struct Histograms(Vec<Histogram>);

#[derive(Debug)]
struct Histogram {
    labels: Vec<(&'static str, String)>,
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: f64,
}

impl EncodeMetric for Histograms {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|it| {
            let mut sample = encoder.encode_family(&it.labels)?;
            sample.encode_histogram::<NoLabelSet>(it.sum, it.count, &it.buckets, None)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

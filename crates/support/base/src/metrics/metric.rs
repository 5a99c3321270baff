//! Metric types and the `declare!` macro.

use std::time::Duration;

use metrics::{Key, Level, Metadata, with_recorder};

/// Placeholder call-site metadata, which the `metrics` crate requires but the exporter ignores.
pub(super) const METADATA: Metadata<'static> = Metadata::new("hearth", Level::INFO, None);

/// Static description of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    /// Name in `/metrics`.
    pub name: &'static str,
    /// Type in `/metrics`.
    pub kind: Kind,
    /// Labels that distinguish the metric's series.
    pub labels: &'static [Label],
    pub(super) doc: &'static str,
}

/// A Prometheus metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Increases monotonically for the lifetime of the process.
    Counter,
    /// Can go up and down.
    Gauge,
    /// A bucketed distribution of durations, in seconds.
    Histogram,
}

/// A metric label. To bound cardinality, values never come from clients or remote servers.
#[derive(Debug, Clone, Copy)]
pub struct Label {
    /// Label name in `/metrics`.
    pub name: &'static str,
    /// All possible values, or empty if they are not known in advance, as with node names.
    pub values: &'static [&'static str],
}

/// A counter without labels, or one series of a [`LabelledCounter`].
#[derive(Debug, Clone, Copy)]
pub struct Counter {
    name: &'static str,
    label: Option<(&'static str, &'static str)>,
}

/// A counter with one label.
#[derive(Debug)]
pub struct LabelledCounter(Declaration);

/// A gauge that is updated whenever its value changes.
#[derive(Debug)]
pub struct Gauge(Declaration);

/// A gauge with one label, updated whenever its value changes.
#[derive(Debug)]
pub struct LabelledGauge(Declaration);

/// A cached handle to one series of a [`LabelledCounter`].
pub struct CounterSeries(metrics::Counter);

/// A cached handle to one series of a [`LabelledGauge`].
pub struct GaugeSeries(metrics::Gauge);

/// A histogram of durations.
#[derive(Debug)]
pub struct Histogram(Declaration);

/// A counter or gauge with `LABELS` labels, sampled into a [`Scrape`](crate::metrics::Scrape).
#[derive(Debug)]
pub struct SampledMetric<const LABELS: usize>(pub(super) Declaration);

/// A type usable as a metric value. Durations convert to seconds, and `true` to 1.
pub trait Number {
    /// Converts to a Prometheus sample value.
    fn to_f64(self) -> f64;
}

/// Declares a constant for each metric and a list of all declarations. Doc comments become the help text.
macro_rules! declare {
    ($list:ident; $($(#[doc = $doc:literal])+ $id:ident: $type:ty = $kind:ident $name:literal $([$($label:expr),+])?;)+) => {
        $(
            $(#[doc = $doc])+
            pub const $id: $type = <$type>::new($crate::metrics::metric::declare!(@one $kind $name [$($($label),+)?] $($doc)+));
        )+
        pub(super) const $list: &[$crate::metrics::Declaration] =
            &[$($crate::metrics::metric::declare!(@one $kind $name [$($($label),+)?] $($doc)+)),+];
    };
    (@one $kind:ident $name:literal [$($label:expr),*] $($doc:literal)+) => {
        $crate::metrics::Declaration {
            name: $name,
            kind: $crate::metrics::Kind::$kind,
            labels: &[$($label),*],
            doc: concat!($($doc),+),
        }
    };
}
pub(super) use declare;

impl Declaration {
    /// Returns the help text as a single line.
    #[must_use]
    pub fn help(&self) -> &'static str {
        self.doc.trim_start()
    }

    /// Asserts at compile time that the declaration matches its Rust type.
    const fn checked(self, kind: Kind, labels: usize) -> Self {
        assert!(self.kind as u8 == kind as u8 && self.labels.len() == labels);
        self
    }
}

impl Kind {
    /// Returns the type name used in the Prometheus text format.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

impl Counter {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self {
            name: declaration.checked(Kind::Counter, 0).name,
            label: None,
        }
    }

    /// Adds 1.
    pub fn increment(self) {
        self.add(1);
    }

    /// Increases the counter by the given amount.
    pub fn add(self, amount: u64) {
        self.handle().increment(amount);
    }

    /// Sets the counter to a total tracked elsewhere. Lower values are ignored, since Prometheus would treat them as a
    /// counter reset.
    pub fn raise_to(self, total: u64) {
        self.handle().absolute(total);
    }

    fn handle(self) -> metrics::Counter {
        with_recorder(|recorder| recorder.register_counter(&key(self.name, self.label), &METADATA))
    }
}

impl LabelledCounter {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(Kind::Counter, 1))
    }

    /// Returns the series for a declared label value.
    ///
    /// # Panics
    /// Panics in debug builds if `value` is undeclared, because its series would be missing until the first event.
    #[must_use]
    pub fn with(&self, value: &'static str) -> Counter {
        let name = self.0.name;
        let label = self.0.labels[0];
        debug_assert!(
            label.values.contains(&value),
            "{name} does not declare the label value {value}"
        );
        Counter {
            name,
            label: Some((label.name, value)),
        }
    }

    /// Returns the series whose label value is `name`, creating it if necessary.
    #[must_use]
    pub fn series(&self, name: &'static str) -> CounterSeries {
        let key = key(self.0.name, Some((self.0.labels[0].name, name)));
        CounterSeries(with_recorder(|recorder| recorder.register_counter(&key, &METADATA)))
    }
}

impl CounterSeries {
    /// Adds 1.
    pub fn increment(&self) {
        self.0.increment(1);
    }
}

impl LabelledGauge {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(Kind::Gauge, 1))
    }

    /// Returns the series whose label value is `name`, creating it if necessary.
    #[must_use]
    pub fn series(&self, name: &'static str) -> GaugeSeries {
        let key = key(self.0.name, Some((self.0.labels[0].name, name)));
        GaugeSeries(with_recorder(|recorder| recorder.register_gauge(&key, &METADATA)))
    }
}

impl GaugeSeries {
    /// Increases the gauge by the given amount.
    pub fn add(&self, amount: usize) {
        self.0.increment(amount.to_f64());
    }

    /// Decreases the gauge by the given amount.
    pub fn subtract(&self, amount: usize) {
        self.0.decrement(amount.to_f64());
    }
}

impl Gauge {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(Kind::Gauge, 0))
    }

    /// Sets the value.
    pub fn set(&self, value: impl Number) {
        self.handle().set(value.to_f64());
    }

    /// Adds 1.
    pub fn increment(&self) {
        self.handle().increment(1.0);
    }

    /// Subtracts 1.
    pub fn decrement(&self) {
        self.handle().decrement(1.0);
    }

    fn handle(&self) -> metrics::Gauge {
        with_recorder(|recorder| recorder.register_gauge(&key(self.0.name, None), &METADATA))
    }
}

impl Histogram {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(Kind::Histogram, 0))
    }

    /// Records one observation.
    pub fn record(&self, duration: Duration) {
        with_recorder(|recorder| recorder.register_histogram(&key(self.0.name, None), &METADATA)).record(duration);
    }
}

impl<const LABELS: usize> SampledMetric<LABELS> {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(declaration.kind, LABELS))
    }
}

pub(super) const fn label(name: &'static str, values: &'static [&'static str]) -> Label {
    Label { name, values }
}

/// Builds the recorder's key for a series.
pub(super) fn key(name: &'static str, label: Option<(&'static str, &'static str)>) -> Key {
    match label {
        Some((label, value)) => Key::from_parts(name, vec![metrics::Label::from_static_parts(label, value)]),
        None => Key::from_static_name(name),
    }
}

impl Number for u64 {
    fn to_f64(self) -> f64 {
        self as f64
    }
}

impl Number for usize {
    fn to_f64(self) -> f64 {
        self as f64
    }
}

impl Number for bool {
    fn to_f64(self) -> f64 {
        f64::from(self)
    }
}

impl Number for Duration {
    fn to_f64(self) -> f64 {
        self.as_secs_f64()
    }
}

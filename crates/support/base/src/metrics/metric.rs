//! Types of metrics, and the macro that declares them.

use std::time::Duration;

use metrics::{Key, Level, Metadata, with_recorder};

/// The library wants to know where a metric is recorded. The exporter does not use that.
pub(super) const METADATA: Metadata<'static> = Metadata::new("hearth", Level::INFO, None);

/// Description of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    /// Name in `/metrics`.
    pub name: &'static str,
    /// Type in `/metrics`.
    pub kind: Kind,
    /// Labels of its series.
    pub labels: &'static [Label],
    pub(super) doc: &'static str,
}

/// Type of a metric, as Prometheus knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Grows from the start of the process.
    Counter,
    /// Rises and falls.
    Gauge,
    /// Durations in seconds, in buckets.
    Histogram,
}

/// A label. Its values never come from a client or from another domain, so their number is bounded.
#[derive(Debug, Clone, Copy)]
pub struct Label {
    /// Name of the label.
    pub name: &'static str,
    /// All its values. Empty if they are names, such as those of the servers in a cluster.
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

/// A gauge that the code keeps up to date.
#[derive(Debug)]
pub struct Gauge(Declaration);

/// A gauge with one label, which the code keeps up to date.
#[derive(Debug)]
pub struct LabelledGauge(Declaration);

/// One series of a [`LabelledCounter`], looked up once.
pub struct CounterSeries(metrics::Counter);

/// One series of a [`LabelledGauge`], looked up once.
pub struct GaugeSeries(metrics::Gauge);

/// A histogram of durations.
#[derive(Debug)]
pub struct Histogram(Declaration);

/// A counter or gauge with this number of labels, whose values are given to a [`Scrape`](crate::metrics::Scrape).
#[derive(Debug)]
pub struct Measured<const LABELS: usize>(pub(super) Declaration);

/// Value of a metric. A duration counts in seconds, `true` is 1.
pub trait Number {
    /// The value as Prometheus stores it.
    fn to_f64(self) -> f64;
}

/// Declares metrics, and the list of them. The doc comment of a metric is its help text.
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
    /// Help text, in one line.
    #[must_use]
    pub fn help(&self) -> &'static str {
        self.doc.trim_start()
    }

    /// Stops the compiler if a declaration does not fit its type.
    const fn checked(self, kind: Kind, labels: usize) -> Self {
        assert!(self.kind as u8 == kind as u8 && self.labels.len() == labels);
        self
    }
}

impl Kind {
    /// Name in Prometheus' text format.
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

    /// Adds a number.
    pub fn add(self, more: u64) {
        self.handle().increment(more);
    }

    /// Takes over a total that is counted elsewhere. A lower one is ignored: Prometheus would take it for a restart.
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

    /// The series with this value of the label.
    ///
    /// # Panics
    /// In a debug build, if the declaration does not list the value. Its series would be missing until its first event.
    #[must_use]
    pub fn with(&self, value: &'static str) -> Counter {
        let (name, label) = (self.0.name, self.0.labels[0]);
        debug_assert!(label.values.contains(&value), "{name} does not list {value}");
        Counter {
            name,
            label: Some((label.name, value)),
        }
    }

    /// The series with this name as the value of the label. It is created if it does not exist.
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

    /// The series with this name as the value of the label. It is created if it does not exist.
    #[must_use]
    pub fn series(&self, name: &'static str) -> GaugeSeries {
        let key = key(self.0.name, Some((self.0.labels[0].name, name)));
        GaugeSeries(with_recorder(|recorder| recorder.register_gauge(&key, &METADATA)))
    }
}

impl GaugeSeries {
    /// Adds a number.
    pub fn add(&self, more: usize) {
        self.0.increment(more.to_f64());
    }

    /// Subtracts a number.
    pub fn subtract(&self, less: usize) {
        self.0.decrement(less.to_f64());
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

    /// Adds a duration.
    pub fn record(&self, duration: Duration) {
        with_recorder(|recorder| recorder.register_histogram(&key(self.0.name, None), &METADATA)).record(duration);
    }
}

impl<const LABELS: usize> Measured<LABELS> {
    pub(super) const fn new(declaration: Declaration) -> Self {
        Self(declaration.checked(declaration.kind, LABELS))
    }
}

pub(super) const fn label(name: &'static str, values: &'static [&'static str]) -> Label {
    Label { name, values }
}

/// Key of a series in the library.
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

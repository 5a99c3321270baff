//! Metrics recorded for connections and TLS handshakes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use metrics::{Counter, CounterFn, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use transport::{ConnectionLimiter, ConnectionLimits, ListenerSettings, TlsError};

use super::support::{client, eventually, listen, server, socket_pair, with_timeout};

type Values = Arc<Mutex<BTreeMap<String, f64>>>;

/// Recorder that stores all values by name and labels.
#[derive(Default)]
struct TestRecorder(Values);

struct Metric(Values, String);

impl Metric {
    fn add(&self, value: f64) {
        *self.0.lock().unwrap().entry(self.1.clone()).or_default() += value;
    }
}

impl CounterFn for Metric {
    fn increment(&self, value: u64) {
        self.add(f64::from(u32::try_from(value).unwrap()));
    }

    fn absolute(&self, _: u64) {}
}

impl GaugeFn for Metric {
    fn increment(&self, value: f64) {
        self.add(value);
    }

    fn decrement(&self, value: f64) {
        self.add(-value);
    }

    fn set(&self, _: f64) {}
}

impl TestRecorder {
    fn metric(&self, key: &Key) -> Arc<Metric> {
        let labels: Vec<_> = key
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        Arc::new(Metric(
            Arc::clone(&self.0),
            format!("{}{labels:?}", key.name()).replace('"', ""),
        ))
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.metric(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.metric(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn connections_rejections_and_handshakes_are_counted() {
    let recorder = TestRecorder::default();
    let values = Arc::clone(&recorder.0);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    metrics::with_local_recorder(&recorder, || runtime.block_on(generate_traffic(&values)));
    let expected = [
        ("hearth_connections_accepted_total[]", 1.0),
        ("hearth_connections_open[]", 0.0),
        ("hearth_connections_refused_total[reason=address]", 2.0),
        ("hearth_limit_refusals_total[limit=connections_of_address]", 2.0),
        ("hearth_limit_used[limit=connections_of_address]", 0.0),
        ("hearth_tls_handshakes_failed_total[reason=hung_up]", 1.0),
        ("hearth_tls_handshakes_failed_total[reason=pipelined]", 1.0),
        ("hearth_tls_handshakes_failed_total[reason=protocol]", 1.0),
        ("hearth_tls_handshakes_total[version=TLSv1.3]", 1.0),
    ];
    let mut values = values.lock().unwrap().clone();
    values.retain(|name, _| !name.starts_with("hearth_limit_") || name.contains("connections_of_address"));
    let values: Vec<(&str, f64)> = values.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    assert_eq!(values, expected);
}

async fn generate_traffic(values: &Values) {
    let limiter = ConnectionLimiter::new(ConnectionLimits {
        connections_per_address: 1,
        unlimited: Vec::new(),
        ..ConnectionLimits::default()
    });
    let connections = Arc::new(Mutex::new(Vec::new()));
    let handler_connections = Arc::clone(&connections);
    let (address, _stop) = listen(ListenerSettings::default(), &limiter, move |connection| {
        handler_connections.lock().unwrap().push(connection);
    });
    let _first = TcpStream::connect(address).await.unwrap();
    for _ in 0..2 {
        let mut rejected = TcpStream::connect(address).await.unwrap();
        assert_eq!(with_timeout(rejected.read(&mut [0; 1])).await.unwrap_or(0), 0);
    }
    assert_eq!(
        values.lock().unwrap()["hearth_connections_open[]"].total_cmp(&1.0),
        std::cmp::Ordering::Equal
    );
    connections.lock().unwrap().clear();
    eventually(|| limiter.open() == 0).await;

    client().connect_to(&server()).await;
    let (client, socket) = socket_pair().await;
    drop(client);
    assert!(matches!(server().accept(socket).await, Err(TlsError::NoData)));
    let (mut client, socket) = socket_pair().await;
    client.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    assert!(server().accept(socket).await.is_err());
    let (_client, socket) = socket_pair().await;
    assert!(server().start_tls(socket.into(), b"<", None).await.is_err());
}

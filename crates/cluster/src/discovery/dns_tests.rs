//! Tests for DNS discovery against a stub name server.
#![allow(clippy::unwrap_used)]

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{A, SRV};
use hickory_resolver::proto::rr::{Name as DnsName, Record};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::super::Candidates;
use super::*;

/// The records to serve, or `None` to respond with SERVFAIL.
type Zone = Arc<Mutex<Option<Vec<Record>>>>;

struct NameServer {
    address: SocketAddr,
    zone: Zone,
    _task: AbortOnDropHandle<()>,
}

impl NameServer {
    async fn start(records: Vec<Record>) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let zone: Zone = Arc::new(Mutex::new(Some(records)));
        Self {
            address: socket.local_addr().unwrap(),
            zone: Arc::clone(&zone),
            _task: AbortOnDropHandle::new(tokio::spawn(serve(socket, zone))),
        }
    }

    fn discovery(&self, name: &str) -> DnsDiscovery {
        let mut connection = ConnectionConfig::udp();
        connection.port = self.address.port();
        let server = NameServerConfig::new(self.address.ip(), true, vec![connection]);
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
        let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        builder.options_mut().cache_size = 0;
        DnsDiscovery {
            resolver: builder.build().unwrap(),
            name: QueryName::parse(name).unwrap(),
        }
    }
}

async fn serve(socket: UdpSocket, zone: Zone) {
    let mut buffer = [0; 512];
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        let response = respond(&Message::from_vec(&buffer[..length]).unwrap(), &zone);
        socket.send_to(&response.to_vec().unwrap(), from).await.unwrap();
    }
}

fn respond(request: &Message, zone: &Zone) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.add_queries(request.queries.iter().cloned());
    let query = &request.queries[0];
    match &*zone.lock() {
        None => response.metadata.response_code = ResponseCode::ServFail,
        Some(records) => {
            let matches_query =
                |record: &&Record| record.name == query.name && record.record_type() == query.query_type;
            response.add_answers(records.iter().filter(matches_query).cloned());
        }
    }
    response
}

fn a_record(name: &str, ip: [u8; 4]) -> Record {
    Record::from_rdata(
        DnsName::from_ascii(name).unwrap(),
        3_600,
        RData::A(A(Ipv4Addr::from(ip))),
    )
}

fn srv_record(name: &str, target: &str, port: u16) -> Record {
    let data = SRV::new(0, 5, port, DnsName::from_ascii(target).unwrap());
    Record::from_rdata(DnsName::from_ascii(name).unwrap(), 3_600, RData::SRV(data))
}

fn addresses(expected: &[([u8; 4], u16)]) -> Candidates {
    expected
        .iter()
        .map(|(ip, port)| SocketAddr::new(IpAddr::from(*ip), *port))
        .collect()
}

async fn resolve(discovery: &DnsDiscovery) -> Candidates {
    discovery.addresses().await.unwrap().into_iter().collect()
}

#[tokio::test]
async fn headless_service_resolves_to_all_nodes() {
    let server = NameServer::start(vec![
        a_record("hearth.chat.svc.", [10, 0, 0, 1]),
        a_record("hearth.chat.svc.", [10, 0, 0, 2]),
        a_record("other.chat.svc.", [10, 0, 0, 3]),
    ])
    .await;
    let expected = [([10, 0, 0, 1], 5701), ([10, 0, 0, 2], 5701)];
    assert_eq!(
        resolve(&server.discovery("hearth.chat.svc")).await,
        addresses(&expected)
    );
    let expected = expected.map(|(ip, _)| (ip, 6000));
    assert_eq!(
        resolve(&server.discovery("hearth.chat.svc:6000")).await,
        addresses(&expected)
    );
    assert_eq!(resolve(&server.discovery("nobody.chat.svc")).await, addresses(&[]));
}

#[tokio::test]
async fn srv_records_provide_hosts_and_ports() {
    let server = NameServer::start(vec![
        srv_record("_cluster._tcp.chat.example.", "one.chat.example.", 5701),
        srv_record("_cluster._tcp.chat.example.", "two.chat.example.", 5702),
        srv_record("_cluster._tcp.chat.example.", "gone.chat.example.", 5703),
        srv_record("_none._tcp.chat.example.", ".", 0),
        a_record("one.chat.example.", [10, 0, 0, 1]),
        a_record("two.chat.example.", [10, 0, 0, 2]),
    ])
    .await;
    let expected = addresses(&[([10, 0, 0, 1], 5701), ([10, 0, 0, 2], 5702)]);
    assert_eq!(resolve(&server.discovery("_cluster._tcp.chat.example")).await, expected);
    assert_eq!(
        resolve(&server.discovery("_none._tcp.chat.example")).await,
        addresses(&[])
    );
    assert_eq!(
        resolve(&server.discovery("_unknown._tcp.chat.example")).await,
        addresses(&[])
    );
}

#[tokio::test]
async fn lookups_ignore_ttl_and_failures_keep_candidates() {
    let server = NameServer::start(vec![a_record("hearth.svc.", [10, 0, 0, 1])]).await;
    let polling = server.discovery("hearth.svc");
    let direct = server.discovery("hearth.svc");
    let (sender, mut candidates) = watch::channel(Candidates::new());
    let own = Candidates::new();
    let _task = AbortOnDropHandle::new(tokio::spawn(polling.run(CandidateSender { sender, own })));
    let first = addresses(&[([10, 0, 0, 1], 5701)]);
    candidates.wait_for(|found| *found == first).await.unwrap();

    *server.zone.lock() = None;
    assert!(direct.addresses().await.is_err());
    assert_eq!(*candidates.borrow(), first);
    *server.zone.lock() = Some(vec![a_record("hearth.svc.", [10, 0, 0, 2])]);
    let second = addresses(&[([10, 0, 0, 2], 5701)]);
    candidates
        .wait_for(|found| *found == second || *found != first)
        .await
        .unwrap();
    assert_eq!(*candidates.borrow(), second);
}

#[test]
fn parses_valid_names_and_rejects_invalid_ones() {
    for (text, expected) in [
        ("hearth", QueryName::Host("hearth".into(), 5701)),
        (" hearth.svc:6000 ", QueryName::Host("hearth.svc".into(), 6000)),
        (
            "_c._tcp.chat.example",
            QueryName::Service("_c._tcp.chat.example".into()),
        ),
    ] {
        assert_eq!(QueryName::parse(text).unwrap(), expected);
    }
    for (text, reason) in [("", "requires a name"), ("a b", "\"a b\" is not")] {
        let error = QueryName::parse(text).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

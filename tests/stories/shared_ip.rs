//! Connection limits when many clients share one IP address, as in an office.

use protocol::ns;
use testkit::{
    client::Connect,
    server::{HOST, Server, Setup},
    sm_client::condition,
    wire::Wire,
};

const LIMIT: usize = 5;

async fn server() -> Server {
    let mut setup = Setup::default();
    setup.connections.connections_per_address = LIMIT;
    setup.connections.unlimited.clear();
    setup.auth.anonymous_hosts = vec![HOST.to_owned()];
    Server::start_with(setup).await
}

#[tokio::test]
async fn authenticated_users_do_not_count_toward_ip_limit() {
    let server = server().await;
    let mut office = Vec::new();
    for _ in 0..3 * LIMIT {
        let mut colleague = server.user("colleague").await;
        colleague.receive_all().await;
        office.push(colleague);
    }
}

#[tokio::test]
async fn guests_count_toward_ip_limit_and_rejection_gives_reason() {
    let server = server().await;
    let mut guests = Vec::new();
    for _ in 0..LIMIT {
        let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
        wire.send(format!("<auth xmlns='{}' mechanism='ANONYMOUS'/>", ns::SASL))
            .await;
        assert!(wire.element().await.is("success", ns::SASL));
        wire.open(HOST).await;
        let bind = format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND);
        wire.send(bind).await;
        assert_eq!(wire.element().await.get("type"), Some("result"));
        guests.push(wire);
    }
    let mut rejected = Wire::plain(server.starttls).await.expect("TCP connect should succeed");
    // Skip the stream header.
    rejected.next().await;
    let error = rejected.element().await;
    assert_eq!(condition(&error), "resource-constraint");
    assert!(error.to_xml().contains("too many connections from this IP address"));
}

//! XEP-0065: file transfers through the SOCKS5 proxy.
#![allow(clippy::unwrap_used)]

use std::net::{Ipv4Addr, SocketAddr};

use im::proxy65::{Proxy, Settings};
use protocol::xep::bytestreams::destination;
use router::Registration;
use testkit::test_router::Harness;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_util::sync::CancellationToken;
use transport::{ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@example.net/balcony";

struct Fixture {
    harness: Harness,
    address: SocketAddr,
    _registration: Registration,
}

impl Fixture {
    async fn open() -> Self {
        let harness = Harness::open().await;
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let free_port = (Ipv4Addr::LOCALHOST, 0).into();
        let listener = Listener::bind(free_port, ListenerSettings::default(), limiter).unwrap();
        let address = listener.local_addr();
        let proxy = Proxy::new(Settings::default(), address.port(), CancellationToken::new());
        let registration = harness.router.services().register("proxy.localhost", proxy.clone());
        tokio::spawn(async move { proxy.serve(listener).await });
        Self {
            harness,
            address,
            _registration: registration.unwrap(),
        }
    }

    /// Connects to the proxy and completes the SOCKS5 handshake.
    async fn connect(&self, destination: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).await.unwrap();
        let request: [&[u8]; 3] = [&[5, 1, 0, 5, 1, 0, 3, 40], destination.as_bytes(), &[0, 0]];
        socket.write_all(&request.concat()).await.unwrap();
        let mut response = [0; 49];
        socket.read_exact(&mut response).await.unwrap();
        assert_eq!(response[..7], [5, 0, 5, 0, 0, 3, 40]);
        socket
    }
}

fn activate(stream: &str) -> String {
    format!(
        "<iq type='set' id='a' to='proxy.localhost'><query xmlns='http://jabber.org/protocol/bytestreams' \
         sid='{stream}'><activate>{JULIET}</activate></query></iq>"
    )
}

#[tokio::test]
async fn user_discovers_proxy_and_transfers_file() {
    let fixture = Fixture::open().await;
    let mut romeo = fixture.harness.client(ROMEO).await;
    let port = fixture.address.port();
    romeo
        .requests(
            "<iq type='get' id='q' to='proxy.localhost'><query xmlns='http://jabber.org/protocol/bytestreams'/></iq>",
            &format!(
                "<iq type='result' id='q' from='proxy.localhost' to='{ROMEO}'>\
                 <query xmlns='http://jabber.org/protocol/bytestreams'>\
                 <streamhost jid='proxy.localhost' host='localhost' port='{port}'/></query></iq>"
            ),
        )
        .await;
    let destination = destination("s1", ROMEO, JULIET);
    let mut receiver = fixture.connect(&destination).await;
    romeo.sends(&activate("s1")).await;
    let early = romeo.next_stanza().unwrap().to_xml();
    assert!(early.contains("item-not-found"), "{early}");

    let mut sender = fixture.connect(&destination).await;
    // Both handshakes are complete, but the proxy may not have registered the second connection yet.
    loop {
        romeo.sends(&activate("s1")).await;
        let response = romeo.next_stanza().unwrap().to_xml();
        if response.contains("type='result'") {
            break;
        }
        assert!(response.contains("item-not-found"), "{response}");
        tokio::task::yield_now().await;
    }
    let file = vec![7; 1_000_000];
    let sending = async {
        sender.write_all(&file).await.unwrap();
        sender.shutdown().await.unwrap();
    };
    let mut received = Vec::new();
    let (_, count) = tokio::join!(sending, receiver.read_to_end(&mut received));
    assert_eq!((count.unwrap(), received == file), (file.len(), true));
}

#[tokio::test]
async fn users_of_other_hosts_cannot_use_proxy() {
    let fixture = Fixture::open().await;
    let mut juliet = fixture.harness.client(JULIET).await;
    let query = "<iq type='get' id='q' to='proxy.localhost'><query \
                    xmlns='http://jabber.org/protocol/bytestreams'/></iq>";
    for request in [query.to_owned(), activate("s1")] {
        juliet.sends(&request).await;
        let response = juliet.next_stanza().unwrap().to_xml();
        assert!(response.contains("forbidden"), "{response}");
    }
}

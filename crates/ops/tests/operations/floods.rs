//! One address floods the entry points with wrong credentials while other addresses log in.

use std::{net::IpAddr, sync::Arc, time::Duration};

use ::sources::{AccountSource, Answer, Person, SourceError};
use auth::{ConnectionInfo, LoginKind, Step};
use futures_util::future::join_all;
use ops::{
    Role,
    access::ListLockouts,
    openfire_api::{Authentication, OpenfireApiSettings, Proof},
    self_service::SelfService,
};
use protocol::sasl::payload::encode;
use testkit_ops::grant;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{cluster::FakeCluster, fixture, local, password};

const HOST: &str = "one.example";
const ATTACKER: [u8; 4] = [203, 0, 113, 66];

#[derive(Clone, Copy)]
enum Via {
    Xmpp,
    Portal,
    Console,
    Openfire,
    Rest,
    Link,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_from_one_address_does_not_block_local_accounts() {
    check_flood(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_from_one_address_does_not_block_a_slow_backend() {
    check_flood(Some(Box::new(SlowBackend))).await;
}

async fn check_flood(backend: Option<Box<dyn AccountSource>>) {
    let fixture = fixture()
        .await
        .with(|parts| parts.cluster = Arc::new(FakeCluster::default()));
    fixture.add("boss@one.example").await;
    fixture
        .call(&local(), grant("boss@one.example", &Role::Owner))
        .await
        .unwrap();
    if let Some(backend) = backend {
        fixture.sources.configure_with(HOST, vec![("staff", backend)]);
        fixture.authenticator.use_sources(fixture.sources.clone());
    } else {
        fixture.add("juliet@one.example").await;
    }
    let portal = Arc::new(SelfService::new(Arc::new(fixture.services.clone()), Arc::default()));
    let users = [
        (Via::Xmpp, "juliet"),
        (Via::Portal, "juliet"),
        (Via::Console, "boss"),
        (Via::Openfire, "boss"),
    ];
    for (via, name) in users {
        assert!(
            log_in(&portal, via, name, "secret", [198, 51, 100, 1].into()).await,
            "control"
        );
    }

    let mut flood = JoinSet::new();
    for via in [
        Via::Xmpp,
        Via::Portal,
        Via::Console,
        Via::Openfire,
        Via::Rest,
        Via::Link,
    ]
    .repeat(225)
    {
        let portal = Arc::clone(&portal);
        flood.spawn(async move {
            while !log_in(&portal, via, "nobody", "guess", ATTACKER.into()).await {
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    sleep(Duration::from_millis(200)).await;

    let logins = (1..=20_u8).zip(users.repeat(5));
    let logins = logins.map(|(number, (via, name))| log_in(&portal, via, name, "secret", [192, 0, 2, number].into()));
    assert_eq!(join_all(logins).await, [true; 20]);

    let listed = async {
        loop {
            let list = fixture.call(&local(), ListLockouts {}).await.unwrap();
            if list.total > 0 {
                return list.lockouts;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let listed = timeout(Duration::from_secs(30), listed)
        .await
        .expect("the flooding address is listed");
    assert!(listed.iter().all(|it| it.address == "203.0.113.66"), "{listed:?}");
    assert!(flood.try_join_next().is_none(), "no guess succeeds");
}

async fn log_in(portal: &SelfService, via: Via, name: &str, secret: &str, from: IpAddr) -> bool {
    let services = portal.services();
    let typed = password(secret);
    match via {
        Via::Xmpp => {
            let connection = ConnectionInfo {
                host: HOST.to_owned(),
                encrypted: true,
                tls_version: None,
                tls_exporter: None,
                tls_server_end_point: None,
                client_certificate: None,
                kind: LoginKind::Xmpp,
                address: from,
                port: 1,
                software: None,
            };
            let message = format!("\0{name}\0{secret}");
            let step = services
                .authenticator
                .start(&connection, "PLAIN", Some(message.as_bytes()))
                .await;
            matches!(step, Step::Success(_))
        }
        Via::Portal => portal.log_in(HOST, name, &typed, from).await.is_ok(),
        Via::Console => services
            .logins
            .log_in(&format!("{name}@{HOST}"), &typed, from)
            .await
            .is_ok(),
        Via::Openfire => {
            let settings = OpenfireApiSettings {
                authentication: Authentication::Basic,
                host: HOST.to_owned(),
                ..OpenfireApiSettings::default()
            };
            let header = format!("Basic {}", encode(format!("{name}:{secret}").as_bytes()));
            services
                .openfire_caller(&settings, Proof::Header(&header), from)
                .await
                .is_ok()
        }
        Via::Rest => services
            .token_actor(&format!("hearth_{}", "A".repeat(43)), from)
            .await
            .is_ok(),
        Via::Link => services
            .invitations
            .register(&"0".repeat(32), name, "", &typed, from)
            .await
            .is_ok(),
    }
}

/// Knows only `juliet`, and takes 200 ms per request.
struct SlowBackend;

#[router::async_trait]
impl AccountSource for SlowBackend {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<Answer, SourceError> {
        sleep(Duration::from_millis(200)).await;
        Ok(match (name, password) {
            ("juliet", None | Some("secret")) => Answer::Accepted(Box::new(Person {
                name: name.to_owned(),
                ..Person::default()
            })),
            ("juliet", Some(_)) => Answer::Wrong,
            _ => Answer::Unknown,
        })
    }
}

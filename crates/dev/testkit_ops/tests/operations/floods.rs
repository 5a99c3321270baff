//! One IP address floods every entry point with invalid credentials while users at other IP addresses log in.

use std::{future::poll_fn, net::IpAddr, pin::pin, sync::Arc, time::Duration};

use auth::{
    Applicant, ConnectionInfo, LoginKind, Step,
    admission::{EntryPoint, charge_to_ip},
};
use auth_backends::{AuthBackend, BackendError, BackendUser, LookupResult, SsoAttempt};
use futures_util::future::join_all;
use logins::{Logins, Setup, self_service::SelfService};
use ops::{
    Role, Services,
    access::{ListLockouts, Token},
    openfire_api::{Authentication, Credential, OpenfireApiSettings},
};
use protocol::sasl::payload::encode;
use storage::HostId;
use testkit_ops::grant;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{cluster::FakeCluster, console::TestInstall, fixture, local, password};

const HOST: &str = "one.example";
const ATTACKER: [u8; 4] = [203, 0, 113, 66];
/// Enough to exceed the per-IP budget.
const ATTACKS_PER_ENTRY_POINT: usize = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_from_one_ip_does_not_block_local_accounts() {
    check_flood(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_from_one_ip_does_not_block_slow_backend() {
    check_flood(Some(Box::new(SlowBackend))).await;
}

/// The connection pool is FIFO, so every queued query delays logins from all other IP addresses.
#[tokio::test]
async fn one_ip_cannot_fill_database_queue() {
    const MAX_QUEUED: u64 = 8;

    let mut peaks = Vec::new();
    for &via in EntryPoint::ALL {
        let fixture = fixture().await;
        fixture.add("juliet@one.example").await;
        let portal = SelfService::new(Arc::new(fixture.services.clone()), Arc::default());
        let host = fixture.storage.hosts().find(HOST).await.unwrap().unwrap();
        let diagnostics = fixture.storage.diagnostics();

        let guesses =
            (0..ATTACKS_PER_ENTRY_POINT).map(|_| log_in(&portal, host, via, "nobody", "guess", ATTACKER.into()));
        let mut guesses = pin!(join_all(guesses));
        let mut peak = 0;
        poll_fn(|context| {
            let state = guesses.as_mut().poll(context);
            peak = peak.max(diagnostics.pools()[0].waiting);
            state
        })
        .await;
        peaks.push((via, peak));
    }
    assert!(peaks.iter().any(|&(_, peak)| peak > 0), "no query had to wait");
    // The margin is for background tasks.
    assert!(peaks.iter().all(|&(_, peak)| peak <= 2 * MAX_QUEUED), "{peaks:?}");
}

async fn check_flood(backend: Option<Box<dyn AuthBackend>>) {
    let fixture = fixture()
        .await
        .with(|parts| parts.cluster = Arc::new(FakeCluster::default()));
    fixture.add("boss@one.example").await;
    fixture
        .call(&local(), grant("boss@one.example", &Role::Owner))
        .await
        .unwrap();
    if let Some(backend) = backend {
        fixture.backends.configure_with(HOST, vec![("staff", backend)]);
        fixture.authenticator.set_backends(fixture.backends.clone());
    } else {
        fixture.add("juliet@one.example").await;
    }
    let portal = Arc::new(SelfService::new(Arc::new(fixture.services.clone()), Arc::default()));
    let host = fixture.storage.hosts().find(HOST).await.unwrap().unwrap();
    let users = [
        (EntryPoint::Xmpp, "juliet"),
        (EntryPoint::PortalPassword, "juliet"),
        (EntryPoint::ConsolePassword, "boss"),
        (EntryPoint::OpenfirePassword, "boss"),
    ];
    for (via, name) in users {
        assert!(
            log_in(&portal, host, via, name, "secret", [198, 51, 100, 1].into()).await,
            "logins should succeed before the flood"
        );
    }

    let mut flood = JoinSet::new();
    for via in EntryPoint::ALL.repeat(ATTACKS_PER_ENTRY_POINT) {
        let portal = Arc::clone(&portal);
        flood.spawn(async move {
            while !log_in(&portal, host, via, "nobody", "guess", ATTACKER.into()).await {
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    sleep(Duration::from_millis(200)).await;

    let logins = (1..=20_u8).zip(users.repeat(5));
    let logins =
        logins.map(|(number, (via, name))| log_in(&portal, host, via, name, "secret", [192, 0, 2, number].into()));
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
        .expect("the attacker should appear in the lockout list");
    assert!(listed.iter().all(|it| it.address == "203.0.113.66"), "{listed:?}");
    assert!(flood.try_join_next().is_none(), "no guess should succeed");
}

async fn log_in(portal: &SelfService, host: HostId, via: EntryPoint, name: &str, secret: &str, from: IpAddr) -> bool {
    let attempt = Box::pin(attempt(portal, host, via, name, secret, from));
    match via {
        EntryPoint::Xmpp | EntryPoint::XmppRegistration => attempt.await,
        // The HTTP listeners do this for every request.
        _ => charge_to_ip(from, attempt).await,
    }
}

async fn attempt(portal: &SelfService, host: HostId, via: EntryPoint, name: &str, secret: &str, from: IpAddr) -> bool {
    let services = portal.services();
    let typed = password(secret);
    let invitations = &services.invitations;
    // The tokens are well-formed, so each one costs a database lookup.
    let token = "A".repeat(43);
    let link = "0".repeat(32);
    let cookie = Token::parse(&token).unwrap();
    match via {
        EntryPoint::Xmpp => {
            let connection = ConnectionInfo {
                host: HOST.to_owned(),
                encrypted: true,
                allows_plaintext: false,
                is_legacy_web_sasl: false,
                notes: auth::AttemptNotes::default(),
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
        EntryPoint::PortalPassword => portal.log_in(HOST, name, &typed, from).await.is_ok(),
        EntryPoint::ConsolePassword => services
            .subsystem::<Logins>()
            .log_in(&format!("{name}@{HOST}"), &typed, from)
            .await
            .is_ok(),
        EntryPoint::XmppRegistration => register(services, host, secret, from).await,
        EntryPoint::PortalSso | EntryPoint::ConsoleSso => {
            let attempt = SsoAttempt {
                host: HOST.to_owned(),
                backend: "oidc".to_owned(),
                redirect_uri: String::new(),
                secret: secret.to_owned(),
            };
            logins::finish_sso(services, &attempt, "code=guess", from).await.is_ok()
        }
        EntryPoint::PortalCookie => matches!(portal.find(cookie, from).await, Ok(Some(_))),
        EntryPoint::ChatTicket => matches!(portal.redeem_ticket(&cookie, None, from).await, Ok(Some(_))),
        EntryPoint::ConsoleCookie => matches!(
            services.subsystem::<Logins>().find(&cookie, from, true).await,
            Ok(Some(_))
        ),
        EntryPoint::Rest => services
            .authenticate_token(&format!("hearth_{token}"), from)
            .await
            .is_ok(),
        EntryPoint::OpenfirePassword => {
            let header = format!("Basic {}", encode(format!("{name}:{secret}").as_bytes()));
            call_openfire(services, Credential::Header(&header), from).await
        }
        EntryPoint::OpenfireSecret => call_openfire(services, Credential::Secret(secret), from).await,
        EntryPoint::OpenfireToken => {
            call_openfire(services, Credential::Header(&format!("hearth_{token}")), from).await
        }
        EntryPoint::Invitation => invitations.register(&link, name, "", &typed, from).await.is_ok(),
        EntryPoint::PasswordLink => invitations.set_password(&link, &typed, from).await.is_ok(),
        EntryPoint::RecoveryLink => portal.confirm_recovery_address(&token, &typed, from).await.is_ok(),
        EntryPoint::Setup => {
            let setup = Setup::new(services.clone(), Arc::new(TestInstall { database_by: None }), None);
            setup.admit(secret, from).await.is_ok()
        }
        EntryPoint::RoomWebhook => services.admit_room_webhook(&token, from).await.is_ok(),
    }
}

/// Tries to register a name that is taken.
async fn register(services: &Services, host: HostId, secret: &str, from: IpAddr) -> bool {
    let applicant = Applicant {
        host,
        jid: &"juliet@one.example".parse().unwrap(),
        password: secret,
        address: from,
        invitation: None,
    };
    let Ok(grant) = services.authenticator.admit_applicant(applicant).await else {
        return false;
    };
    services.authenticator.prepare_registration(grant).await.is_ok()
}

async fn call_openfire(services: &Services, proof: Credential<'_>, from: IpAddr) -> bool {
    let settings = OpenfireApiSettings {
        authentication: Authentication::Basic,
        secret: "key".to_owned(),
        host: HOST.to_owned(),
        ..OpenfireApiSettings::default()
    };
    logins::authenticate_openfire_caller(services, &settings, proof, from)
        .await
        .is_ok()
}

/// Knows only `juliet`, and takes 200 ms per request.
struct SlowBackend;

#[router::async_trait]
impl AuthBackend for SlowBackend {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<LookupResult, BackendError> {
        sleep(Duration::from_millis(200)).await;
        Ok(match (name, password) {
            ("juliet", None | Some("secret")) => LookupResult::Accepted(Box::new(BackendUser {
                name: name.to_owned(),
                ..BackendUser::default()
            })),
            ("juliet", Some(_)) => LookupResult::WrongPassword,
            _ => LookupResult::Unknown,
        })
    }
}

//! Tests every combination of login entry point and admission barrier.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use auth::{
    LoginAttempt, LoginKind, PolicyRejection, Screening,
    admission::{AllowedNetworks, Barrier, EntryPoint, PendingAdmission},
};
use auth_backends::SsoLogin;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use futures_util::future::LocalBoxFuture;
use logins::{LoginStep, Logins, Setup, self_service::SelfService};
use ops::{
    Actor, Role,
    access::{CreateToken, RoleName, Token},
    integrations::AddRoomWebhook,
    invitations::{CreateInvitation, CreatePasswordLink},
    openfire_api::{Authentication, Credential, OpenfireApiSettings},
};
use protocol::{Jid, ns, sasl::payload::encode};
use sha2::{Digest as _, Sha256};
use storage::{Account, Clock as _, RecoveryChange, RoomConfig, SystemClock};
use testkit::{
    client::{Connect, authenticate},
    server::{HOST, PASSWORD, Server},
};
use testkit_ops::{Parts, grant};

use crate::{
    PERMANENT_LOCK,
    console::{FROM, TestInstall, console_fixture},
    local, lock_request, password,
};

/// The IP address that cookies are issued to. The probes then present them from [`FROM`].
const OFFICE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
/// Source IP addresses of the HTTP clients and of the XMPP clients, which use real sockets.
const CLIENTS: [IpAddr; 2] = [FROM, IpAddr::V4(Ipv4Addr::LOCALHOST)];

/// Returns whether `barrier` is expected to block `entry`.
fn must_reject(entry: EntryPoint, barrier: Barrier) -> bool {
    use EntryPoint::*;

    let is_user = matches!(
        entry,
        Xmpp | XmppRegistration | PortalPassword | PortalSso | PortalCookie | ChatTicket | RecoveryLink
    );
    let (acts_as_account, is_guessable) = match entry {
        Xmpp | PortalPassword | ConsolePassword | OpenfirePassword => (true, true),
        PortalSso | PortalCookie | ChatTicket | ConsoleSso | ConsoleCookie | Rest | OpenfireToken | RecoveryLink => {
            (true, false)
        }
        // An invitation lets its holder guess which names are taken.
        OpenfireSecret | Invitation | XmppRegistration => (false, true),
        PasswordLink | Setup | RoomWebhook => (false, false),
    };
    match barrier {
        Barrier::AddressBudget => !matches!(entry, Xmpp | XmppRegistration),
        Barrier::Lockout => is_guessable,
        Barrier::UserNetworks => is_user,
        Barrier::AdminNetworks => !is_user && !matches!(entry, Invitation | PasswordLink | RoomWebhook),
        Barrier::OpenfireNetworks => matches!(entry, OpenfirePassword | OpenfireSecret | OpenfireToken),
        Barrier::AccountLock => acts_as_account || entry == PasswordLink,
        Barrier::DisabledHost => !matches!(entry, Rest | OpenfireSecret | OpenfireToken | Setup),
        Barrier::Rules => acts_as_account,
        Barrier::Hooks => {
            acts_as_account
                && !matches!(
                    entry,
                    PortalCookie | ConsoleCookie | Rest | OpenfireToken | RecoveryLink
                )
        }
    }
}

#[tokio::test]
async fn every_entry_point_enforces_exactly_its_barriers() {
    let mut failures = Vec::new();
    for &barrier in Barrier::ALL {
        let world = World::start().await;
        let mut accounts = Vec::new();
        let mut probes = Vec::new();
        for &entry in EntryPoint::ALL {
            // The control uses a separate account, because links are single-use and a successful login exempts its
            // account from the lockout.
            let control = world.prepare(entry, world.account().await).await;
            if !control.await {
                failures.push(format!("{entry:?} × {barrier:?}: the control was rejected"));
            }
            let account = world.account().await;
            probes.push((entry, world.prepare(entry, account.clone()).await));
            accounts.push(account);
        }

        let _pending = world.raise(barrier, &accounts).await;
        for (entry, probe) in probes {
            let is_admitted = probe.await;
            if is_admitted == must_reject(entry, barrier) {
                failures.push(format!("{entry:?} × {barrier:?}: admitted = {is_admitted}"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test]
async fn stream_resumption_enforces_login_barriers() {
    let mut failures = Vec::new();
    for &barrier in Barrier::ALL {
        let world = World::start().await;
        let jid = world.account().await;
        let mut probes = Vec::new();
        for is_inline in [false, true] {
            let control = world.prepare_resumption(&jid, "control", is_inline).await;
            if !control.await {
                failures.push(format!("inline = {is_inline} × {barrier:?}: the control was rejected"));
            }
            probes.push((is_inline, world.prepare_resumption(&jid, "probe", is_inline).await));
        }

        let _pending = world.raise(barrier, &[jid]).await;
        // The account has already logged in from this IP address, which exempts it from the lockout.
        let is_rejected = barrier != Barrier::Lockout && must_reject(EntryPoint::Xmpp, barrier);
        for (is_inline, probe) in probes {
            if probe.await == is_rejected {
                failures.push(format!("inline = {is_inline} × {barrier:?}: resumed = {is_rejected}"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// The limits were measured before admission was unified, and include `BEGIN` and `COMMIT`. The cluster tests count
/// the statements of XMPP logins.
#[tokio::test]
async fn http_logins_need_no_additional_sql_statements() {
    for (entry, limit) in [
        (EntryPoint::ConsolePassword, 15),
        (EntryPoint::PortalPassword, 6),
        (EntryPoint::Rest, 2),
    ] {
        // Unlike a server, this fixture has no jobs that poll the database.
        let fixture = console_fixture().await;
        let jid = "a@one.example";
        fixture.grant(jid, Role::Owner).await;
        let portal = SelfService::new(Arc::new(fixture.base.services.clone()), Arc::default());
        let request = token_request(&jid.parse().unwrap());
        let token = fixture.call(&local(), request).await.unwrap().token;

        let diagnostics = fixture.storage.diagnostics();
        diagnostics.set_slow_millis(0);
        let start = SystemClock.now();
        match entry {
            EntryPoint::ConsolePassword => _ = fixture.log_in(jid).await,
            EntryPoint::PortalPassword => {
                _ = portal
                    .log_in("one.example", "a", &password("secret"), FROM)
                    .await
                    .unwrap();
            }
            _ => _ = fixture.authenticate_token(&token, FROM).await.unwrap(),
        }

        // The log writer stores login times in batches, in the background.
        let is_batched = |sql: &str| sql.contains("message log") || sql.contains("UPDATE accounts");
        let mut statements = diagnostics.run().await.slow_statements;
        statements.retain(|it| it.last_at >= start && !is_batched(it.statement));
        let count: u64 = statements.iter().map(|it| it.count).sum();
        assert!((1..=limit).contains(&count), "{entry:?}: {statements:#?}");
    }
}

#[tokio::test]
async fn request_racing_with_revocation_gets_no_chat_ticket() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (cookie, actor) = fixture.log_in("a").await;
    logins::issue_web_client_ticket(&fixture, &actor, &cookie)
        .await
        .unwrap();

    logins::log_out_everywhere(&fixture, &actor, &cookie).await.unwrap();
    assert!(
        logins::issue_web_client_ticket(&fixture, &actor, &cookie)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn password_link_is_charged_and_does_not_bypass_login_rules() {
    let world = World::start().await;
    let services = world.portal.services();
    let jid = world.account().await.to_string();
    let secret = password(PASSWORD);
    assert!(
        world
            .portal
            .start_web_client_login(&jid, &secret, FROM)
            .await
            .unwrap()
            .is_some()
    );
    let request = CreatePasswordLink {
        jid: jid.clone(),
        days: None,
    };
    let token = last_segment(&services.call(&local(), request).await.unwrap().page);

    let pending = world.raise(Barrier::AddressBudget, &[]).await;
    services.invitations.look_up(&token, OFFICE).await.unwrap();
    assert!(services.invitations.look_up(&token, FROM).await.is_err());
    drop(pending);

    world.raise(Barrier::Rules, &[]).await;
    services.invitations.set_password(&token, &secret, FROM).await.unwrap();
    assert!(world.portal.start_web_client_login(&jid, &secret, FROM).await.is_err());
}

struct World {
    server: Server,
    portal: SelfService,
}

impl World {
    async fn start() -> Self {
        let server = Server::start().await;
        let services = Parts::running(&server.router, &server.authenticator).services();
        let owner = server.account("owner").await;
        services
            .call(&local(), grant(owner.as_str(), &Role::Owner))
            .await
            .unwrap();
        let portal = SelfService::new(Arc::new(services), Arc::default());
        Self { server, portal }
    }

    /// Creates an account that can use every entry point.
    async fn account(&self) -> Jid {
        let jid = self.server.account("reader").await;
        let request = grant(jid.as_str(), &Role::ReadOnly);
        self.portal.services().call(&local(), request).await.unwrap();
        jid
    }

    /// Obtains a valid credential. The returned future presents it, and yields whether it was admitted.
    async fn prepare(&self, entry: EntryPoint, jid: Jid) -> LocalBoxFuture<'_, bool> {
        let portal = &self.portal;
        let services = portal.services();
        let host = self.server.router.hosts().id(HOST).unwrap();
        let name = jid.local().unwrap().to_owned();
        let secret = password(PASSWORD);
        // The SSO callback reads the account in the request that presents it.
        let sso_login = move |jid: Jid| async move {
            let account = services.storage.accounts().find(host, jid.local().unwrap()).await;
            SsoLogin {
                account: account.unwrap().unwrap(),
                jid,
                has_role: true,
                authenticated_at: None,
            }
        };
        match entry {
            EntryPoint::Xmpp => Box::pin(async move {
                let (wire, response) = Connect::DirectTls(self.server.direct_tls).open(HOST).await;
                response.is("features", ns::STREAM) && authenticate(wire, &jid, PASSWORD).await.is_ok()
            }),
            EntryPoint::XmppRegistration => Box::pin(self.register_in_band(self.invitation().await, name)),
            EntryPoint::PortalPassword => {
                Box::pin(async move { portal.log_in(HOST, &name, &secret, FROM).await.is_ok() })
            }
            EntryPoint::PortalSso => {
                Box::pin(async move { portal.sso_login("oidc", &sso_login(jid).await, FROM).await.is_ok() })
            }
            EntryPoint::PortalCookie => {
                let cookie = portal.log_in(HOST, &name, &secret, OFFICE).await.unwrap();
                Box::pin(async move { matches!(portal.find(cookie, FROM).await, Ok(Some(_))) })
            }
            EntryPoint::ChatTicket => {
                let (cookie, actor) = self.console_login(&jid).await;
                let ticket = logins::issue_web_client_ticket(services, &actor, &cookie)
                    .await
                    .unwrap();
                Box::pin(async move { matches!(portal.redeem_ticket(&ticket, None, FROM).await, Ok(Some(_))) })
            }
            EntryPoint::ConsolePassword => Box::pin(async move {
                services
                    .subsystem::<Logins>()
                    .log_in(jid.as_str(), &secret, FROM)
                    .await
                    .is_ok()
            }),
            EntryPoint::ConsoleSso => Box::pin(async move {
                services
                    .subsystem::<Logins>()
                    .sso_login(&sso_login(jid).await, None, FROM)
                    .await
                    .is_ok()
            }),
            EntryPoint::ConsoleCookie => {
                let (cookie, _) = self.console_login(&jid).await;
                Box::pin(async move {
                    matches!(
                        services.subsystem::<Logins>().find(&cookie, FROM, true).await,
                        Ok(Some(_))
                    )
                })
            }
            EntryPoint::Rest => {
                let token = self.api_token(&jid).await;
                Box::pin(async move { services.authenticate_token(&token, FROM).await.is_ok() })
            }
            EntryPoint::OpenfirePassword => {
                let header = format!("Basic {}", encode(format!("{name}:{PASSWORD}").as_bytes()));
                Box::pin(self.call_openfire(Authentication::Basic, header))
            }
            EntryPoint::OpenfireSecret => Box::pin(self.call_openfire(Authentication::Secret, "key".to_owned())),
            EntryPoint::OpenfireToken => {
                Box::pin(self.call_openfire(Authentication::Secret, self.api_token(&jid).await))
            }
            EntryPoint::Invitation => {
                let token = self.invitation().await;
                let name = format!("invited-{name}");
                Box::pin(async move {
                    services
                        .invitations
                        .register(&token, &name, "", &secret, FROM)
                        .await
                        .is_ok()
                })
            }
            EntryPoint::PasswordLink => {
                let request = CreatePasswordLink {
                    jid: jid.to_string(),
                    days: None,
                };
                let token = last_segment(&services.call(&local(), request).await.unwrap().page);
                Box::pin(async move { services.invitations.set_password(&token, &secret, FROM).await.is_ok() })
            }
            EntryPoint::RecoveryLink => {
                let token = self.recovery_link(&sso_login(jid).await.account).await;
                Box::pin(async move { portal.pending_recovery_address(&token, FROM).await.is_ok() })
            }
            EntryPoint::Setup => {
                let setup = Setup::new(services.clone(), Arc::new(TestInstall { database_by: None }), None);
                Box::pin(async move { setup.admit(setup.token(), FROM).await.is_ok() })
            }
            EntryPoint::RoomWebhook => {
                let rooms = services.storage.rooms();
                rooms
                    .create(host, &name, jid.as_str(), &RoomConfig::default())
                    .await
                    .unwrap();
                let request = AddRoomWebhook {
                    room: format!("{name}@conference.{HOST}"),
                    name,
                };
                let token = last_segment(&services.call(&local(), request).await.unwrap().url);
                Box::pin(async move { services.admit_room_webhook(&token, FROM).await.is_ok() })
            }
        }
    }

    /// Opens a resumable session. The returned future resumes it, inside SASL2 (XEP-0198 §9) or after classic SASL.
    async fn prepare_resumption(&self, jid: &Jid, name: &str, is_inline: bool) -> LocalBoxFuture<'_, bool> {
        let mut client = self.server.client(jid, &format!("{name}-{is_inline}")).await;
        client.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>").await;
        let enabled = client.receive(|it| it.name == "enabled").await;
        let resume = format!(
            "<resume xmlns='urn:xmpp:sm:3' h='0' previd='{}'/>",
            enabled.get("id").unwrap()
        );
        let response = encode(format!("\0{}\0{PASSWORD}", jid.local().unwrap()).as_bytes());

        Box::pin(async move {
            let _connected = client;
            let (mut wire, reply) = Connect::DirectTls(self.server.direct_tls).open(HOST).await;
            if !reply.is("features", ns::STREAM) {
                return false;
            }
            if is_inline {
                let children = format!("<initial-response>{response}</initial-response>{resume}");
                wire.send(format!(
                    "<authenticate xmlns='{}' mechanism='PLAIN'>{children}</authenticate>",
                    ns::SASL2
                ))
                .await;
            } else {
                wire.send(format!(
                    "<auth xmlns='{}' mechanism='PLAIN'>{response}</auth>",
                    ns::SASL
                ))
                .await;
                if wire.element().await.is("success", ns::SASL) {
                    wire.open(HOST).await;
                }
                wire.send(resume).await;
            }
            wire.element().await.to_xml().contains("<resumed")
        })
    }

    async fn console_login(&self, jid: &Jid) -> (Token, Actor) {
        let logins = self.portal.services().subsystem::<Logins>();
        let Ok(LoginStep::Complete(cookie, actor)) = logins.log_in(jid.as_str(), &password(PASSWORD), OFFICE).await
        else {
            panic!("the console login failed");
        };
        (cookie, actor)
    }

    async fn api_token(&self, jid: &Jid) -> String {
        let request = token_request(jid);
        self.portal.services().call(&local(), request).await.unwrap().token
    }

    async fn invitation(&self) -> String {
        let request = CreateInvitation {
            host: HOST.to_owned(),
            ..CreateInvitation::default()
        };
        last_segment(&self.portal.services().call(&local(), request).await.unwrap().page)
    }

    /// Stores a confirmation directly, because administrators cannot request one.
    async fn recovery_link(&self, account: &Account) -> String {
        let token = Sha256::digest(&account.localpart);
        let hash = Sha256::new_with_prefix("recovery address")
            .chain_update(&token[..])
            .finalize();
        let request = RecoveryChange::Request {
            address: "reader@home.example",
            token_hash: &hash[..],
            expires_at: storage::later(self.server.router.storage().now(), storage::days(1)),
        };
        let accounts = self.server.router.storage().accounts();
        accounts
            .change_recovery_address(account.id, account.credentials_version, &request)
            .await
            .unwrap();
        URL_SAFE_NO_PAD.encode(token)
    }

    async fn register_in_band(&self, token: String, name: String) -> bool {
        let (mut wire, response) = Connect::DirectTls(self.server.direct_tls).open(HOST).await;
        if !response.is("features", ns::STREAM) {
            return false;
        }
        let form = format!("<username>invited-{name}</username><password>{PASSWORD}</password>");
        for payload in [
            format!("<preauth xmlns='{}' token='{token}'/>", ns::PRE_AUTH),
            format!("<query xmlns='{}'>{form}</query>", ns::REGISTER),
        ] {
            wire.send(format!("<iq type='set' id='r'>{payload}</iq>")).await;
            if wire.element().await.get("type") != Some("result") {
                return false;
            }
        }
        true
    }

    async fn call_openfire(&self, authentication: Authentication, header: String) -> bool {
        let settings = OpenfireApiSettings {
            authentication,
            secret: "key".to_owned(),
            host: HOST.to_owned(),
            ..OpenfireApiSettings::default()
        };
        logins::authenticate_openfire_caller(self.portal.services(), &settings, Credential::Header(&header), FROM)
            .await
            .is_ok()
    }

    /// Raises a barrier against all clients. Returns the pending requests that exhaust the per-IP budget, which the
    /// caller must keep alive.
    async fn raise(&self, barrier: Barrier, accounts: &[Jid]) -> Vec<PendingAdmission> {
        let services = self.portal.services();
        let authenticator = &services.authenticator;
        let office = vec!["10.0.0.0/8".parse().unwrap()];
        let mut networks = AllowedNetworks::default();
        let mut pending = Vec::new();
        match barrier {
            Barrier::AddressBudget => {
                for entry in EntryPoint::ALL.repeat(200) {
                    pending.extend(
                        CLIENTS
                            .iter()
                            .filter_map(|&client| authenticator.begin_admission(entry, client).ok()),
                    );
                }
            }
            Barrier::Lockout => {
                for (guess, kind) in LoginKind::ALL.repeat(30).into_iter().enumerate() {
                    for client in CLIENTS {
                        authenticator.count_wrong_secret(kind, client, &guess.to_string());
                    }
                }
            }
            Barrier::UserNetworks => networks.users = office,
            Barrier::AdminNetworks => networks.administrators = office,
            Barrier::OpenfireNetworks => networks.openfire_api = office,
            Barrier::AccountLock => {
                for jid in accounts {
                    services
                        .call(&local(), lock_request(jid.as_str(), &PERMANENT_LOCK))
                        .await
                        .unwrap();
                }
            }
            // Update only the authenticator, so that revocation cannot mask a missing admission check.
            Barrier::DisabledHost => {
                let mut hosts = services.storage.hosts().list().await.unwrap();
                hosts[0].disabled_at = Some(services.storage.now());
                authenticator.replace_hosts(&hosts);
            }
            Barrier::Rules | Barrier::Hooks => authenticator.set_screening(Arc::new(RejectLogins(barrier))),
        }
        authenticator.set_allowed_networks(networks);
        pending
    }
}

fn token_request(jid: &Jid) -> CreateToken {
    CreateToken {
        name: jid.local().unwrap().to_owned(),
        role: Some(RoleName::ReadOnly),
        host: None,
        scopes: Vec::new(),
        expires_at: None,
        owner: Some(jid.to_string()),
    }
}

fn last_segment(url: &str) -> String {
    url.rsplit('/').next().unwrap().to_owned()
}

/// A fake rule or hook that rejects every login. The console tests use real ones.
struct RejectLogins(Barrier);

#[router::async_trait]
impl Screening for RejectLogins {
    async fn screen_login(&self, attempt: LoginAttempt<'_>) -> Result<(), PolicyRejection> {
        if self.0 == Barrier::Hooks && !attempt.calls_hooks {
            return Ok(());
        }
        Err(PolicyRejection {
            text: "refused".to_owned(),
            is_temporary: false,
        })
    }

    async fn screen_registration(&self, _: &Jid, _: IpAddr) -> Result<(), PolicyRejection> {
        Ok(())
    }
}

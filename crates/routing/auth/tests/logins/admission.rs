//! The SASL mechanism × barrier matrix. The other entry points, and stream resumption, are tested in `ops`.

use std::{net::IpAddr, sync::Arc};

use async_trait::async_trait;
use auth::{
    AccountChange, AuthBackends, BackendRequirements, ConnectionInfo, Decision, LoginAttempt, LoginCredential,
    LoginKind, PolicyRejection, Screening, Settings, Step, TokenRequest, TokenUse,
    admission::{AllowedNetworks, Barrier, EntryPoint, PendingAdmission},
};
use protocol::{
    Jid,
    sasl::{ChannelBinding, Failure, Mechanism, hashed_token},
};
use storage::{Lock, Login};

use crate::world::{END_POINT, EXPORTER, HOST, PASSWORD, World, address, fast_settings, outcome, with_certificate};

const JULIET: &str = "juliet@example.org";
/// Control logins use a separate IP address, because a successful login exempts the account from lockout there.
const OFFICE: &str = "10.0.0.1";
const OUTSIDE: &str = "192.0.2.1";

fn must_reject(mechanism: Mechanism, barrier: Barrier) -> bool {
    let is_guessable = match mechanism {
        Mechanism::Scram { .. } | Mechanism::Plain | Mechanism::OAuthBearer => true,
        Mechanism::External | Mechanism::Anonymous | Mechanism::HashedToken(_) => false,
    };
    match barrier {
        Barrier::AddressBudget | Barrier::AdminNetworks | Barrier::OpenfireNetworks => false,
        Barrier::Lockout => is_guessable,
        Barrier::AccountLock => mechanism != Mechanism::Anonymous,
        Barrier::UserNetworks | Barrier::DisabledHost | Barrier::Rules | Barrier::Hooks => true,
    }
}

#[tokio::test]
async fn every_mechanism_enforces_exactly_its_barriers() {
    let mut wrong = Vec::new();
    for &barrier in Barrier::ALL {
        let world = World::with(Settings {
            anonymous_hosts: vec![HOST.to_owned()],
            scram_sha_1: true,
            ..fast_settings()
        })
        .await;
        world.authenticator.set_backends(Arc::new(Issuer));
        let mut probes = Vec::new();
        for mechanism in Mechanism::ALL {
            let secret = secret_for(&world, mechanism).await;
            if !is_admitted(&world, mechanism, &secret, OFFICE).await {
                wrong.push(format!("{mechanism} × {barrier:?}: the control login was rejected"));
            }
            probes.push((mechanism, secret));
        }

        let _pending = raise(&world, barrier).await;
        // Run expected rejections first, before a successful login can exempt the account from the lockout.
        probes.sort_by_key(|(mechanism, _)| !must_reject(*mechanism, barrier));
        for (mechanism, secret) in probes {
            let admitted = is_admitted(&world, mechanism, &secret, OUTSIDE).await;
            if admitted == must_reject(mechanism, barrier) {
                wrong.push(format!("{mechanism} × {barrier:?}: admitted = {admitted}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns a FAST token if the mechanism needs one, and the password otherwise.
async fn secret_for(world: &World, mechanism: Mechanism) -> String {
    if !matches!(mechanism, Mechanism::HashedToken(_)) {
        return PASSWORD.to_owned();
    }
    let login = world.plain(&connect(OFFICE), "", "juliet", PASSWORD).await.unwrap();
    let request = TokenRequest {
        client: Some(mechanism.as_str()),
        mechanism: Some(mechanism.as_str()),
        invalidate: false,
    };
    let issued = world.authenticator.update_tokens(&login, request).await;
    issued.unwrap().unwrap().token
}

async fn is_admitted(world: &World, mechanism: Mechanism, secret: &str, from: &str) -> bool {
    let authenticator = &world.authenticator;
    let connection = connect(from);
    let name = mechanism.as_str();
    let login = match mechanism {
        Mechanism::Scram { .. } => world.scram(&connection, name, "juliet", secret).await,
        Mechanism::Plain => world.plain(&connection, "", "juliet", secret).await,
        Mechanism::External | Mechanism::Anonymous => world.one_message(&connection, name, b"").await,
        Mechanism::OAuthBearer => {
            let message = b"n,,\x01auth=Bearer a.b.c\x01\x01".as_slice();
            match authenticator.start(&connection, name, Some(message)).await {
                // RFC 7628 §3.2.2: a challenge precedes the failure.
                Step::Challenge(_, exchange) => outcome(exchange.respond(b"\x01").await),
                step => outcome(step),
            }
        }
        Mechanism::HashedToken(binding) => {
            let channel: &[u8] = match binding {
                Some(ChannelBinding::TlsExporter) => &EXPORTER,
                Some(ChannelBinding::TlsServerEndPoint) => &END_POINT,
                None => &[],
            };
            let message = hashed_token::initiator_message("juliet", secret, channel);
            let client = TokenUse {
                client: Some(name),
                counter: None,
            };
            outcome(
                authenticator
                    .start_with_token(&connection, name, Some(&message), client)
                    .await,
            )
        }
    };
    let Ok(login) = login else { return false };
    authenticator.admit_stream(login, &connection).await.is_ok()
}

fn connect(from: &str) -> ConnectionInfo {
    ConnectionInfo {
        address: address(from),
        ..with_certificate(&[JULIET])
    }
}

/// Raises a barrier against [`OUTSIDE`]. Returns the pending requests that exhaust the address budget.
async fn raise(world: &World, barrier: Barrier) -> Vec<PendingAdmission> {
    let authenticator = &world.authenticator;
    let office = vec![OFFICE.parse().unwrap()];
    let mut networks = AllowedNetworks::default();
    let mut pending = Vec::new();
    match barrier {
        Barrier::AddressBudget => {
            for entry in EntryPoint::ALL.repeat(200) {
                pending.extend(authenticator.begin_admission(entry, address(OUTSIDE)).ok());
            }
        }
        Barrier::Lockout => {
            for guess in 0..30 {
                authenticator.count_wrong_secret(LoginKind::Xmpp, address(OUTSIDE), &guess.to_string());
            }
        }
        Barrier::UserNetworks => networks.users = office,
        Barrier::AdminNetworks => networks.administrators = office,
        Barrier::OpenfireNetworks => networks.openfire_api = office,
        Barrier::AccountLock => {
            let accounts = world.storage.accounts();
            accounts.set_lock(world.juliet, Some(&Lock::default())).await.unwrap();
        }
        Barrier::DisabledHost => {
            let mut hosts = world.storage.hosts().list().await.unwrap();
            for host in &mut hosts {
                host.disabled_at = Some(world.storage.now());
            }
            authenticator.replace_hosts(&hosts);
        }
        Barrier::Rules | Barrier::Hooks => authenticator.set_screening(Arc::new(RejectLogins(barrier))),
    }
    authenticator.set_allowed_networks(networks);
    pending
}

/// Accepts any bearer token as Juliet's.
struct Issuer;

#[async_trait]
impl AuthBackends for Issuer {
    fn requirements(&self, _: &str) -> Option<BackendRequirements> {
        Some(BackendRequirements {
            needs_plaintext: false,
            accepts_tokens: true,
        })
    }

    fn has_backend(&self, _: &str, _: &str) -> bool {
        false
    }

    fn token_challenge(&self, _: &str) -> String {
        "{}".to_owned()
    }

    fn jid_from_token(&self, _: &str, _: &str) -> Result<Jid, Failure> {
        Ok(JULIET.parse().unwrap())
    }

    async fn decide(&self, _: &Jid, _: Option<&Login>, proof: LoginCredential<'_>) -> Decision {
        match proof {
            LoginCredential::Token(_) => Decision::Accepted(AccountChange::SameCredentials),
            LoginCredential::Password(..) | LoginCredential::Verified => Decision::Local,
        }
    }

    async fn has_user(&self, _: &Jid) -> Option<bool> {
        Some(false)
    }
}

/// A rule or hook that rejects every login.
struct RejectLogins(Barrier);

#[async_trait]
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

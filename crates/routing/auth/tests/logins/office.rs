//! Lockout behavior for an office behind a single IP address right after a migration, when no user has logged in yet
//! and some clients have stale passwords.

use auth::{ConnectionInfo, LoginKind, Settings};
use protocol::sasl::FailureCondition;
use storage::{NewAccount, OriginKind};

use crate::world::{HOUR, PASSWORD, World, address, fast_settings, summary, tls};

impl World {
    /// Creates the accounts `user0`, `user1`, and so on.
    async fn add_accounts(&self, count: u16, origin: OriginKind) {
        let keys = self.authenticator.derive_credentials(PASSWORD).await.unwrap();
        let names: Vec<String> = (0..count).map(|number| format!("user{number}")).collect();
        let new = names.iter().map(|name| NewAccount {
            source: origin,
            ..NewAccount::new(self.host, name, &keys)
        });
        let ids = self.storage.accounts().add_many(&new.collect::<Vec<_>>()).await;
        assert!(ids.unwrap().iter().all(Option::is_some));
    }

    async fn log_in_user(&self, number: u16, password: &str, port: u16) -> Result<(), FailureCondition> {
        let connection = ConnectionInfo { port, ..tls() };
        let name = format!("user{number}");
        summary(&self.scram(&connection, "SCRAM-SHA-256", &name, password).await).map(|_| ())
    }

    /// Sprays one password across accounts starting at `first`, and returns how many were tried before the block.
    async fn spray(&self, first: u16) -> u16 {
        let mut number = first;
        while number < 500 && self.log_in_user(number, "guess", 1).await == Err(FailureCondition::NotAuthorized) {
            number += 1;
        }
        number - first
    }
}

#[tokio::test]
async fn office_of_2000_logs_in_despite_200_stale_passwords() {
    let world = World::new().await;
    world.add_accounts(2_000, OriginKind::Import).await;
    // The first 50 clients fail before any login has succeeded.
    let has_old_password = |number: &u16| *number < 50 || number.is_multiple_of(13);
    for number in 0..2_000 {
        if has_old_password(&number) {
            for port in 1..=3 {
                let rejected = world.log_in_user(number, "old", port).await;
                assert_eq!(rejected, Err(FailureCondition::NotAuthorized), "{number}");
            }
        } else {
            assert_eq!(world.log_in_user(number, PASSWORD, 1).await, Ok(()), "{number}");
        }
    }
    for number in (0..2_000).filter(has_old_password) {
        assert_eq!(world.log_in_user(number, PASSWORD, 1).await, Ok(()), "{number}");
    }
}

#[tokio::test]
async fn only_migrating_accounts_allow_extra_attempts() {
    for (origin, age, expected) in [
        (OriginKind::Administrator, 0, 20),
        (OriginKind::Import, 31 * 24 * HOUR, 20),
        (OriginKind::Import, 0, 100),
    ] {
        let world = World::new().await;
        world.add_accounts(150, origin).await;
        world.clock.advance(age);
        assert_eq!(world.spray(0).await, expected, "{origin:?} {age}");
    }
}

#[tokio::test]
async fn per_account_limit_applies_to_excused_accounts() {
    let without_delay = Settings {
        account_delay: std::time::Duration::ZERO,
        ..fast_settings()
    };
    let world = World::with(without_delay).await;
    world.add_accounts(1, OriginKind::Import).await;
    for port in 1..=100 {
        assert_eq!(
            world.log_in_user(0, "guess", port).await,
            Err(FailureCondition::NotAuthorized)
        );
    }
    assert_eq!(
        world.log_in_user(0, PASSWORD, 1).await,
        Err(FailureCondition::TemporaryAuthFailure)
    );
}

#[tokio::test]
async fn only_distinct_known_users_raise_ip_allowance() {
    let world = World::new().await;
    world.add_accounts(50, OriginKind::Administrator).await;
    for round in 0..5 {
        for number in 0..8 {
            world.log_in_user(number, PASSWORD, 1).await.unwrap();
        }
        let name = format!("bot{round}");
        world.register(&name, &format!("10.{round}.0.1"), None).await.unwrap();
        world.plain(&tls(), "", &name, PASSWORD).await.unwrap();
    }
    assert_eq!(world.spray(8).await, 22);
}

#[tokio::test]
async fn whole_network_can_be_exempt() {
    let network = || vec!["192.0.2.0/24".parse().unwrap()];
    let exempt = Settings {
        exempt_addresses: network(),
        ..fast_settings()
    };
    let trusted = Settings {
        trusted_networks: network(),
        ..fast_settings()
    };
    for settings in [exempt, trusted] {
        let world = World::with(settings).await;
        for (client, expected) in [("192.0.2.77", false), ("192.0.3.77", true)] {
            let authenticator = &world.authenticator;
            let client = address(client);
            (0..20).for_each(|guess| authenticator.count_wrong_secret(LoginKind::Xmpp, client, &guess.to_string()));
            assert_eq!(authenticator.is_address_blocked(LoginKind::Xmpp, client), expected);
        }
    }
}

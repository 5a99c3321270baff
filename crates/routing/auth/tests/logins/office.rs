//! Lockout behavior for an office behind a single IP address right after a migration, when no user has logged in yet
//! and some clients have stale passwords.

use auth::{ConnectionInfo, LoginKind, Settings};
use protocol::sasl::FailureCondition;
use storage::{NewAccount, OriginKind};

use crate::world::{HOUR, PASSWORD, World, address, fast_settings, summary, tls};

impl World {
    /// Creates the accounts `user0`, `user1`, and so on.
    async fn add_accounts(&self, count: u16, source: OriginKind) {
        let keys = self.authenticator.make_credentials(PASSWORD).await.unwrap();
        let names: Vec<String> = (0..count).map(|number| format!("user{number}")).collect();
        let new = names.iter().map(|name| NewAccount {
            source,
            ..NewAccount::open(self.host, name, &keys)
        });
        let ids = self.storage.accounts().add_many(&new.collect::<Vec<_>>()).await;
        assert!(ids.unwrap().iter().all(Option::is_some));
    }

    async fn log_in_user(&self, number: u16, password: &str, port: u16) -> Result<(), FailureCondition> {
        let (connection, name) = (ConnectionInfo { port, ..tls() }, format!("user{number}"));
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
async fn an_office_of_2000_logs_in_although_200_clients_have_an_old_password() {
    let world = World::new().await;
    world.add_accounts(2_000, OriginKind::Import).await;
    // The first 50 clients fail before any login has succeeded.
    let has_old_password = |number: &u16| *number < 50 || number.is_multiple_of(13);
    for number in 0..2_000 {
        if has_old_password(&number) {
            for port in 1..=3 {
                let refused = world.log_in_user(number, "old", port).await;
                assert_eq!(refused, Err(FailureCondition::NotAuthorized), "{number}");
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
async fn an_attacker_gets_more_tries_only_at_accounts_that_are_moving_in() {
    for (source, age, expected) in [
        (OriginKind::Administrator, 0, 20),
        (OriginKind::Import, 31 * 24 * HOUR, 20),
        (OriginKind::Import, 0, 100),
    ] {
        let world = World::new().await;
        world.add_accounts(150, source).await;
        world.clock.advance(age);
        assert_eq!(world.spray(0).await, expected, "{source:?} {age}");
    }
}

#[tokio::test]
async fn guesses_at_an_excused_account_are_limited_as_ever() {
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
async fn only_different_users_for_whom_an_administrator_answers_earn_more_tries() {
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
async fn a_whole_network_can_be_exempt() {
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
            let (authenticator, client) = (&world.authenticator, address(client));
            (0..20).for_each(|guess| authenticator.count_wrong_secret(LoginKind::Xmpp, client, &guess.to_string()));
            assert_eq!(authenticator.is_address_blocked(LoginKind::Xmpp, client), expected);
        }
    }
}

//! Contract tests for the `storage` crate, run against SQLite, PostgreSQL and MariaDB.
#![allow(clippy::unwrap_used, missing_docs)]

/// Generates one test per database engine for each listed function.
macro_rules! on_every_database {
    ($($story:ident),* $(,)?) => {
        on_every_database!(@module sqlite, Sqlite, $($story),*);
        on_every_database!(@module postgres, Postgres, $(#[ignore = "needs a database server"] $story),*);
        on_every_database!(@module mysql, Mysql, $(#[ignore = "needs a database server"] $story),*);
    };
    (@module $module:ident, $kind:ident, $($(#[$attribute:meta])? $story:ident),*) => {
        mod $module {$(
            #[test]
            $(#[$attribute])?
            fn $story() {
                crate::fixture::run(testkit::databases::Kind::$kind, |fixture| Box::pin(super::$story(fixture)));
            }
        )*}
    };
}

mod accounts;
mod acme;
mod administrators;
mod api_tokens;
mod archive;
mod audit;
mod backend_accounts;
mod backup;
mod backup_records;
mod blocklist;
mod bulk_accounts;
mod clock;
mod cluster;
mod compliance;
mod contact_removal;
mod correspondents;
mod devices;
mod dismissed_warnings;
mod failed_logins;
mod failures;
mod files;
mod fixture;
mod groups;
mod health;
mod held;
mod hibernation;
mod host_lifecycle;
mod integrations;
mod invitations;
mod journal;
mod locks;
mod log;
mod log_conditions;
mod logins;
mod lookalikes;
mod lost_commits;
mod node_history;
mod processes;
mod properties;
mod pubsub;
mod push_services;
mod registrations;
mod reported_warnings;
mod reports;
mod rollbacks;
mod room_members;
mod rooms;
mod roster;
mod schema;
mod second_factors;
mod self_tests;
mod server_settings;
mod statistics;
mod tokens;
mod traces;
mod xml;

use fixture::Fixture;

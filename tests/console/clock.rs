//! Clock jump protection: a server that starts 400 days after its database was last used must not expire archives until
//! an owner confirms the date.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use serde_json::json;
use storage::{Clock, Credentials, Options, Storage, StoredMessage, SystemClock};
use testkit::databases::{Kind, fresh};
use tests::support::process::DOMAIN;

use crate::fixture::{self, Fixture, OTHER, eventually};

struct LongAgo;

impl Clock for LongAgo {
    fn now(&self) -> jiff::Timestamp {
        storage::earlier(SystemClock.now(), storage::days(400))
    }
}

#[tokio::test]
async fn archives_are_kept_until_owner_confirms_date() -> Result<()> {
    let confirm_methods: [fn(&Fixture, &str); 3] = [
        |fixture, date| assert!(fixture.hearth(&["clock", "confirm", date]).is_ok()),
        |fixture, date| {
            fixture
                .api_client("owner", &["owner"])
                .post("/clock/confirm", &json!({ "date": date }))
                .is(204);
        },
        |fixture, date| {
            let mut owner = fixture.logged_in("owner");
            owner.get("/jobs").says(200, "Confirm date");
            owner
                .post("/jobs", "/jobs/confirm-date", &[("date", date)])
                .confirms("/jobs", "The date was confirmed.");
        },
    ];
    for confirm in confirm_methods {
        let database = fresh(Kind::Sqlite).await?;
        let options = Options {
            clock: Arc::new(LongAgo),
            ..Options::new(database.url())
        };
        let storage = Storage::open(&options).await?;
        let host = storage.hosts().seed(&[DOMAIN, OTHER]).await?[0].id;
        let account = storage
            .accounts()
            .create(host, "juliet", &Credentials::default())
            .await?;
        let account = account.context("the name is taken")?;
        let log = storage.log();
        let id = log.next_id();
        log.append(StoredMessage::archived(account, id, "romeo@localhost", "<message/>"))?
            .await?;

        let home = fixture::home()?.with("HEARTH_DATABASE__URL", database.url());
        let fixture = Fixture::from_home(home, Some(database))?;
        let retention_job = || {
            let jobs = fixture.hearth(&["job", "list"]).unwrap_or_default();
            let line = jobs.lines().find(|line| line.starts_with("Delete expired messages"));
            line.unwrap_or(" -").to_owned()
        };
        let is_warned = || {
            fixture
                .hearth(&["warning", "list"])
                .is_ok_and(|list| list.contains("hearth clock confirm"))
        };
        eventually(|| !retention_job().ends_with(" -"))?;
        assert!(fixture.hearth(&["clock", "confirm", "2020-01-01"]).is_err());
        assert!(log.get(account.into(), id).await?.is_some(), "the archive was deleted");
        eventually(is_warned)?;

        confirm(&fixture, &SystemClock.now().strftime("%Y-%m-%d").to_string());
        eventually(|| retention_job().contains("deleted messages: 1") && !is_warned())?;
    }
    Ok(())
}

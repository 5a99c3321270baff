//! Tests for the list of scheduled jobs.

use anyhow::Result;

use crate::fixture::{Fixture, eventually};

#[test]
fn jobs_are_listed_with_their_last_results_and_failures_come_first() -> Result<()> {
    let mut fixture = Fixture::start()?;
    let line = |fixture: &Fixture, job: &str| {
        let jobs = fixture.hearth(&["job", "list"]).unwrap_or_default();
        jobs.lines()
            .find(|line| line.starts_with(job))
            .unwrap_or_default()
            .to_owned()
    };
    eventually(|| line(&fixture, "Prune the audit log").ends_with(" done"))?;
    assert!(
        line(&fixture, "Create backups").ends_with(" -"),
        "a disabled job must have no result"
    );

    for (name, value) in [("backup.directory", "/dev/null/backups"), ("backup.interval_days", "1")] {
        fixture.hearth(&["property", "set", name, value])?;
    }
    // Restart, because jobs run at startup.
    fixture.server = fixture.server.stop()?.0.start()?;
    eventually(|| line(&fixture, "Create backups").contains("FAILED: failed to create /dev/null/backups"))?;
    let page = fixture.logged_in("owner").get("/jobs");
    let first = page.body.split("<tr>").nth(2).unwrap_or_default();
    assert!(
        first.contains("Create backups") && first.contains("failed to create /dev/null/backups"),
        "{first}"
    );
    Ok(())
}

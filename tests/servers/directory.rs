//! A virtual host backed by OpenLDAP or Active Directory. `HEARTH_DIRECTORY_PEOPLE` sets the number of generated users.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use protocol::{Element, Jid};
use serde_json::Value;
use testkit::{
    client::{Client, Connect},
    sm_client::condition,
};
use tests::support::process::{DOMAIN, Server};
use tokio::{task::block_in_place, time::sleep};

use crate::{
    people::{PASSWORD, POLL_INTERVAL},
    samba::Samba,
    slapd::Slapd,
};

/// Password for the bind account.
pub(crate) const READER_PASSWORD: &str = "reader-secret";
/// Password shared by all directory users.
pub(crate) const SECRET: &str = "wonderland";
/// Username, given name and family name. The `team` group contains Ben and O'Brien, and `staff` contains Ann and
/// `team`.
pub(crate) const PEOPLE: [[&str; 3]; 8] = [
    ["ann", "Ann", "Archer"],
    ["ben", "Ben", "Stone"],
    ["dana", "Dana", "Scully"],
    ["o'brien", "Miles", "Obrien"],
    ["jo anne", "Jo", "Anne"],
    ["straße", "Else", "Strasse"],
    ["kim@corp.example", "Kim", "Corp"],
    ["lee@localhost", "Lee", "Local"],
];

/// An LDAP server populated with [`PEOPLE`].
pub(crate) trait Directory {
    /// Number of additional users specific to this implementation.
    const OTHER_PEOPLE: usize;
    /// Additional groups that Ann belongs to, each paired with the other member's localpart.
    const GROUPS_OF_ANN: &[(&str, &str)];
    /// The attribute and value that mark a user as disabled.
    const DISABLED: (&str, &str);

    /// Returns the arguments for `hearth auth-backend set`.
    fn settings(&self) -> Vec<String>;
    /// Replaces attributes on a user's entry.
    async fn replace(&self, name: &str, values: &[(&str, &str)]) -> Result<()>;
    async fn delete(&self, name: &str) -> Result<()>;
    /// Kills the server, keeping its data.
    fn stop(&mut self);
    /// Starts the server again at the same URL.
    async fn restart(&mut self) -> Result<()>;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openldap_has_the_accounts() -> Result<()> {
    // Exceed OpenLDAP's size limit for a single search.
    let people = further_people(700);
    story(Slapd::start(people).await?, people).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_directory_has_the_accounts() -> Result<()> {
    let people = further_people(1);
    story(Samba::start(people).await?, people).await
}

fn further_people(default: usize) -> usize {
    std::env::var("HEARTH_DIRECTORY_PEOPLE").map_or(default, |count| count.parse().unwrap())
}

async fn story<D: Directory>(directory: D, further_people: usize) -> Result<()> {
    let mut office = Office {
        server: Server::start()?,
        directory,
    };
    for name in ["ben", "carol"] {
        office.server.home().add_account(name, PASSWORD)?;
    }
    office.add_source().await?;
    let report = office.compare()?;
    assert_eq!(
        report["people_count"],
        PEOPLE.len() + D::OTHER_PEOPLE + further_people,
        "{report}"
    );
    assert_eq!(report["is_complete"], true);

    office.everybody_logs_in_with_the_password_of_the_directory().await;
    let mut ann = office.log_in("ann", SECRET).await.unwrap();
    office.somebody_who_has_never_logged_in_can_be_reached(&mut ann).await;
    office.colleagues_are_in_the_roster_with_their_names(&mut ann).await;
    office.changes_end_sessions_and_rename_people(&mut ann).await?;
    office.the_directory_goes_away_and_comes_back(&mut ann).await
}

struct Office<D> {
    server: Server,
    directory: D,
}

impl<D: Directory> Office<D> {
    /// Adds the backend and waits for its first sync, checking that logins work in the meantime.
    async fn add_source(&self) -> Result<()> {
        let settings = self.directory.settings();
        let mut command = vec!["auth-backend", "set", DOMAIN, "ldap", "--file", "bind_password=-"];
        command.extend(settings.iter().map(String::as_str));
        self.hearth(&command, &format!("{READER_PASSWORD}\n"))?;
        // Wait for the server to pick up the backend, at which point it only offers PLAIN.
        while self.connect().open(DOMAIN).await.1.to_xml().contains("SCRAM") {
            sleep(POLL_INTERVAL).await;
        }
        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        loop {
            let login_began = Instant::now();
            assert_eq!(
                self.log_in("ann", SECRET).await.err(),
                None,
                "{}",
                self.server.home().log()
            );
            slowest = slowest.max(login_began.elapsed());
            let log = self.server.home().log();
            ensure!(!log.contains("a comparison was not complete"), "{log}");
            if log.contains("a source has new people") {
                println!(
                    "first sync: {:?}; slowest concurrent login: {slowest:?}",
                    began.elapsed()
                );
                return Ok(());
            }
            sleep(10 * POLL_INTERVAL).await;
        }
    }

    async fn everybody_logs_in_with_the_password_of_the_directory(&self) {
        let refused = Some("not-authorized");
        for (name, password, expected) in [
            (r"o\27brien", SECRET, None),
            (r"jo\20anne", SECRET, None),
            ("straße", SECRET, None),
            (r"kim\40corp.example", SECRET, None),
            ("lee", SECRET, None),
            ("ben", SECRET, None),
            ("carol", PASSWORD, None),
            ("ben", PASSWORD, refused),
            ("kim", SECRET, refused),
            ("p0", PASSWORD, refused),
            ("an*", SECRET, refused),
            ("x)(cn=ann*", SECRET, refused),
        ] {
            assert_eq!(self.log_in(name, password).await.err().as_deref(), expected, "{name}");
        }
    }

    async fn somebody_who_has_never_logged_in_can_be_reached(&self, ann: &mut Client) {
        ann.send(format!(
            "<message to='dana@{DOMAIN}' type='chat'><body>Welcome</body></message>"
        ))
        .await;
        assert_has(&vcard(ann, "dana").await, "<FN>Dana Scully</FN>");
        assert_has(&search(ann, "Scully").await, "dana@");
        let mut dana = self.log_in("dana", SECRET).await.unwrap();
        dana.available().await;
        assert_has(&dana.message().await.to_xml(), "Welcome");
    }

    async fn colleagues_are_in_the_roster_with_their_names(&self, ann: &mut Client) {
        for (group, name) in [("staff", "ben"), ("staff", r"o\27brien")]
            .iter()
            .chain(D::GROUPS_OF_ANN)
        {
            assert_has(&contact(ann, name).await, &format!("<group>{group}</group>"));
        }
        assert_has(&contact(ann, "ben").await, "Ben Stone");
        assert_eq!(contact(ann, "dana").await, "");
    }

    async fn changes_end_sessions_and_rename_people(&self, ann: &mut Client) -> Result<()> {
        assert_has(&search(ann, "Stone").await, "ben@");
        let mut leaving = Vec::new();
        for name in [r"o\27brien", "dana"] {
            leaving.push((name, self.log_in(name, SECRET).await.unwrap()));
        }
        self.directory
            .replace("ben", &[("displayName", "Ben Rivers"), ("sn", "Rivers")])
            .await?;
        self.directory.replace("o'brien", &[D::DISABLED]).await?;
        self.directory.delete("dana").await?;
        let began = Instant::now();
        let report = self.compare()?;
        println!("subsequent sync: {:?}", began.elapsed());
        assert_has(&report["left_out"].to_string(), "o'brien");

        for (name, mut client) in leaving {
            assert_has(&client.end().await.expect("a stream error").to_xml(), "not-authorized");
            assert_eq!(self.log_in(name, SECRET).await.err().as_deref(), Some("not-authorized"));
        }
        assert_eq!(contact(ann, r"o\27brien").await, "");
        assert_has(&contact(ann, "ben").await, "Ben Rivers");
        assert_has(&vcard(ann, "ben").await, "<FN>Ben Rivers</FN>");
        assert_has(&search(ann, "Rivers").await, "ben@");
        for name in ["Stone", "Scully"] {
            assert!(!search(ann, name).await.contains("<item"), "{name}");
        }
        Ok(())
    }

    async fn the_directory_goes_away_and_comes_back(&mut self, ann: &mut Client) -> Result<()> {
        let warning = format!("the source ldap of {DOMAIN} is not responding");
        self.directory.stop();
        for _ in 0..3 {
            assert_eq!(
                self.log_in("ben", SECRET).await.err().as_deref(),
                Some("temporary-auth-failure")
            );
        }
        assert!(self.log_in("carol", PASSWORD).await.is_ok());
        let error = self.compare().unwrap_err().to_string();
        assert_has(&error, "cannot connect to ldap://");
        assert_has(&error, " (node ");
        while !self.hearth(&["warning", "list"], "")?.contains(&warning) {
            sleep(POLL_INTERVAL).await;
        }
        assert_has(&contact(ann, "ben").await, "Ben Rivers");
        let logged = self
            .server
            .home()
            .log()
            .matches("a source of accounts does not answer")
            .count();
        assert!(
            (1..=2).contains(&logged),
            "only the first and the tenth failure are logged: {logged}"
        );

        self.directory.restart().await?;
        assert!(self.log_in("ben", SECRET).await.is_ok());
        self.compare()?;
        while self.hearth(&["warning", "list"], "")?.contains("the source ldap") {
            sleep(POLL_INTERVAL).await;
        }
        assert_has(&contact(ann, "ben").await, "Ben Rivers");
        Ok(())
    }

    /// Runs a sync and returns its report. Fails if the sync reports problems.
    fn compare(&self) -> Result<Value> {
        loop {
            let command = ["auth-backend", "sync", DOMAIN, "ldap", "--json", "--wait-secs=55"];
            let report: Value = serde_json::from_str(&self.hearth(&command, "")?)?;
            // A null report means that an earlier sync used up the wait, so retry.
            if !report.is_null() {
                return Ok(report);
            }
        }
    }

    fn hearth(&self, arguments: &[&str], input: &str) -> Result<String> {
        block_in_place(|| self.server.home().hearth(arguments, input))
    }

    fn connect(&self) -> Connect {
        Connect::DirectTls(self.server.addresses().c2s_tls)
    }

    /// Logs in with PLAIN, returning the SASL condition on failure.
    async fn log_in(&self, name: &str, password: &str) -> Result<Client, String> {
        let jid: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
        match self.connect().log_in_plain(&jid, password).await {
            Ok(unbound) => Ok(unbound.bind("desk").await.unwrap()),
            Err(failure) => Err(condition(&failure).to_owned()),
        }
    }
}

async fn vcard(client: &mut Client, name: &str) -> String {
    client
        .ask("get", Some(&format!("{name}@{DOMAIN}")), "<vCard xmlns='vcard-temp'/>")
        .await
        .to_xml()
}

async fn search(client: &mut Client, family_name: &str) -> String {
    let query = format!("<query xmlns='jabber:iq:search'><last>{family_name}</last></query>");
    let answer = client.ask("set", Some(DOMAIN), &query).await;
    assert_eq!(answer.get("type"), Some("result"), "{}", answer.to_xml());
    answer.to_xml()
}

/// Returns the roster item for a localpart as XML, or an empty string if there is none.
async fn contact(client: &mut Client, name: &str) -> String {
    let answer = client.ask("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    let mut items = answer.find("query", protocol::ns::ROSTER).unwrap().elements();
    let item = items.find(|item| item.get("jid") == Some(&format!("{name}@{DOMAIN}")));
    item.map(Element::to_xml).unwrap_or_default()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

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
    samba::Samba,
    slapd::Slapd,
    users::{PASSWORD, POLL_INTERVAL},
};

/// Password for the bind account.
pub(crate) const READER_PASSWORD: &str = "reader-secret";
/// Password shared by all directory users.
pub(crate) const USER_PASSWORD: &str = "wonderland";
/// Username, given name and family name. The `team` group contains Ben and O'Brien, and `staff` contains Ann and
/// `team`.
pub(crate) const USERS: [[&str; 3]; 8] = [
    ["ann", "Ann", "Archer"],
    ["ben", "Ben", "Stone"],
    ["dana", "Dana", "Scully"],
    ["o'brien", "Miles", "Obrien"],
    ["jo anne", "Jo", "Anne"],
    ["straße", "Else", "Strasse"],
    ["kim@corp.example", "Kim", "Corp"],
    ["lee@localhost", "Lee", "Local"],
];

/// An LDAP server populated with [`USERS`].
pub(crate) trait Directory {
    /// Number of additional users specific to this implementation.
    const EXTRA_USERS: usize;
    /// Additional groups that Ann belongs to, each paired with the other member's localpart.
    const EXTRA_GROUPS: &[(&str, &str)];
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
async fn openldap_works_as_auth_backend() -> Result<()> {
    // Exceed OpenLDAP's size limit for a single search.
    let users = generated_user_count(700);
    story(Slapd::start(users).await?, users).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_directory_works_as_auth_backend() -> Result<()> {
    let users = generated_user_count(1);
    story(Samba::start(users).await?, users).await
}

fn generated_user_count(default: usize) -> usize {
    std::env::var("HEARTH_DIRECTORY_PEOPLE").map_or(default, |count| count.parse().unwrap())
}

async fn story<D: Directory>(directory: D, generated_users: usize) -> Result<()> {
    let mut office = Office {
        server: Server::start()?,
        directory,
    };
    for name in ["ben", "carol"] {
        office.server.home().add_account(name, PASSWORD)?;
    }
    office.add_backend().await?;
    let report = office.sync()?;
    assert_eq!(
        report["people_count"],
        USERS.len() + D::EXTRA_USERS + generated_users,
        "{report}"
    );
    assert_eq!(report["is_complete"], true);

    office.check_directory_passwords().await;
    let mut ann = office.log_in("ann", USER_PASSWORD).await.unwrap();
    office.check_user_is_reachable_before_first_login(&mut ann).await;
    office.check_shared_roster(&mut ann).await;
    office.check_sync_revokes_and_renames_users(&mut ann).await?;
    office.check_outage_and_recovery(&mut ann).await
}

struct Office<D> {
    server: Server,
    directory: D,
}

impl<D: Directory> Office<D> {
    /// Adds the backend and waits for its first sync, checking that logins work in the meantime.
    async fn add_backend(&self) -> Result<()> {
        let settings = self.directory.settings();
        let mut command = vec!["auth-backend", "set", DOMAIN, "ldap", "--file", "bind_password=-"];
        command.extend(settings.iter().map(String::as_str));
        self.hearth(&command, &format!("{READER_PASSWORD}\n"))?;
        // Wait for the server to pick up the backend, at which point it only offers PLAIN.
        while self.connect().open(DOMAIN).await.1.to_xml().contains("SCRAM") {
            sleep(POLL_INTERVAL).await;
        }
        let start = Instant::now();
        let mut slowest = Duration::ZERO;
        loop {
            let login_start = Instant::now();
            assert_eq!(
                self.log_in("ann", USER_PASSWORD).await.err(),
                None,
                "{}",
                self.server.home().log()
            );
            slowest = slowest.max(login_start.elapsed());
            let log = self.server.home().log();
            ensure!(!log.contains("backend sync was incomplete"), "{log}");
            if log.contains("found new users in the backend") {
                println!(
                    "first sync: {:?}; slowest concurrent login: {slowest:?}",
                    start.elapsed()
                );
                return Ok(());
            }
            sleep(10 * POLL_INTERVAL).await;
        }
    }

    async fn check_directory_passwords(&self) {
        let rejected = Some("not-authorized");
        for (name, password, expected) in [
            (r"o\27brien", USER_PASSWORD, None),
            (r"jo\20anne", USER_PASSWORD, None),
            ("straße", USER_PASSWORD, None),
            (r"kim\40corp.example", USER_PASSWORD, None),
            ("lee", USER_PASSWORD, None),
            ("ben", USER_PASSWORD, None),
            ("carol", PASSWORD, None),
            ("ben", PASSWORD, rejected),
            ("kim", USER_PASSWORD, rejected),
            ("p0", PASSWORD, rejected),
            ("an*", USER_PASSWORD, rejected),
            ("x)(cn=ann*", USER_PASSWORD, rejected),
        ] {
            assert_eq!(self.log_in(name, password).await.err().as_deref(), expected, "{name}");
        }
    }

    async fn check_user_is_reachable_before_first_login(&self, ann: &mut Client) {
        ann.send(format!(
            "<message to='dana@{DOMAIN}' type='chat'><body>Welcome</body></message>"
        ))
        .await;
        assert_contains(&vcard(ann, "dana").await, "<FN>Dana Scully</FN>");
        assert_contains(&search(ann, "Scully").await, "dana@");
        let mut dana = self.log_in("dana", USER_PASSWORD).await.unwrap();
        dana.send_initial_presence().await;
        assert_contains(&dana.message().await.to_xml(), "Welcome");
    }

    async fn check_shared_roster(&self, ann: &mut Client) {
        for (group, name) in [("staff", "ben"), ("staff", r"o\27brien")]
            .iter()
            .chain(D::EXTRA_GROUPS)
        {
            assert_contains(&contact(ann, name).await, &format!("<group>{group}</group>"));
        }
        assert_contains(&contact(ann, "ben").await, "Ben Stone");
        assert_eq!(contact(ann, "dana").await, "");
    }

    async fn check_sync_revokes_and_renames_users(&self, ann: &mut Client) -> Result<()> {
        assert_contains(&search(ann, "Stone").await, "ben@");
        let mut leaving = Vec::new();
        for name in [r"o\27brien", "dana"] {
            leaving.push((name, self.log_in(name, USER_PASSWORD).await.unwrap()));
        }
        self.directory
            .replace("ben", &[("displayName", "Ben Rivers"), ("sn", "Rivers")])
            .await?;
        self.directory.replace("o'brien", &[D::DISABLED]).await?;
        self.directory.delete("dana").await?;
        let start = Instant::now();
        let report = self.sync()?;
        println!("subsequent sync: {:?}", start.elapsed());
        assert_contains(&report["left_out"].to_string(), "o'brien");

        for (name, mut client) in leaving {
            assert_contains(
                &client.wait_for_close().await.expect("a stream error").to_xml(),
                "not-authorized",
            );
            assert_eq!(
                self.log_in(name, USER_PASSWORD).await.err().as_deref(),
                Some("not-authorized")
            );
        }
        assert_eq!(contact(ann, r"o\27brien").await, "");
        assert_contains(&contact(ann, "ben").await, "Ben Rivers");
        assert_contains(&vcard(ann, "ben").await, "<FN>Ben Rivers</FN>");
        assert_contains(&search(ann, "Rivers").await, "ben@");
        for name in ["Stone", "Scully"] {
            assert!(!search(ann, name).await.contains("<item"), "{name}");
        }
        Ok(())
    }

    async fn check_outage_and_recovery(&mut self, ann: &mut Client) -> Result<()> {
        let warning = format!("the authentication backend ldap on {DOMAIN} is not responding");
        self.directory.stop();
        for _ in 0..3 {
            assert_eq!(
                self.log_in("ben", USER_PASSWORD).await.err().as_deref(),
                Some("temporary-auth-failure")
            );
        }
        assert!(self.log_in("carol", PASSWORD).await.is_ok());
        let error = self.sync().unwrap_err().to_string();
        assert_contains(&error, "failed to connect to ldap://");
        assert_contains(&error, " (node ");
        while !self.hearth(&["warning", "list"], "")?.contains(&warning) {
            sleep(POLL_INTERVAL).await;
        }
        assert_contains(&contact(ann, "ben").await, "Ben Rivers");
        let logged = self
            .server
            .home()
            .log()
            .matches("authentication backend is not responding")
            .count();
        assert!(
            (1..=2).contains(&logged),
            "only the first and the tenth failure are logged: {logged}"
        );

        self.directory.restart().await?;
        assert!(self.log_in("ben", USER_PASSWORD).await.is_ok());
        self.sync()?;
        while self.hearth(&["warning", "list"], "")?.contains("backend ldap") {
            sleep(POLL_INTERVAL).await;
        }
        assert_contains(&contact(ann, "ben").await, "Ben Rivers");
        Ok(())
    }

    /// Runs a sync and returns its report. Fails if the sync reports problems.
    fn sync(&self) -> Result<Value> {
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
        .send_iq("get", Some(&format!("{name}@{DOMAIN}")), "<vCard xmlns='vcard-temp'/>")
        .await
        .to_xml()
}

async fn search(client: &mut Client, family_name: &str) -> String {
    let query = format!("<query xmlns='jabber:iq:search'><last>{family_name}</last></query>");
    let response = client.send_iq("set", Some(DOMAIN), &query).await;
    assert_eq!(response.get("type"), Some("result"), "{}", response.to_xml());
    response.to_xml()
}

/// Returns the roster item for a localpart as XML, or an empty string if there is none.
async fn contact(client: &mut Client, name: &str) -> String {
    let response = client.send_iq("get", None, "<query xmlns='jabber:iq:roster'/>").await;
    let mut items = response.find("query", protocol::ns::ROSTER).unwrap().elements();
    let item = items.find(|item| item.get("jid") == Some(&format!("{name}@{DOMAIN}")));
    item.map_or_default(Element::to_xml)
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

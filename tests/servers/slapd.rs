//! Runs Debian's OpenLDAP server with its default size limit of 500 entries per search.

use std::{
    collections::HashSet,
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ldap3::{Ldap, LdapConnAsync, Mod};
use tempfile::TempDir;
use tests::support::{
    child::{self, Guarded},
    ports,
};
use tokio::{task::block_in_place, time::sleep};

use crate::{
    directory::{Directory, READER_PASSWORD, USER_PASSWORD, USERS},
    users::POLL_INTERVAL,
};

/// Timeout for startup and for loading the entries.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of log lines to include in errors.
const LOG_LINES: usize = 40;

const USERS_DN: &str = "ou=people,dc=example,dc=org";

/// Fixed entries. Mary's DN deliberately appears with two different escapes.
const ENTRIES: &str = r"dn: dc=example,dc=org
objectClass: domain
dc: example

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit
ou: people

dn: cn=Smith\2C Mary,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: mary
cn: Smith, Mary
sn: Smith

dn: cn=team,dc=example,dc=org
objectClass: groupOfNames
cn: team
member: uid=ben,ou=people,dc=example,dc=org
member: uid=o'brien,ou=people,dc=example,dc=org

dn: cn=staff,dc=example,dc=org
objectClass: groupOfNames
cn: staff
member: uid=ann,ou=people,dc=example,dc=org
member: cn=team,dc=example,dc=org

dn: cn=unique,dc=example,dc=org
objectClass: groupOfUniqueNames
cn: unique
uniqueMember: uid=ann,ou=people,dc=example,dc=org
uniqueMember: cn=Smith\, Mary,ou=people,dc=example,dc=org

dn: cn=posix,dc=example,dc=org
objectClass: posixGroup
cn: posix
gidNumber: 100
memberUid: ann
memberUid: jo anne

dn: cn=reader,dc=example,dc=org
objectClass: organizationalRole
objectClass: simpleSecurityObject
cn: reader
";

/// A `slapd` process and its database.
pub(crate) struct Slapd {
    /// Declared first so that the process is killed before its files are removed.
    process: Option<Guarded>,
    directory: TempDir,
    pub(crate) url: String,
}

impl Slapd {
    /// Starts a server with the given number of generated users, named `p0`, `p1`, …
    pub(crate) async fn start(users: usize) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("slapd.").tempdir()?;
        let path = directory.path();
        let file = path.join("slapd.conf");
        let ldif = path.join("entries.ldif");
        fs::create_dir(path.join("data"))?;
        fs::write(&file, configuration(path))?;
        let named = USERS
            .iter()
            .map(|[name, given, family]| user_entry(name, given, family));
        let generated = (0..users).map(|number| user_entry(&format!("p{number}"), "Person", &number.to_string()));
        let users: String = generated.chain(named).collect();
        fs::write(&ldif, format!("{ENTRIES}userPassword: {READER_PASSWORD}\n{users}"))?;
        let mut add = child::bounded(testenv::programs::find("slapadd")?, START_TIMEOUT);
        add.arg("-q").arg("-f").arg(&file).arg("-l").arg(&ldif);
        block_in_place(|| child::run(&mut add, ""))
            .context("failed to run slapadd; run `cargo xtask test --full` to install Debian's slapd package")?;
        let mut slapd = Self {
            process: None,
            directory,
            url: format!("ldap://127.0.0.1:{}", ports::reserve()?),
        };
        slapd.restart().await?;
        Ok(slapd)
    }

    async fn as_administrator(&self) -> Result<Ldap> {
        let (connection, mut ldap) = LdapConnAsync::new(&self.url).await?;
        tokio::spawn(connection.drive());
        ldap.simple_bind("cn=admin,dc=example,dc=org", "admin-secret")
            .await?
            .success()?;
        Ok(ldap)
    }
}

impl Directory for Slapd {
    /// Mary, who is defined in `ENTRIES`.
    const EXTRA_USERS: usize = 1;
    const EXTRA_GROUPS: &[(&str, &str)] = &[("unique", "mary"), ("posix", r"jo\20anne")];
    const DISABLED: (&str, &str) = ("shadowExpire", "1");

    fn settings(&self) -> Vec<String> {
        vec![
            format!("url={}", self.url),
            format!("base_dn={USERS_DN}"),
            "group_base_dn=dc=example,dc=org".to_owned(),
            "bind_dn=cn=reader,dc=example,dc=org".to_owned(),
        ]
    }

    async fn replace(&self, name: &str, values: &[(&str, &str)]) -> Result<()> {
        let changes = values
            .iter()
            .map(|&(name, value)| Mod::Replace(name, HashSet::from([value])));
        let mut ldap = self.as_administrator().await?;
        ldap.modify(&format!("uid={name},{USERS_DN}"), changes.collect())
            .await?
            .success()?;
        Ok(())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        let mut ldap = self.as_administrator().await?;
        ldap.delete(&format!("uid={name},{USERS_DN}")).await?.success()?;
        Ok(())
    }

    fn stop(&mut self) {
        self.process = None;
    }

    async fn restart(&mut self) -> Result<()> {
        let path = self.directory.path();
        let start = Instant::now();
        let mut command = Command::new(testenv::programs::find("slapd")?);
        // `-d` keeps slapd in the foreground.
        command
            .arg("-f")
            .arg(path.join("slapd.conf"))
            .args(["-d", "0", "-h", &self.url]);
        self.process = Some(block_in_place(|| Guarded::spawn(&mut command, &path.join("log")))?);
        while self.as_administrator().await.is_err() {
            let log = child::last_lines(&path.join("log"), LOG_LINES);
            ensure!(start.elapsed() < START_TIMEOUT, "slapd is not listening:\n{log}");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn user_entry(name: &str, given: &str, family: &str) -> String {
    format!(
        "
dn: uid={name},{USERS_DN}
objectClass: inetOrgPerson
objectClass: shadowAccount
uid: {name}
cn: {given} {family}
givenName: {given}
sn: {family}
userPassword: {USER_PASSWORD}
"
    )
}

fn configuration(path: &Path) -> String {
    let path = path.display();
    format!(
        "\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
database mdb
suffix dc=example,dc=org
rootdn cn=admin,dc=example,dc=org
rootpw admin-secret
directory {path}/data
maxsize 268435456
index objectClass,cn,uid eq
access to attrs=userPassword by anonymous auth by * none
access to * by dn.exact=cn=reader,dc=example,dc=org read by * none
"
    )
}

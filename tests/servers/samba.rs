//! Runs Debian's Samba as an Active Directory domain controller with only LDAP enabled. Requires root.
//!
//! All entries live under `CN=Users`. The generated users `p0`, `p1`, … have no password, and the first 5,000 belong to
//! the `many` group.

use std::{
    fs,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tests::support::{
    child::{self, Guarded},
    random::Random,
};
use tokio::{task::block_in_place, time::sleep};

use crate::{
    directory::{Directory, READER_PASSWORD, USER_PASSWORD, USERS},
    users::POLL_INTERVAL,
};

const BASE_DN: &str = "DC=example,DC=org";
/// The bind account, which is an unprivileged user.
const BIND_DN: &str = "CN=reader,CN=Users,DC=example,DC=org";

/// Samba's LDAP port is fixed, so each instance gets its own loopback address.
const PORT: u16 = 389;
/// Timeout for provisioning the domain, sufficient for 20,000 users.
const PROVISION_TIMEOUT: Duration = Duration::from_secs(900);
/// Timeout for startup and for each modification.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of log lines to include in errors.
const LOG_LINES: usize = 40;

/// Provisioning script. Unlike `samba-tool`, it skips file ACLs and adds all users in one transaction.
const PROVISION: &str = r#"
import json, logging, sys
from samba.auth import system_session
from samba.dsdb import DS_DOMAIN_FUNCTION_2008_R2
from samba.provision import provision

path, count, password, named, secret = sys.argv[1:]
database = provision(
    logging.getLogger(), system_session(), smbconf=f"{path}/smb.conf", targetdir=path, realm="EXAMPLE.ORG",
    domain="EXAMPLE", hostname="dc", serverrole="dc", dns_backend="NONE", dom_for_fun_level=DS_DOMAIN_FUNCTION_2008_R2,
    batch_mode=True,
).samdb
users = f"CN=Users,{database.domain_dn()}"
people = [f"CN=p{number},{users}" for number in range(int(count))]
database.set_pwdProperties("0")
database.set_minPwdLength("0")
database.newuser("reader", password)
database.transaction_start()
for number, dn in enumerate(people):
    name = f"p{number}"
    database.add({
        "dn": dn, "objectClass": "user", "sAMAccountName": name, "userPrincipalName": f"{name}@example.org",
        "givenName": "Person", "sn": str(number), "displayName": f"Person {number}", "mail": f"{name}@example.org",
        # NORMAL_ACCOUNT and PASSWD_NOTREQD.
        "userAccountControl": "544",
    })
for name, given, family in json.loads(named):
    database.add({
        "dn": f"CN={name},{users}", "objectClass": "user", "sAMAccountName": name, "givenName": given, "sn": family,
        "displayName": f"{given} {family}", "unicodePwd": f'"{secret}"'.encode("utf-16-le"), "userAccountControl": "512",
    })
inside = lambda *names: [f"CN={name},{users}" for name in names]
for name, members in [("many", people[:5000]), ("team", inside("ben", "o'brien")), ("staff", inside("ann", "team"))]:
    database.add({"dn": f"CN={name},{users}", "objectClass": "group", "sAMAccountName": name, "member": members})
database.transaction_commit()
"#;

/// A domain controller. Changes go straight to its database, so they also work while it is stopped.
pub(crate) struct Samba {
    /// Declared first so that the process is killed before its files are removed.
    process: Option<Guarded>,
    directory: TempDir,
    address: Ipv4Addr,
}

impl Samba {
    /// Provisions the domain with the given number of generated users and starts the server.
    pub(crate) async fn start(users: usize) -> Result<Self> {
        let mut samba = Self {
            process: None,
            directory: tempfile::Builder::new().prefix("samba.").tempdir()?,
            address: random_loopback_address()?,
        };
        let path = samba.directory.path();
        fs::write(samba.file("smb.conf"), configuration(path, samba.address))?;
        let mut provision = child::bounded("/usr/bin/python3", PROVISION_TIMEOUT);
        provision.arg("-").arg(path).arg(users.to_string()).arg(READER_PASSWORD);
        provision.arg(serde_json::to_string(&USERS)?).arg(USER_PASSWORD);
        block_in_place(|| child::run(&mut provision, PROVISION))
            .context("failed to provision Samba; run `cargo xtask test --full` to install the Debian packages")?;
        samba.restart().await?;
        Ok(samba)
    }

    /// Applies an LDIF change to a user's entry.
    fn modify(&self, name: &str, change: &str) -> Result<()> {
        let mut command = child::bounded("ldbmodify", COMMAND_TIMEOUT);
        command.arg("--configfile").arg(self.file("smb.conf"));
        command.arg("-H").arg(self.file("private/sam.ldb"));
        let ldif = format!("dn: CN={name},CN=Users,{BASE_DN}\n{change}\n");
        let printed = block_in_place(|| child::run(&mut command, &ldif))?;
        // `ldbmodify` silently skips malformed records.
        ensure!(printed.contains("Modified 1 "), "malformed LDIF:\n{ldif}");
        Ok(())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Directory for Samba {
    /// The DNS service account and the bind account. `Administrator` is not counted because the name is reserved.
    const EXTRA_USERS: usize = 2;
    const EXTRA_GROUPS: &[(&str, &str)] = &[];
    const DISABLED: (&str, &str) = ("userAccountControl", "514");

    fn settings(&self) -> Vec<String> {
        vec![
            format!("url=ldap://{}:{PORT}", self.address),
            format!("base_dn={BASE_DN}"),
            format!("group_base_dn={BASE_DN}"),
            format!("bind_dn={BIND_DN}"),
        ]
    }

    async fn replace(&self, name: &str, values: &[(&str, &str)]) -> Result<()> {
        let changes = values
            .iter()
            .map(|(name, value)| format!("replace: {name}\n{name}: {value}\n-\n"));
        self.modify(name, &format!("changetype: modify\n{}", changes.collect::<String>()))
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.modify(name, "changetype: delete")
    }

    fn stop(&mut self) {
        self.process = None;
    }

    async fn restart(&mut self) -> Result<()> {
        self.stop();
        let log = self.file("log");
        let mut command = Command::new(testenv::programs::find("samba")?);
        // Single-process mode leaves no orphans when killed.
        command.args(["--foreground", "--no-process-group", "--debug-stdout", "--model=single"]);
        command.arg("--configfile").arg(self.file("smb.conf"));
        let process = block_in_place(|| Guarded::spawn(&mut command, &log))?;
        let start = Instant::now();
        while TcpStream::connect((self.address, PORT)).is_err() {
            ensure!(
                process.wait_for_output(Duration::ZERO) && start.elapsed() < COMMAND_TIMEOUT,
                "Samba is not listening:\n{}",
                child::last_lines(&log, LOG_LINES)
            );
            sleep(POLL_INTERVAL).await;
        }
        self.process = Some(process);
        Ok(())
    }
}

fn random_loopback_address() -> Result<Ipv4Addr> {
    let mut random = Random::new(Random::fresh_seed());
    let mut octet = || u8::try_from(1 + random.below(254));
    Ok(Ipv4Addr::new(127, octet()?, octet()?, octet()?))
}

fn configuration(path: &Path, address: Ipv4Addr) -> String {
    let path = path.display();
    format!(
        "\
[global]
realm = EXAMPLE.ORG
workgroup = EXAMPLE
netbios name = DC
server role = active directory domain controller
server services = ldap
interfaces = {address}/8
bind interfaces only = yes
ldap server require strong auth = no
tls enabled = no
old password allowed period = 0
ldb:nosync = yes
private dir = {path}/private
binddns dir = {path}/dns
state directory = {path}/state
cache directory = {path}
lock directory = {path}
pid directory = {path}
ncalrpc dir = {path}/ncalrpc
winbindd socket directory = {path}/winbindd
log file = {path}/log
[sysvol]
path = {path}/state/sysvol
[netlogon]
path = {path}/state/sysvol/example.org/scripts
"
    )
}

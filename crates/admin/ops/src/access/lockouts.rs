//! Listing and clearing lockouts: IP addresses that are blocked or throttled after failed logins.

use std::{collections::HashMap, net::IpAddr};

use auth::{LimitedSource, LoginKind};
use i18n::quoted;
use storage::{AccountId, HostId};

use crate::operation::prelude::*;

/// Maximum number of IP addresses listed.
const MAX_LISTED_LOCKOUTS: usize = 500;
/// Maximum number of account IDs resolved to JIDs per listing.
const MAX_RESOLVED_JIDS: usize = 100;

/// List IP addresses that are blocked or throttled after failed logins.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListLockouts {}

/// IP addresses that are blocked or throttled after failed logins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LockoutList {
    /// Up to 500 lockouts.
    pub lockouts: Vec<Lockout>,
    /// Total number of lockouts, including those not listed.
    pub total: usize,
}

/// An IP address that is blocked or throttled after failed logins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lockout {
    /// An IPv4 address, or an IPv6 network.
    #[schema(example = "2001:db8::/64")]
    pub address: String,
    /// Login type that the lockout applies to.
    pub login: LockoutKind,
    /// Whether the IP address is blocked. Accounts that have logged in from it before are exempt.
    pub is_blocked: bool,
    /// Number of distinct accounts with failed logins, including nonexistent ones.
    pub accounts: u32,
    /// Accounts targeted by password guessing. Logins to them from this IP address are delayed or blocked.
    pub guessed: Vec<GuessedAccount>,
    /// When the lockout expires.
    pub until: Timestamp,
}

/// Login type. Each type is rate-limited separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LockoutKind {
    /// An XMPP client.
    Xmpp,
    /// The admin console.
    Console,
    /// The REST API.
    Api,
}

/// An account targeted by password guessing from one IP address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuessedAccount {
    /// Bare JID.
    pub jid: String,
    /// Number of distinct wrong passwords tried.
    pub guesses: u32,
}

impl Operation for ListLockouts {
    const NAME: &str = "lockout.list";
    const ROUTE: Route = Route::get("/lockouts");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = LockoutList;

    async fn run(self, cx: Call<'_>) -> Result<LockoutList, OpsError> {
        // Lockouts are only tracked in memory, so the server must be running.
        cx.clustering.require_running()?;
        let mut sources = cx.authenticator.limited_sources();
        let total = sources.len();
        sources.truncate(MAX_LISTED_LOCKOUTS);
        let guessed = sources.iter().flat_map(|limited| &limited.targeted_accounts);
        let accounts: Vec<AccountId> = guessed.map(|(account, _)| *account).take(MAX_RESOLVED_JIDS).collect();
        let jids = resolve_jids(cx, &accounts).await?;
        let lockouts = sources.iter().map(|limited| Lockout::new(limited, &jids));
        Ok(LockoutList {
            lockouts: lockouts.collect(),
            total,
        })
    }
}

impl Command for ListLockouts {
    fn print(&self, list: &LockoutList) -> Printout {
        let hidden = list.total.saturating_sub(list.lockouts.len());
        let note = (hidden > 0).then(|| counted(hidden, "more address is", "more addresses are") + " not listed");
        Printout::table(
            &list.lockouts,
            ["ADDRESS", "LOGIN", "STATE", "ACCOUNTS", "UNTIL"],
            table_row,
        )
        .with_note(note)
    }
}

fn table_row(lockout: &Lockout) -> [String; 5] {
    let kind = match lockout.login {
        LockoutKind::Xmpp => "chat",
        LockoutKind::Console => "console",
        LockoutKind::Api => "API",
    };
    let guessed = |account: &GuessedAccount| {
        let passwords = counted(account.guesses, "password", "passwords");
        format!("{} ({passwords})", account.jid)
    };
    let guessed: Vec<String> = lockout.guessed.iter().map(guessed).collect();
    [
        lockout.address.clone(),
        kind.to_owned(),
        if lockout.is_blocked { "blocked" } else { "delayed" }.to_owned(),
        if guessed.is_empty() {
            lockout.accounts.to_string()
        } else {
            format!("{}: {}", lockout.accounts, guessed.join(", "))
        },
        format_timestamp(lockout.until),
    ]
}

/// Clear an IP address's lockout on all nodes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ClearLockout {
    /// IP address or IPv6 network, such as 192.0.2.7 or 2001:db8::/64.
    pub address: String,
}

impl Operation for ClearLockout {
    const NAME: &str = "lockout.clear";
    const ROUTE: Route = Route::delete("/lockouts/{address}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.address).with_log(|actor, _, address| tracing::info!(%actor, address, "lockout cleared")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.clustering.require_running()?;
        for (node, result) in cx
            .clustering
            .live
            .clear_failed_logins(parse_address(&self.address)?)
            .await
        {
            result.map_err(|reason| OpsError::node_unreachable(node, reason))?;
        }
        Ok(())
    }
}

impl Command for ClearLockout {
    fn print(&self, (): &()) -> Printout {
        format!("{} can log in again", self.address).into()
    }
}

/// Resolves account IDs to bare JIDs, skipping deleted accounts.
async fn resolve_jids(cx: Call<'_>, accounts: &[AccountId]) -> Result<HashMap<AccountId, String>, OpsError> {
    let hosts = cx.storage.hosts().list().await?.into_iter();
    let domains: HashMap<HostId, String> = hosts.map(|host| (host.id, host.domain)).collect();
    let mut jids = HashMap::new();
    for id in accounts {
        if let Some(account) = cx.storage.accounts().get(*id).await?
            && let Some(domain) = domains.get(&account.host)
        {
            jids.insert(*id, format!("{}@{domain}", account.localpart));
        }
    }
    Ok(jids)
}

impl Lockout {
    fn new(limited: &LimitedSource, jids: &HashMap<AccountId, String>) -> Self {
        let network = limited.source.network;
        let guessed = limited.targeted_accounts.iter().filter_map(|(account, guesses)| {
            Some(GuessedAccount {
                jid: jids.get(account)?.clone(),
                guesses: *guesses,
            })
        });
        Self {
            address: match network {
                IpAddr::V4(address) => address.to_string(),
                IpAddr::V6(address) => format!("{address}/64"),
            },
            login: match limited.source.kind {
                LoginKind::Xmpp => LockoutKind::Xmpp,
                LoginKind::Console => LockoutKind::Console,
                LoginKind::Api => LockoutKind::Api,
            },
            is_blocked: limited.is_blocked,
            accounts: limited.accounts,
            guessed: guessed.collect(),
            until: limited.until,
        }
    }
}

/// Parses an IP address, with or without the `/64` suffix used in [`Lockout::address`].
fn parse_address(text: &str) -> Result<IpAddr, OpsError> {
    let address = text.trim();
    let address = address.strip_suffix("/64").unwrap_or(address);
    address
        .parse()
        .map_err(|_| OpsError::InvalidInput(text!("{address} is not an IP address", address = quoted(text))))
}

#[cfg(test)]
mod tests {
    use super::parse_address;

    #[test]
    fn parses_listed_address_formats() {
        for (text, expected) in [
            ("192.0.2.1", Some("192.0.2.1")),
            (" 2001:db8::/64 ", Some("2001:db8::")),
            ("2001:db8::7", Some("2001:db8::7")),
            ("192.0.2.0/24", None),
            ("office", None),
            ("", None),
        ] {
            let address = parse_address(text).ok().map(|address| address.to_string());
            assert_eq!(address.as_deref(), expected, "{text:?}");
        }
    }
}

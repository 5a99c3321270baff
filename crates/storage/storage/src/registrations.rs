//! Accounts that people have created themselves: their IP addresses, their quota, and approval by an administrator.
//!
//! The quota is counted here, so that it holds for all nodes and after a restart. A row outlives its account for an
//! hour. Otherwise a bot could delete one account to make room for the next.

use std::{
    net::{IpAddr, Ipv6Addr},
    ops::RangeInclusive,
    time::Duration,
};

use jiff::Timestamp;

use crate::{
    AccountId, AccountOrigin, Accounts, Creation, Cutoff, HostId, Lock, NewAccount, OriginKind, StorageError,
    db::{Reader, Row, Sql, Transaction, args},
    deleted_accounts::is_name_reserved,
    events::EventData,
};

/// Time for which a registration counts against the quota: one hour.
const QUOTA_TIME: Duration = Duration::from_hours(1);
/// Lengths of the prefixes that count as one address, and as one network: for IPv4, and for IPv6.
const ADDRESS_PREFIXES: (u32, u32) = (32, 64);
const NETWORK_PREFIXES: (u32, u32) = (24, 48);

/// Reason of the lock of an account that waits for approval.
macro_rules! reason {
    () => {
        "waits for approval"
    };
}

/// Joins the accounts, and selects those that wait. An administrator who unlocks one has approved it.
macro_rules! waiting {
    ($select:expr, $rest:expr) => {
        concat!(
            $select,
            " WHERE r.waiting > 0 AND a.locked <> 0 AND a.lock_reason = '",
            reason!(),
            "' ",
            $rest
        )
    };
}

macro_rules! select {
    () => {
        "SELECT a.id, a.localpart, h.domain, r.address, r.registered_at, a.locked, a.lock_reason, o.source, \
         o.invited_by, o.young_until FROM registrations r JOIN accounts a ON a.id = r.account_id \
         JOIN hosts h ON h.id = a.host_id JOIN account_origins o ON o.account_id = a.id"
    };
}

/// Circumstances in which somebody creates their own account.
#[derive(Debug, Clone, Copy)]
pub struct NewRegistration<'a> {
    /// IP address of the client.
    pub address: IpAddr,
    /// Person or program that made the invitation.
    pub invited_by: Option<&'a str>,
    /// See [`AccountOrigin::young_until`].
    pub young_until: Option<Timestamp>,
    /// `None` if the registration is neither limited nor counted.
    pub quota: Option<RegistrationQuota>,
    /// Names of accounts that were deleted after this time are refused.
    pub reserved_since: Timestamp,
}

/// Maximum numbers of registrations in one hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegistrationQuota {
    /// From one IPv4 address, or one IPv6 /64.
    pub per_address: u32,
    /// From one IPv4 /24, or one IPv6 /48.
    pub per_network: u32,
    /// From everywhere, at all hosts. Open registration ends at three quarters of it.
    pub per_server: u32,
}

/// The limit that refuses a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationLimit {
    /// [`RegistrationQuota::per_address`].
    Address,
    /// [`RegistrationQuota::per_network`].
    Network,
    /// [`RegistrationQuota::per_server`].
    Server,
    /// [`Accounts::WAITING_MAX`], or [`Accounts::WAITING_PER_NETWORK`].
    Waiting,
}

/// The registration of an account that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The account.
    pub account: AccountId,
    /// Its bare JID.
    pub jid: String,
    /// IP address of the client.
    pub address: IpAddr,
    /// Time.
    pub registered_at: Timestamp,
    /// Whether the account waits for approval.
    pub is_waiting: bool,
    /// Origin of the account.
    pub origin: AccountOrigin,
}

/// Filter for a list of registrations.
#[derive(Debug, Clone, Default)]
pub struct RegistrationFilter {
    /// Only accounts of this host.
    pub host: Option<HostId>,
    /// Only those from these addresses.
    pub addresses: Option<RangeInclusive<IpAddr>>,
    /// Only accounts that wait for approval.
    pub is_waiting: bool,
    /// Only accounts that are older than this one.
    pub before: Option<AccountId>,
}

impl Lock {
    /// The lock of an account that waits for approval by an administrator.
    #[must_use]
    pub fn until_approval() -> Self {
        Self {
            reason: Some(reason!().to_owned()),
            until: None,
        }
    }

    /// Whether this is the lock of an account that waits for approval.
    #[must_use]
    pub fn is_until_approval(&self) -> bool {
        self.reason.as_deref() == Some(reason!())
    }
}

impl Accounts {
    /// Maximum number of accounts that wait for approval, at all hosts. Open registration ends at three quarters of
    /// it, if it has a [`RegistrationQuota`].
    pub const WAITING_MAX: u32 = 2_000;
    /// The part of them that one network may have, if it has a [`RegistrationQuota`].
    pub const WAITING_PER_NETWORK: u32 = 20;

    /// Returns the refusal that [`add`](Self::add) would give for the registration of this account, and writes nothing.
    /// The keys of the account may be missing.
    pub async fn refusal_of_registration(&self, new: &NewAccount<'_>) -> Result<Option<Creation>, StorageError> {
        Box::pin(refusal(&mut Reader::Pool(&self.db), new, self.clock.now())).await
    }

    /// Lists registrations, the newest first.
    #[crate::boxed]
    pub async fn registrations(
        &self,
        filter: &RegistrationFilter,
        limit: u32,
    ) -> Result<Vec<Registration>, StorageError> {
        // Without `+ 0`, SQLite would begin with all accounts of the host.
        macro_rules! page {
            () => {
                "a.host_id + 0 BETWEEN ? AND ? AND r.address BETWEEN ? AND ? AND r.account_id < ? \
                 ORDER BY r.account_id DESC LIMIT ?"
            };
        }
        const ALL: &str = concat!(select!(), " WHERE ", page!());
        const WAITING: &str = waiting!(select!(), concat!("AND ", page!()));
        let hosts = filter.host.map_or([0, i64::MAX], |host| [host.get(); 2]);
        let addresses = filter.addresses.as_ref();
        let [first, last] = addresses.map_or([[0; 16], [u8::MAX; 16]], |it| [bytes(*it.start()), bytes(*it.end())]);
        let before = filter.before.map_or(i64::MAX, AccountId::get);
        let values = args![
            hosts[0],
            hosts[1],
            first.as_slice(),
            last.as_slice(),
            before,
            i64::from(limit)
        ];
        let sql = if filter.is_waiting { WAITING } else { ALL };
        let rows = self.db.rows(sql, values).await?;
        rows.iter().map(Registration::read).collect()
    }

    /// The registration of an account, as long as it is kept.
    #[crate::boxed]
    pub async fn registration(&self, account: AccountId) -> Result<Option<Registration>, StorageError> {
        const ONE: &str = concat!(select!(), " WHERE r.account_id = ?");
        let row = self.db.row(ONE, args![account]).await?;
        row.as_ref().map(Registration::read).transpose()
    }

    /// Lets an account that waits for approval log in. If it is young, it stays so until `young_until`. Returns `false` if
    /// it does not wait.
    #[crate::boxed]
    pub async fn approve(&self, account: AccountId, young_until: Timestamp) -> Result<bool, StorageError> {
        const UNLOCK: &str = "UPDATE accounts SET locked = 0, lock_reason = NULL WHERE id = ? AND lock_reason = ?";
        const YOUNG: &str =
            "UPDATE account_origins SET young_until = ? WHERE account_id = ? AND young_until IS NOT NULL";
        const APPROVED: &str = "UPDATE registrations SET waiting = 0 WHERE account_id = ?";
        let approval = async {
            let mut tx = self.db.begin().await?;
            if tx.execute(UNLOCK, args![account, reason!()]).await? == 0 {
                return Ok(false);
            }
            tx.execute(YOUNG, args![young_until, account]).await?;
            tx.execute(APPROVED, args![account]).await?;
            self.log
                .events
                .write_of_account(&mut tx, account, EventData::AccountUnlocked)
                .await?;
            tx.commit().await.map(|()| true)
        };
        self.logins.changing(Some(account), approval).await
    }

    /// Returns the accounts that have begun to wait for approval since the last call, on whatever node.
    #[crate::boxed]
    pub async fn take_newly_waiting(&self) -> Result<Vec<Registration>, StorageError> {
        const NEW: &str = waiting!(select!(), "AND r.waiting = 1 ORDER BY r.account_id");
        const TAKEN: &str = "UPDATE registrations SET waiting = 2 WHERE waiting = 1 AND account_id <= ?";
        let rows = self.db.rows(NEW, args![]).await?;
        if let Some(last) = rows.last() {
            self.db.execute(TAKEN, args![last.int(0)?]).await?;
        }
        rows.iter().map(Registration::read).collect()
    }

    /// Lists the accounts that have waited for approval since before this time, and were never used.
    #[crate::boxed]
    pub async fn waiting_since(&self, before: Cutoff) -> Result<Vec<Registration>, StorageError> {
        const OLD: &str = waiting!(select!(), "AND r.registered_at < ? AND a.last_login IS NULL");
        let rows = self.db.rows(OLD, args![before]).await?;
        rows.iter().map(Registration::read).collect()
    }

    /// Deletes the registrations, with their IP addresses, from before this time, and those of deleted accounts. Those of
    /// locked accounts that wait for approval stay. Returns their number.
    #[crate::boxed]
    pub async fn forget_registrations(&self, before: Cutoff) -> Result<u64, StorageError> {
        const OLD: &str = "DELETE FROM registrations WHERE registered_at < ? AND (waiting = 0 OR NOT EXISTS \
                           (SELECT 1 FROM accounts a WHERE a.id = registrations.account_id AND a.lock_reason = ?))";
        const DELETED: &str = "DELETE FROM registrations WHERE registered_at < ? AND NOT EXISTS \
                               (SELECT 1 FROM accounts a WHERE a.id = registrations.account_id)";
        let counted_since = self.clock.cutoff(QUOTA_TIME);
        let old = self.db.execute(OLD, args![before, reason!()]).await?;
        Ok(old + self.db.execute(DELETED, args![counted_since]).await?)
    }
}

/// Makes registrations at all hosts run one after another, so that none of them misses another in its count.
pub(crate) async fn lock_registrations(tx: &mut Transaction) -> Result<(), StorageError> {
    // Any row would do that always exists, and that other transactions leave alone.
    const LOCK: Sql = Sql::locking("SELECT value FROM counters WHERE name = 'lookalikes'");
    tx.row(LOCK, args![]).await.map(|_| ())
}

/// Checks the quota of a registration, and the names of deleted accounts. `None`: the account may be created.
pub(crate) async fn refusal(
    reader: &mut Reader<'_>,
    new: &NewAccount<'_>,
    now: Timestamp,
) -> Result<Option<Creation>, StorageError> {
    const RECENT: &str =
        "SELECT COUNT(*) FROM registrations WHERE counted = 1 AND registered_at > ? AND address BETWEEN ? AND ?";
    const WAITING: &str = waiting!(
        "SELECT COUNT(*) FROM registrations r JOIN accounts a ON a.id = r.account_id",
        "AND r.registered_at > ? AND r.address BETWEEN ? AND ?"
    );
    let Some(registration) = new.registration else {
        return Ok(None);
    };
    let (quota, hour) = (registration.quota, now - QUOTA_TIME);
    // Bots can fill what is open to everybody. The last quarter is for invited people and trusted networks.
    let is_open = new.source == OriginKind::OpenRegistration && quota.is_some();
    let usable = |total: u32| if is_open { total - total / 4 } else { total };
    let waiting = new.is_waiting().then(|| usable(Accounts::WAITING_MAX));
    let waiting_of_network = waiting.and(quota).map(|_| Accounts::WAITING_PER_NETWORK);
    #[rustfmt::skip]
    let checks = [
        (RegistrationLimit::Address, RECENT, hour, ADDRESS_PREFIXES, quota.map(|it| it.per_address)),
        (RegistrationLimit::Network, RECENT, hour, NETWORK_PREFIXES, quota.map(|it| it.per_network)),
        (RegistrationLimit::Server, RECENT, hour, (0, 0), quota.map(|it| usable(it.per_server))),
        (RegistrationLimit::Waiting, WAITING, Timestamp::UNIX_EPOCH, NETWORK_PREFIXES, waiting_of_network),
        (RegistrationLimit::Waiting, WAITING, Timestamp::UNIX_EPOCH, (0, 0), waiting),
    ];
    for (limit, sql, since, prefixes, max) in checks {
        let Some(max) = max else { continue };
        let [first, last] = bounds(registration.address, prefixes);
        let count = reader.row(sql, args![since, first.as_slice(), last.as_slice()]).await?;
        if count.map_or(Ok(0), |row| row.int(0))? >= i64::from(max) {
            return Ok(Some(Creation::TooMany(limit)));
        }
    }
    let is_reserved = is_name_reserved(reader, new, registration.reserved_since).await?;
    Ok(is_reserved.then_some(Creation::Reserved))
}

/// Records the registration of a new account, if it has one.
pub(crate) async fn record(
    tx: &mut Transaction,
    new: &NewAccount<'_>,
    id: AccountId,
    now: Timestamp,
) -> Result<(), StorageError> {
    const ADD: &str =
        "INSERT INTO registrations (account_id, address, registered_at, counted, waiting) VALUES (?, ?, ?, ?, ?)";
    let Some(registration) = new.registration else {
        return Ok(());
    };
    let (address, is_counted) = (bytes(registration.address), registration.quota.is_some());
    let values = args![id, address.as_slice(), now, is_counted, new.is_waiting()];
    tx.execute(ADD, values).await.map(|_| ())
}

impl NewAccount<'_> {
    fn is_waiting(&self) -> bool {
        self.lock.is_some_and(Lock::is_until_approval)
    }
}

impl Registration {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let address = <[u8; 16]>::try_from(row.bytes(3)?);
        let address = address.map_err(|_| StorageError::corrupt("the IP address of a registration is not valid"))?;
        let origin = AccountOrigin::read(row, 7)?;
        Ok(Self {
            account: row.account(0)?,
            jid: format!("{}@{}", row.text(1)?, row.text(2)?),
            address: Ipv6Addr::from(address).to_canonical(),
            registered_at: row.time(4)?,
            is_waiting: row.flag(5)? && row.maybe_text(6)?.as_deref() == Some(reason!()),
            origin: origin.ok_or_else(|| StorageError::corrupt("an account has an unknown origin"))?,
        })
    }
}

/// An address as it is stored: IPv4 is mapped to IPv6 (RFC 4291 §2.5.5.2). So each network is a range of bytes.
fn bytes(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// The first and the last address of the network with this prefix. The length 0 has all addresses of both kinds.
fn bounds(address: IpAddr, (ipv4, ipv6): (u32, u32)) -> [[u8; 16]; 2] {
    let is_ipv4 = address.to_canonical().is_ipv4();
    let prefix = if is_ipv4 && ipv4 > 0 { 96 + ipv4 } else { ipv6 };
    let rest = u128::MAX.checked_shr(prefix).unwrap_or(0);
    let bits = u128::from_be_bytes(bytes(address));
    [bits & !rest, bits | rest].map(u128::to_be_bytes)
}

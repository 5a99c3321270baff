//! Self-registration: client IP addresses, quotas and administrator approval.
//!
//! Quotas are hourly, and are counted in the database so that they apply across nodes and survive restarts. A
//! registration counts for the full hour even if its account is deleted, so a bot cannot free up quota by deleting
//! accounts.
//!
//! An account that needs approval is created locked. Its `registrations.waiting` column is 1 at first, 2 once
//! `take_newly_pending` has returned it, and 0 after approval.

use std::{
    net::{IpAddr, Ipv6Addr},
    ops::RangeInclusive,
    time::Duration,
};

use jiff::Timestamp;

use crate::{
    AccountId, AccountOrigin, Accounts, CreateAccountOutcome, Cutoff, HostId, Lock, NewAccount, OriginKind,
    StorageError,
    db::{Reader, Row, Sql, Transaction, args},
    deleted_accounts::is_name_reserved,
    events::EventData,
};

/// How long a registration counts against the quota.
const QUOTA_WINDOW: Duration = Duration::from_hours(1);
/// `(IPv4, IPv6)` prefix lengths within which clients share the per-address quota.
const ADDRESS_PREFIXES: (u32, u32) = (32, 64);
/// `(IPv4, IPv6)` prefix lengths within which clients share the per-network quota.
const NETWORK_PREFIXES: (u32, u32) = (24, 48);

/// The stored lock reason that marks an account as pending approval.
macro_rules! pending_lock_reason {
    () => {
        "waits for approval"
    };
}

/// Restricts a query to accounts pending approval. An administrator unlocking an account counts as approval.
macro_rules! where_pending {
    ($select:expr, $rest:expr) => {
        concat!(
            $select,
            " WHERE r.waiting > 0 AND a.locked <> 0 AND a.lock_reason = '",
            pending_lock_reason!(),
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

/// Details of a self-registration attempt.
#[derive(Debug, Clone, Copy)]
pub struct NewRegistration<'a> {
    /// IP address of the client.
    pub address: IpAddr,
    /// The actor that created the invitation, if any.
    pub invited_by: Option<&'a str>,
    /// See [`AccountOrigin::new_account_limits_until`].
    pub new_account_limits_until: Option<Timestamp>,
    /// The limits to enforce. With `None`, the registration is neither limited nor counted.
    pub quota: Option<RegistrationQuota>,
    /// Names of accounts deleted after this time are still reserved.
    pub reserved_since: Timestamp,
}

/// Hourly registration limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegistrationQuota {
    /// Limit per IPv4 address or IPv6 /64.
    pub per_address: u32,
    /// Limit per IPv4 /24 or IPv6 /48.
    pub per_network: u32,
    /// Overall limit across all hosts. The last quarter is reserved for invited users.
    pub per_server: u32,
}

/// The limit that caused a registration to be rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationLimit {
    /// [`RegistrationQuota::per_address`].
    Address,
    /// [`RegistrationQuota::per_network`].
    Network,
    /// [`RegistrationQuota::per_server`].
    Server,
    /// [`Accounts::MAX_PENDING`] or [`Accounts::MAX_PENDING_PER_NETWORK`].
    Pending,
}

/// The registration record of an existing account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// The registered account.
    pub account: AccountId,
    /// The account's bare JID.
    pub jid: String,
    /// IP address of the client.
    pub address: IpAddr,
    /// When the account was created.
    pub registered_at: Timestamp,
    /// Whether the account is pending approval.
    pub is_pending: bool,
    /// How the account was created.
    pub origin: AccountOrigin,
}

/// Filter for a list of registrations.
#[derive(Debug, Clone, Default)]
pub struct RegistrationFilter {
    /// Only accounts on this host.
    pub host: Option<HostId>,
    /// Only registrations from this IP address range.
    pub addresses: Option<RangeInclusive<IpAddr>>,
    /// Only accounts pending approval.
    pub pending_only: bool,
    /// Pagination cursor: only accounts older than this one.
    pub before: Option<AccountId>,
}

impl Lock {
    /// Creates the lock for an account that is pending administrator approval.
    #[must_use]
    pub fn pending_approval() -> Self {
        Self {
            reason: Some(pending_lock_reason!().to_owned()),
            until: None,
        }
    }

    /// Returns whether this lock marks the account as pending approval.
    #[must_use]
    pub fn is_pending_approval(&self) -> bool {
        self.reason.as_deref() == Some(pending_lock_reason!())
    }
}

impl Accounts {
    /// Maximum number of accounts pending approval across all hosts. The last quarter is reserved for invited users and
    /// for registrations that are exempt from the [`RegistrationQuota`].
    pub const MAX_PENDING: u32 = 2_000;
    /// Maximum number of pending accounts per network, for registrations that are subject to a [`RegistrationQuota`].
    pub const MAX_PENDING_PER_NETWORK: u32 = 20;

    /// Runs the registration checks of [`add`](Self::add) without writing anything, and returns the rejection, if any.
    /// The account's credentials may be empty.
    pub async fn check_registration(&self, new: &NewAccount<'_>) -> Result<Option<CreateAccountOutcome>, StorageError> {
        Box::pin(check(&mut Reader::Pool(&self.db), new, self.clock.now())).await
    }

    /// Lists registrations, newest first.
    #[crate::boxed]
    pub async fn registrations(
        &self,
        filter: &RegistrationFilter,
        limit: u32,
    ) -> Result<Vec<Registration>, StorageError> {
        // `+ 0` keeps SQLite from starting with a scan of all the host's accounts.
        macro_rules! page {
            () => {
                "a.host_id + 0 BETWEEN ? AND ? AND r.address BETWEEN ? AND ? AND r.account_id < ? \
                 ORDER BY r.account_id DESC LIMIT ?"
            };
        }
        const ALL: &str = concat!(select!(), " WHERE ", page!());
        const PENDING: &str = where_pending!(select!(), concat!("AND ", page!()));
        let hosts = filter.host.map_or([0, i64::MAX], |host| [host.get(); 2]);
        let addresses = filter.addresses.as_ref();
        let [first, last] = addresses.map_or([[0; 16], [u8::MAX; 16]], |range| {
            [encode_ip(*range.start()), encode_ip(*range.end())]
        });
        let before = filter.before.map_or(i64::MAX, AccountId::get);
        let values = args![
            hosts[0],
            hosts[1],
            first.as_slice(),
            last.as_slice(),
            before,
            i64::from(limit)
        ];
        let sql = if filter.pending_only { PENDING } else { ALL };
        let rows = self.db.rows(sql, values).await?;
        rows.iter().map(Registration::read).collect()
    }

    /// Returns an account's registration record, if it is still retained.
    #[crate::boxed]
    pub async fn registration(&self, account: AccountId) -> Result<Option<Registration>, StorageError> {
        const ONE: &str = concat!(select!(), " WHERE r.account_id = ?");
        let row = self.db.row(ONE, args![account]).await?;
        row.as_ref().map(Registration::read).transpose()
    }

    /// Approves a pending account so that it can log in. Any new-account limits then apply until
    /// `new_account_limits_until`. Returns `false` if the account is not pending.
    #[crate::boxed]
    pub async fn approve(&self, account: AccountId, new_account_limits_until: Timestamp) -> Result<bool, StorageError> {
        const UNLOCK: &str = "UPDATE accounts SET locked = 0, lock_reason = NULL WHERE id = ? AND lock_reason = ?";
        const SET_NEW_UNTIL: &str =
            "UPDATE account_origins SET young_until = ? WHERE account_id = ? AND young_until IS NOT NULL";
        const MARK_APPROVED: &str = "UPDATE registrations SET waiting = 0 WHERE account_id = ?";
        let approval = async {
            let mut tx = self.db.begin().await?;
            if tx.execute(UNLOCK, args![account, pending_lock_reason!()]).await? == 0 {
                return Ok(false);
            }
            tx.execute(SET_NEW_UNTIL, args![new_account_limits_until, account])
                .await?;
            tx.execute(MARK_APPROVED, args![account]).await?;
            self.log
                .events
                .write_account_event(&mut tx, account, EventData::AccountUnlocked)
                .await?;
            tx.commit().await.map(|()| true)
        };
        self.logins.with_invalidation(Some(account), approval).await
    }

    /// Returns the accounts that have become pending since this method was last called on any node.
    #[crate::boxed]
    pub async fn take_newly_pending(&self) -> Result<Vec<Registration>, StorageError> {
        const NEW: &str = where_pending!(select!(), "AND r.waiting = 1 ORDER BY r.account_id");
        const MARK_TAKEN: &str = "UPDATE registrations SET waiting = 2 WHERE waiting = 1 AND account_id <= ?";
        let rows = self.db.rows(NEW, args![]).await?;
        if let Some(last) = rows.last() {
            self.db.execute(MARK_TAKEN, args![last.int(0)?]).await?;
        }
        rows.iter().map(Registration::read).collect()
    }

    /// Lists pending accounts that registered before the cutoff and have never logged in.
    #[crate::boxed]
    pub async fn pending_registrations_before(&self, before: Cutoff) -> Result<Vec<Registration>, StorageError> {
        const OLD: &str = where_pending!(select!(), "AND r.registered_at < ? AND a.last_login IS NULL");
        let rows = self.db.rows(OLD, args![before]).await?;
        rows.iter().map(Registration::read).collect()
    }

    /// Deletes registration records, including their IP addresses, that predate the cutoff or belong to deleted
    /// accounts. Records of pending accounts are kept. Returns the number deleted.
    #[crate::boxed]
    pub async fn prune_registrations(&self, before: Cutoff) -> Result<u64, StorageError> {
        const OLD: &str = "DELETE FROM registrations WHERE registered_at < ? AND (waiting = 0 OR NOT EXISTS \
                           (SELECT 1 FROM accounts a WHERE a.id = registrations.account_id AND a.lock_reason = ?))";
        const DELETED: &str = "DELETE FROM registrations WHERE registered_at < ? AND NOT EXISTS \
                               (SELECT 1 FROM accounts a WHERE a.id = registrations.account_id)";
        let counted_since = self.clock.cutoff(QUOTA_WINDOW);
        let old = self.db.execute(OLD, args![before, pending_lock_reason!()]).await?;
        Ok(old + self.db.execute(DELETED, args![counted_since]).await?)
    }
}

/// Serializes registrations across all hosts, so that concurrent ones cannot exceed a quota.
pub(crate) async fn lock_registrations(tx: &mut Transaction) -> Result<(), StorageError> {
    // Any row that always exists and is otherwise uncontended would work here.
    const LOCK: Sql = Sql::for_update("SELECT value FROM counters WHERE name = 'lookalikes'");
    tx.row(LOCK, args![]).await.map(|_| ())
}

/// Checks a registration against the quotas and the reserved names of deleted accounts. Returns the rejection, or
/// `None` if the account may be created.
pub(crate) async fn check(
    reader: &mut Reader<'_>,
    new: &NewAccount<'_>,
    now: Timestamp,
) -> Result<Option<CreateAccountOutcome>, StorageError> {
    const RECENT: &str =
        "SELECT COUNT(*) FROM registrations WHERE counted = 1 AND registered_at > ? AND address BETWEEN ? AND ?";
    const PENDING: &str = where_pending!(
        "SELECT COUNT(*) FROM registrations r JOIN accounts a ON a.id = r.account_id",
        "AND r.registered_at > ? AND r.address BETWEEN ? AND ?"
    );
    let Some(registration) = new.registration else {
        return Ok(None);
    };

    let quota = registration.quota;
    let window_start = now - QUOTA_WINDOW;
    // Bots can exhaust open registration, so reserve the last quarter for invited users and trusted networks.
    let is_open = new.source == OriginKind::OpenRegistration && quota.is_some();
    let usable = |total: u32| if is_open { total - total / 4 } else { total };
    let max_pending = new.is_pending().then(|| usable(Accounts::MAX_PENDING));
    let max_pending_per_network = max_pending.and(quota).map(|_| Accounts::MAX_PENDING_PER_NETWORK);
    #[rustfmt::skip]
    let checks = [
        (RegistrationLimit::Address, RECENT, window_start, ADDRESS_PREFIXES, quota.map(|it| it.per_address)),
        (RegistrationLimit::Network, RECENT, window_start, NETWORK_PREFIXES, quota.map(|it| it.per_network)),
        (RegistrationLimit::Server, RECENT, window_start, (0, 0), quota.map(|it| usable(it.per_server))),
        (RegistrationLimit::Pending, PENDING, Timestamp::UNIX_EPOCH, NETWORK_PREFIXES, max_pending_per_network),
        (RegistrationLimit::Pending, PENDING, Timestamp::UNIX_EPOCH, (0, 0), max_pending),
    ];
    for (limit, sql, since, prefixes, max) in checks {
        let Some(max) = max else { continue };
        let [first, last] = network_bounds(registration.address, prefixes);
        let count = reader.row(sql, args![since, first.as_slice(), last.as_slice()]).await?;
        if count.map_or(Ok(0), |row| row.int(0))? >= i64::from(max) {
            return Ok(Some(CreateAccountOutcome::LimitReached(limit)));
        }
    }

    let is_reserved = is_name_reserved(reader, new, registration.reserved_since).await?;
    Ok(is_reserved.then_some(CreateAccountOutcome::NameReserved))
}

/// Records a new account's registration, if it was self-registered.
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
    let address = encode_ip(registration.address);
    let is_counted = registration.quota.is_some();
    let values = args![id, address.as_slice(), now, is_counted, new.is_pending()];
    tx.execute(ADD, values).await.map(|_| ())
}

impl NewAccount<'_> {
    fn is_pending(&self) -> bool {
        self.lock.is_some_and(Lock::is_pending_approval)
    }
}

impl Registration {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let address = <[u8; 16]>::try_from(row.bytes(3)?);
        let address = address.map_err(|_| StorageError::corrupt("invalid IP address in a registration"))?;
        let origin = AccountOrigin::read(row, 7)?;
        Ok(Self {
            account: row.account(0)?,
            jid: format!("{}@{}", row.text(1)?, row.text(2)?),
            address: Ipv6Addr::from(address).to_canonical(),
            registered_at: row.time(4)?,
            is_pending: row.flag(5)? && row.maybe_text(6)?.as_deref() == Some(pending_lock_reason!()),
            origin: origin.ok_or_else(|| StorageError::corrupt("unknown account origin"))?,
        })
    }
}

/// Encodes an IP address for storage. IPv4 is mapped to IPv6 (RFC 4291 §2.5.5.2) so that any network is a contiguous
/// range of values.
fn encode_ip(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Returns the first and last IP address of the enclosing network. A prefix length of 0 covers all of IPv4 and IPv6.
fn network_bounds(address: IpAddr, (ipv4, ipv6): (u32, u32)) -> [[u8; 16]; 2] {
    let is_ipv4 = address.to_canonical().is_ipv4();
    let prefix = if is_ipv4 && ipv4 > 0 { 96 + ipv4 } else { ipv6 };
    let host_mask = u128::MAX.checked_shr(prefix).unwrap_or(0);
    let bits = u128::from_be_bytes(encode_ip(address));
    [bits & !host_mask, bits | host_mask].map(u128::to_be_bytes)
}

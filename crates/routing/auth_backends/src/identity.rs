//! Decides whether a backend user is entitled to an existing account.
//!
//! A matching name is not enough. Several usernames can map to one JID (`Kim`, `kim`, `kim@corp.example`), and a former
//! employee's name can be reassigned to someone new. Each account is therefore *bound* to an *identity*: the user's
//! stable ID in the backend, or their exact username if the backend has no IDs.
//!
//! Invariant: an account has at most one identity per backend, and replacing it requires an [`Approval`] from an owner
//! (the highest administrator role). [`match_identity`] is the only place that compares identities; logins, lookups,
//! syncs and SSO revalidation all act on its result.
//!
//! In this module, an *issuer* is a token-based backend (JWT or OpenID Connect), and a *deprovisioned* account is one
//! whose access was revoked because its user was removed or disabled in the backend.

use std::collections::BTreeMap;

use i18n::{Text, text};
use jiff::Timestamp;
use protocol::{Jid, jid::escaping};
use serde::{Deserialize, Serialize};

use crate::{
    BackendError, BackendRegistry, BackendUser, Identity, accounts::LinkData, backend::Backend, registry::StoredAccount,
};

/// Decides whether a backend user may use the existing account that their name maps to.
fn match_identity(context: &MatchContext<'_>, user: &BackendUser) -> Result<IdentityMatch, IdentityConflict> {
    let is_approved = context.approval.is_some_and(|approval| match &approval.name {
        Some(name) => *name == user.name,
        None => context.is_own_name(&user.name),
    });
    if context.is_administrator && context.relation == Relation::Adoption && !is_approved {
        return Err(IdentityConflict::Administrator);
    }

    let mismatch = match (context.bound_id, context.bound_name, &user.identity) {
        (Some(bound), _, Identity::Id(id)) if bound == id => return Ok(IdentityMatch::Same),
        (Some(_), _, Identity::Id(_)) => Some(IdentityConflict::IdMismatch),
        (Some(_), _, Identity::Name) => Some(IdentityConflict::MissingId),
        (None, Some(bound), _) if bound != user.name => Some(IdentityConflict::NameMismatch),
        (None, Some(_), Identity::Name) => return Ok(IdentityMatch::Same),
        (None, Some(_), Identity::Id(_)) | (None, None, _) => None,
    };
    match mismatch {
        Some(_) if is_approved => Ok(IdentityMatch::Replacement),
        Some(conflict) => Err(conflict),
        None if is_approved => Ok(IdentityMatch::First),
        None if context.is_deprovisioned => Err(IdentityConflict::Deprovisioned),
        None if context.is_administrator && context.is_new_issuer => Err(IdentityConflict::Administrator),
        // The account was bound by name before the backend's IDs were known.
        None if context.bound_name.is_some() => Ok(IdentityMatch::First),
        None if context.is_administrator && context.relation != Relation::Manager => {
            Err(IdentityConflict::Administrator)
        }
        None if context.is_own_name(&user.name) => Ok(IdentityMatch::First),
        None => Err(IdentityConflict::NameMismatch),
    }
}

/// The relationship between an accepted identity and the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdentityMatch {
    /// The account is already bound to this identity.
    Same,
    /// The account is bound for the first time, or a binding by name is upgraded to a binding by ID.
    First,
    /// An owner approved this identity as a replacement for the stored one.
    Replacement,
}

/// The reason a backend user cannot be bound to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdentityConflict {
    /// The account is bound to a different ID.
    IdMismatch,
    /// The username maps to the account's JID, but is spelled differently from the account's name.
    NameMismatch,
    /// The account was deprovisioned before its user's ID was stored, so there is no way to know whether this is the
    /// same user returning or a new user with the same name.
    Deprovisioned,
    /// The account has an administrator role, so binding it requires an owner's approval.
    Administrator,
    /// The backend has stopped sending IDs. This is treated as a misconfiguration and does not revoke access.
    MissingId,
}

/// The relationship between a backend and the account being checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The backend already manages the account.
    Manager,
    /// The backend would start managing an account that is currently local or managed by another backend.
    Adoption,
    /// The backend is an issuer that only authenticates the user, while another backend continues to manage the
    /// account. The `linked_backends` setting allows this.
    Secondary,
}

/// An account's stored identities. Each map has at most one entry per backend, keyed by `id_namespace`.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Identities {
    /// Stable user IDs. The field name dates from Hearth 0.1.0, which only stored `sub` claims here.
    subjects: BTreeMap<String, String>,
    /// Exact names, for backends without IDs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    names: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    approvals: BTreeMap<String, Approval>,
    /// Whether a sync has confirmed that the account is deprovisioned, which includes storing a disabled user's
    /// identity. This is false for accounts deprovisioned by Hearth 0.1.0, so the next sync looks them up again.
    #[serde(rename = "is_departure_recorded", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deprovisioning_confirmed: bool,
}

/// An owner's single-use permission to bind a new identity.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Approval {
    /// The exact backend username, or `None` for the account's own name.
    pub(crate) name: Option<String>,
    pub(crate) expires_at: Timestamp,
}

/// Everything that [`match_identity`] knows about one account and one backend.
struct MatchContext<'a> {
    relation: Relation,
    bound_id: Option<&'a str>,
    bound_name: Option<&'a str>,
    approval: Option<&'a Approval>,
    /// The names that count as the account's own: its username in this backend (or else its unescaped localpart), and
    /// its username in the backend that manages it.
    own_names: [&'a str; 2],
    name_matching: NameMatching,
    /// Whether an issuer is presenting an ID for an account that so far only has IDs from other issuers or backends.
    is_new_issuer: bool,
    is_deprovisioned: bool,
    is_administrator: bool,
}

/// How closely a username must match the account's name when the two are first bound.
#[derive(Clone, Copy)]
enum NameMatching {
    /// Used for issuers, which cannot be queried to find out whether both `Kim` and `kim` exist.
    Exact,
    CaseInsensitive,
    /// Any name that maps to the account's JID is accepted, because the `trust_names` setting is enabled.
    Any,
}

impl MatchContext<'_> {
    fn is_own_name(&self, name: &str) -> bool {
        self.own_names.iter().any(|own| match self.name_matching {
            NameMatching::Exact => *own == name,
            // Compare in both cases, because each conversion alone lets a confusable name through: the Kelvin sign
            // lowercases to `k`, and the long s uppercases to `S`.
            NameMatching::CaseInsensitive => {
                own.to_lowercase() == name.to_lowercase() && own.to_uppercase() == name.to_uppercase()
            }
            NameMatching::Any => true,
        })
    }
}

/// The inputs for checking whether a backend user is entitled to an existing account.
pub(crate) struct IdentityCheck<'a> {
    backend: &'a Backend,
    jid: &'a Jid,
    account: &'a StoredAccount,
    user: &'a BackendUser,
    relation: Relation,
}

impl<'a> IdentityCheck<'a> {
    /// Creates a check for a backend that manages the account, or would start managing it.
    pub(crate) fn new(backend: &'a Backend, jid: &'a Jid, account: &'a StoredAccount, user: &'a BackendUser) -> Self {
        let relation = if account.is_managed_by(backend) {
            Relation::Manager
        } else {
            Relation::Adoption
        };
        Self {
            backend,
            jid,
            account,
            user,
            relation,
        }
    }

    /// Converts this into a check for a secondary identity, which can log in without changing the managing backend.
    pub(crate) fn secondary(mut self) -> Self {
        if self.relation == Relation::Adoption {
            self.relation = Relation::Secondary;
        }
        self
    }
}

impl BackendRegistry {
    /// Checks that the user is entitled to the account, querying the account's role only if the result depends on it.
    pub(crate) async fn check_identity(&self, check: &IdentityCheck<'_>) -> Result<IdentityMatch, BackendError> {
        let verdict = match self.evaluate_identity(check, true) {
            Err(IdentityConflict::Administrator) => {
                self.evaluate_identity(check, self.has_admin_role(Some(check.account)).await?)
            }
            verdict => verdict,
        };
        Ok(verdict?)
    }

    /// Like [`Self::check_identity`], but without I/O. `is_administrator` states whether the account has an
    /// administrator role. Passing `true` is safe if that is unknown, because it can only cause more users to be
    /// rejected.
    pub(crate) fn evaluate_identity(
        &self,
        check: &IdentityCheck<'_>,
        is_administrator: bool,
    ) -> Result<IdentityMatch, IdentityConflict> {
        let backend = check.backend;
        let stored = LinkData::from_link(&check.account.link);
        let namespace = id_namespace(backend);
        let localpart = escaping::unescape(check.jid.local().unwrap_or_default());
        let stored_name = (check.relation == Relation::Manager && !stored.name.is_empty()).then_some(&stored.name);
        let approval = stored.identities.approvals.get(&namespace);
        let name_matching = if backend.common.trusts_names {
            NameMatching::Any
        } else if backend.checks_passwords {
            NameMatching::CaseInsensitive
        } else {
            NameMatching::Exact
        };

        let context = MatchContext {
            relation: check.relation,
            bound_id: stored.identities.subjects.get(&namespace).map(String::as_str),
            bound_name: stored
                .identities
                .names
                .get(&namespace)
                .or(stored_name)
                .map(String::as_str),
            approval: approval.filter(|approval| self.storage.now() < approval.expires_at),
            own_names: [stored_name.unwrap_or(&localpart).as_str(), stored.name.as_str()],
            name_matching,
            is_new_issuer: backend.issuer().is_some()
                && matches!(check.user.identity, Identity::Id(_))
                && !stored.identities.subjects.is_empty()
                && stored.identities.get(backend).is_none(),
            is_deprovisioned: check.account.link.deprovisioned_at.is_some(),
            is_administrator,
        };
        match_identity(&context, check.user)
    }

    /// Fails with [`BackendError::UserSpecific`] unless the user may use or create the account at `jid`. Names that are
    /// confusable with other accounts are rejected later, by the transaction that creates the account.
    pub(crate) async fn require_identity(
        &self,
        backend: &Backend,
        jid: &Jid,
        account: Option<&StoredAccount>,
        user: &BackendUser,
    ) -> Result<(), BackendError> {
        if let Some(account) = account {
            return self
                .check_identity(&IdentityCheck::new(backend, jid, account, user))
                .await
                .map(drop);
        }
        if backend.common.trusts_names {
            return Ok(());
        }

        let localpart = jid.local().unwrap_or_default();
        if self.name_rules.load().is_reserved_name(localpart) {
            return Err(BackendError::UserSpecific(text!(
                "the name is reserved (settings: registration.reserved_names, trust_names)"
            )));
        }
        // Apart from case and domain, the username must survive JID normalization unchanged. Otherwise, a user with a
        // confusable name could take the account meant for the real name.
        let account_name = escaping::unescape(localpart);
        let matches_account_name =
            |name: &str| name.to_lowercase() == account_name || name.to_uppercase() == account_name.to_uppercase();
        if matches_account_name(&user.name)
            || user
                .name
                .rsplit_once('@')
                .is_some_and(|(name, _)| matches_account_name(name))
        {
            return Ok(());
        }
        Err(BackendError::UserSpecific(confusable_name_error(&account_name)))
    }
}

impl Identities {
    /// Returns the initial identities for a new account.
    pub(crate) fn new(backend: &Backend, user: &BackendUser) -> Self {
        let mut identities = Self::default();
        identities.record(backend, user, IdentityMatch::First);
        identities
    }

    /// Stores an accepted identity. This consumes any pending approval, unless it was granted for a different name.
    pub(crate) fn record(&mut self, backend: &Backend, user: &BackendUser, identity_match: IdentityMatch) {
        let namespace = id_namespace(backend);
        let approved_name = self
            .approvals
            .get(&namespace)
            .and_then(|approval| approval.name.as_ref());
        if approved_name.is_none_or(|name| *name == user.name) {
            self.approvals.remove(&namespace);
        }
        if identity_match == IdentityMatch::Same {
            return;
        }

        self.subjects.remove(&namespace);
        self.names.remove(&namespace);
        match &user.identity {
            Identity::Id(id) => self.subjects.insert(namespace, id.clone()),
            Identity::Name => self.names.insert(namespace, user.name.clone()),
        };
    }

    /// Returns the identity stored for a backend.
    pub(crate) fn get(&self, backend: &Backend) -> Option<Identity> {
        let namespace = id_namespace(backend);
        let id = self.subjects.get(&namespace).cloned().map(Identity::Id);
        id.or_else(|| self.names.contains_key(&namespace).then_some(Identity::Name))
    }

    pub(crate) fn approve(&mut self, backend: &Backend, approval: Approval) {
        self.approvals.insert(id_namespace(backend), approval);
    }

    /// Records that a sync has deprovisioned the account. Any unused approval is discarded, so that a new user with the
    /// same name cannot use it.
    pub(crate) fn confirm_deprovisioning(&mut self, backend: &Backend) {
        self.approvals.remove(&id_namespace(backend));
        self.is_deprovisioning_confirmed = true;
    }
}

/// Returns the namespace for a backend's IDs. `sub` is only unique within its issuer (OpenID Connect Core §5.7).
fn id_namespace(backend: &Backend) -> String {
    match backend.issuer() {
        Some(issuer) => issuer.id.clone(),
        None => format!("source {}", backend.name()),
    }
}

pub(crate) fn confusable_name_error(other: &str) -> Text {
    text!("the name looks like {other} (setting: trust_names)")
}

impl From<IdentityConflict> for BackendError {
    fn from(conflict: IdentityConflict) -> Self {
        match conflict {
            IdentityConflict::IdMismatch | IdentityConflict::Deprovisioned => Self::UserSpecific(text!(
                "this name used to belong to another user; an administrator must delete the old account or, if it \
                 is the same user, run `hearth auth-backend relink`"
            )),
            IdentityConflict::NameMismatch => Self::UserSpecific(text!(
                "an existing account spells this name differently; if it is the same user, an owner can run \
                 `hearth auth-backend relink` with --user"
            )),
            IdentityConflict::Administrator => Self::UserSpecific(text!(
                "this name belongs to an administrator: an owner must link the account with `hearth auth-backend relink`"
            )),
            IdentityConflict::MissingId => Self::Failed(text!(
                "the backend no longer sends user IDs; check its settings and permissions, or run `hearth auth-backend \
                 relink`"
            )),
        }
    }
}

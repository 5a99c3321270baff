//! Decides whether a backend user is entitled to an existing account.
//!
//! A matching name is not enough. Several usernames can map to one JID (`Kim`, `kim`, `kim@corp.example`), and a former
//! employee's name can be reassigned to someone new. Each account is therefore *linked* to an *identity*: the user's
//! stable ID in the backend, or their exact username if the backend has no IDs.
//!
//! Invariant: an account has at most one identity per backend, and replacing it requires an [`Approval`] from an owner
//! (the highest administrator role). [`decide_link`] is the only place that compares identities; logins, lookups, syncs and
//! SSO revalidation all act on its result.
//!
//! In this module, an *issuer* is a token-based backend (JWT or OpenID Connect).

use std::collections::BTreeMap;

use i18n::{Text, text};
use jiff::Timestamp;
use protocol::{Jid, jid::escaping};
use serde::{Deserialize, Serialize};

use crate::{
    BackendError, BackendRegistry, BackendUser, Identity, accounts::LinkData, backend::Backend, registry::StoredAccount,
};

/// Decides whether a backend user may use the existing account that their name maps to.
fn decide_link(context: &LinkContext<'_>, user: &BackendUser) -> Result<LinkKind, IdentityConflict> {
    let is_approved = context.approval.is_some_and(|approval| match &approval.name {
        Some(name) => *name == user.name,
        None => context.is_own_name(&user.name),
    });
    if context.is_administrator && context.relation == Relation::Adoption && !is_approved {
        return Err(IdentityConflict::Administrator);
    }

    let mismatch = match (context.linked_id, context.linked_name, &user.identity) {
        (Some(linked), _, Identity::Id(id)) if linked == id => return Ok(LinkKind::Same),
        (Some(_), _, Identity::Id(_)) => Some(IdentityConflict::IdMismatch),
        (Some(_), _, Identity::Name) => Some(IdentityConflict::MissingId),
        (None, Some(linked), _) if linked != user.name => Some(IdentityConflict::NameMismatch),
        (None, Some(_), Identity::Name) => return Ok(LinkKind::Same),
        (None, Some(_), Identity::Id(_)) | (None, None, _) => None,
    };
    match mismatch {
        Some(_) if is_approved => Ok(LinkKind::Replacement),
        Some(conflict) => Err(conflict),
        None if is_approved => Ok(LinkKind::First),
        None if context.has_left => Err(IdentityConflict::DepartedUser),
        None if context.is_administrator && context.is_new_issuer => Err(IdentityConflict::Administrator),
        // The account was linked by name before the backend's IDs were known.
        None if context.linked_name.is_some() => Ok(LinkKind::First),
        None if context.is_administrator && context.relation != Relation::Manager => {
            Err(IdentityConflict::Administrator)
        }
        None if context.is_own_name(&user.name) => Ok(LinkKind::First),
        None => Err(IdentityConflict::NameMismatch),
    }
}

/// The relationship between an accepted identity and the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkKind {
    /// The account is already linked to this identity.
    Same,
    /// The account is linked for the first time, or a link by name is upgraded to a link by ID.
    First,
    /// An owner approved this identity as a replacement for the stored one.
    Replacement,
}

/// The reason a backend user cannot be linked to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdentityConflict {
    /// The account is linked to a different ID.
    IdMismatch,
    /// The username maps to the account's JID, but is spelled differently from the account's name.
    NameMismatch,
    /// The account's user left the backend before their ID was stored, so there is no way to know whether this is the
    /// same user returning or a new user with the same name.
    DepartedUser,
    /// The account has an administrator role, so linking it requires an owner's approval.
    Administrator,
    /// The backend has stopped sending IDs. This is treated as a misconfiguration and does not revoke access.
    MissingId,
}

/// The relationship between a backend and the account it claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The backend already manages the account.
    Manager,
    /// The backend would start managing an account that is currently local or managed by another backend.
    Adoption,
    /// The backend is an issuer that only authenticates the user, while another backend continues to manage the
    /// account. The `linked_backends` setting allows this.
    Shared,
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
    /// Whether a sync has processed the user's departure from the backend, which includes storing a disabled user's
    /// identity. This is false for accounts deprovisioned by Hearth 0.1.0, so the next sync looks them up again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_departure_recorded: bool,
}

/// An owner's single-use permission to link a new identity.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Approval {
    /// The exact backend username, or `None` for the account's own name.
    pub(crate) name: Option<String>,
    pub(crate) expires_at: Timestamp,
}

/// Everything that [`decide_link`] knows about one account and one backend.
struct LinkContext<'a> {
    relation: Relation,
    linked_id: Option<&'a str>,
    linked_name: Option<&'a str>,
    approval: Option<&'a Approval>,
    /// The names that count as the account's own: its username in this backend (or else its unescaped localpart), and
    /// its username in the backend that manages it.
    own_names: [&'a str; 2],
    spelling: Spelling,
    /// Whether an issuer is presenting an ID for an account that so far only has IDs from other issuers or backends.
    is_new_issuer: bool,
    /// Whether the account was deprovisioned because its user left the backend.
    has_left: bool,
    is_administrator: bool,
}

/// How closely a username must match the account's name when the two are first linked.
#[derive(Clone, Copy)]
enum Spelling {
    /// Used for issuers, which cannot be queried to find out whether both `Kim` and `kim` exist.
    Exact,
    AnyCase,
    /// Any name that maps to the account's JID is accepted, because the `trust_names` setting is enabled.
    Any,
}

impl LinkContext<'_> {
    fn is_own_name(&self, name: &str) -> bool {
        self.own_names.iter().any(|own| match self.spelling {
            Spelling::Exact => *own == name,
            // Compare in both cases, because each conversion alone lets a lookalike through: the Kelvin sign lowercases
            // to `k`, and the long s uppercases to `S`.
            Spelling::AnyCase => own.to_lowercase() == name.to_lowercase() && own.to_uppercase() == name.to_uppercase(),
            Spelling::Any => true,
        })
    }
}

/// A backend user's claim to an existing account.
pub(crate) struct AccountClaim<'a> {
    backend: &'a Backend,
    jid: &'a Jid,
    account: &'a StoredAccount,
    user: &'a BackendUser,
    relation: Relation,
}

impl<'a> AccountClaim<'a> {
    /// Creates a claim that, if accepted, makes `backend` the account's managing backend.
    pub(crate) fn new(backend: &'a Backend, jid: &'a Jid, account: &'a StoredAccount, user: &'a BackendUser) -> Self {
        let relation = if account.belongs_to(backend) {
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

    /// Converts this into a claim that leaves the account with its current backend.
    pub(crate) fn shared(mut self) -> Self {
        if self.relation == Relation::Adoption {
            self.relation = Relation::Shared;
        }
        self
    }
}

impl BackendRegistry {
    /// Evaluates a claim, querying the account's role only if the result depends on it.
    pub(crate) async fn check_claim(&self, claim: &AccountClaim<'_>) -> Result<LinkKind, BackendError> {
        let verdict = match self.evaluate_claim(claim, true) {
            Err(IdentityConflict::Administrator) => {
                self.evaluate_claim(claim, self.has_admin_role(Some(claim.account)).await?)
            }
            verdict => verdict,
        };
        Ok(verdict?)
    }

    /// Evaluates a claim without I/O. `is_administrator` states whether the account has an administrator role. Passing
    /// `true` is safe if that is unknown, because it can only cause more claims to be rejected.
    pub(crate) fn evaluate_claim(
        &self,
        claim: &AccountClaim<'_>,
        is_administrator: bool,
    ) -> Result<LinkKind, IdentityConflict> {
        let backend = claim.backend;
        let stored = LinkData::from_link(&claim.account.link);
        let namespace = id_namespace(backend);
        let localpart = escaping::unescape(claim.jid.local().unwrap_or_default());
        let stored_name = (claim.relation == Relation::Manager && !stored.name.is_empty()).then_some(&stored.name);
        let approval = stored.identities.approvals.get(&namespace);
        let spelling = if backend.common.trusts_names {
            Spelling::Any
        } else if backend.checks_passwords {
            Spelling::AnyCase
        } else {
            Spelling::Exact
        };

        let context = LinkContext {
            relation: claim.relation,
            linked_id: stored.identities.subjects.get(&namespace).map(String::as_str),
            linked_name: stored
                .identities
                .names
                .get(&namespace)
                .or(stored_name)
                .map(String::as_str),
            approval: approval.filter(|approval| self.storage.now() < approval.expires_at),
            own_names: [stored_name.unwrap_or(&localpart).as_str(), stored.name.as_str()],
            spelling,
            is_new_issuer: backend.issuer().is_some()
                && matches!(claim.user.identity, Identity::Id(_))
                && !stored.identities.subjects.is_empty()
                && stored.identities.get(backend).is_none(),
            has_left: claim.account.link.left_at.is_some(),
            is_administrator,
        };
        decide_link(&context, claim.user)
    }

    /// Fails with [`BackendError::Entry`] unless the user may use or create the account at `jid`. Lookalikes of other
    /// accounts are rejected later, by the transaction that creates the account.
    pub(crate) async fn require_identity(
        &self,
        backend: &Backend,
        jid: &Jid,
        account: Option<&StoredAccount>,
        user: &BackendUser,
    ) -> Result<(), BackendError> {
        if let Some(account) = account {
            return self
                .check_claim(&AccountClaim::new(backend, jid, account, user))
                .await
                .map(drop);
        }
        if backend.common.trusts_names {
            return Ok(());
        }

        let localpart = jid.local().unwrap_or_default();
        if self.name_rules.load().is_reserved_name(localpart) {
            return Err(BackendError::Entry(text!(
                "the name is reserved (settings: registration.reserved_names, trust_names)"
            )));
        }
        // Apart from case and domain, the username must survive JID normalization unchanged. Otherwise, a user with a
        // lookalike name could take the account meant for the real name.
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
        Err(BackendError::Entry(lookalike_error(&account_name)))
    }
}

impl Identities {
    /// Returns the initial identities for a new account.
    pub(crate) fn new(backend: &Backend, user: &BackendUser) -> Self {
        let mut identities = Self::default();
        identities.record(backend, user, LinkKind::First);
        identities
    }

    /// Stores an accepted identity. This consumes any pending approval, unless it was granted for a different name.
    pub(crate) fn record(&mut self, backend: &Backend, user: &BackendUser, link: LinkKind) {
        let namespace = id_namespace(backend);
        let approved_name = self
            .approvals
            .get(&namespace)
            .and_then(|approval| approval.name.as_ref());
        if approved_name.is_none_or(|name| *name == user.name) {
            self.approvals.remove(&namespace);
        }
        if link == LinkKind::Same {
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

    /// Records that the user has left the backend. Any unused approval is discarded, so that a new user with the same
    /// name cannot use it.
    pub(crate) fn record_departure(&mut self, backend: &Backend) {
        self.approvals.remove(&id_namespace(backend));
        self.is_departure_recorded = true;
    }
}

/// Returns the namespace for a backend's IDs. `sub` is only unique within its issuer (OpenID Connect Core §5.7).
fn id_namespace(backend: &Backend) -> String {
    match backend.issuer() {
        Some(issuer) => issuer.id.clone(),
        None => format!("source {}", backend.name()),
    }
}

pub(crate) fn lookalike_error(other: &str) -> Text {
    text!("the name looks like {other} (setting: trust_names)")
}

impl From<IdentityConflict> for BackendError {
    fn from(conflict: IdentityConflict) -> Self {
        match conflict {
            IdentityConflict::IdMismatch | IdentityConflict::DepartedUser => Self::Entry(text!(
                "this name used to belong to another user; an administrator must delete the old account or, if it \
                 is the same user, run `hearth auth-backend relink`"
            )),
            IdentityConflict::NameMismatch => Self::Entry(text!(
                "an existing account spells this name differently; if it is the same user, an owner can run \
                 `hearth auth-backend relink` with --user"
            )),
            IdentityConflict::Administrator => Self::Entry(text!(
                "this name belongs to an administrator: an owner must link the account with `hearth auth-backend relink`"
            )),
            IdentityConflict::MissingId => Self::Failed(text!(
                "the backend no longer sends user IDs; check its settings and permissions, or run `hearth auth-backend \
                 relink`"
            )),
        }
    }
}

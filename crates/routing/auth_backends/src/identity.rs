//! Determines which backend identity owns an account.
//!
//! Invariant: an account has at most one identity per backend, and only an owner's [`Approval`] replaces it. A name
//! merely locates the account, because many names map to one JID. [`decide`] is the only place that compares
//! identities; logins, lookups, syncs and SSO revalidation all act on its result.

use std::collections::BTreeMap;

use i18n::{Text, text};
use jiff::Timestamp;
use protocol::{Jid, jid::escaping};
use serde::{Deserialize, Serialize};

use crate::{Identity, Person, SourceError, Sources, accounts::Remembered, registry::Existing, source::Source};

/// Decides whether a backend user may use the existing account that their name maps to.
fn decide(facts: &Facts<'_>, person: &Person) -> Result<Link, Refusal> {
    let is_approved = facts.approval.is_some_and(|approval| match &approval.name {
        Some(name) => *name == person.name,
        None => facts.is_own_name(&person.name),
    });
    if facts.is_administrator && facts.relation == Relation::Takeover && !is_approved {
        return Err(Refusal::Administrator);
    }

    let mismatch = match (facts.linked_id, facts.linked_name, &person.identity) {
        (Some(linked), _, Identity::Id(id)) if linked == id => return Ok(Link::Same),
        (Some(_), _, Identity::Id(_)) => Some(Refusal::OtherId),
        (Some(_), _, Identity::Name) => Some(Refusal::MissingId),
        (None, Some(linked), _) if linked != person.name => Some(Refusal::OtherName),
        (None, Some(_), Identity::Name) => return Ok(Link::Same),
        (None, Some(_), Identity::Id(_)) | (None, None, _) => None,
    };
    match mismatch {
        Some(_) if is_approved => Ok(Link::Replacement),
        Some(refusal) => Err(refusal),
        None if is_approved => Ok(Link::First),
        None if facts.has_left => Err(Refusal::Leaver),
        None if facts.is_administrator && facts.is_new_issuer => Err(Refusal::Administrator),
        // The account was linked by name before the backend's IDs were known.
        None if facts.linked_name.is_some() => Ok(Link::First),
        None if facts.is_administrator && facts.relation != Relation::Holder => Err(Refusal::Administrator),
        None if facts.is_own_name(&person.name) => Ok(Link::First),
        None => Err(Refusal::OtherName),
    }
}

/// The relationship between an accepted identity and the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Same,
    First,
    /// An owner approved this identity as a replacement for the stored one.
    Replacement,
}

/// The reason a backend user cannot be linked to an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    OtherId,
    OtherName,
    /// The user left before an ID was stored, so a returning user is indistinguishable from a successor.
    Leaver,
    /// The account has an administrator role, so linking it requires an owner's approval.
    Administrator,
    /// The backend has stopped sending IDs. This is treated as a misconfiguration and does not revoke access.
    MissingId,
}

/// The relationship between a backend and the account it claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The backend already manages the account.
    Holder,
    /// The backend would adopt the account.
    Takeover,
    /// The backend is an issuer that authenticates another backend's account (`linked_backends`).
    Shared,
}

/// An account's stored identities. The maps are keyed by each backend's ID namespace.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Identities {
    /// Stable IDs. The field name dates from 0.1.0, which stored issuer subjects here.
    subjects: BTreeMap<String, String>,
    /// Exact names, for backends without IDs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    names: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    approvals: BTreeMap<String, Approval>,
    /// Whether a sync has looked up the departed user's identity, which 0.1.0 did not do.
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

/// Everything that [`decide`] knows about one account and one backend.
struct Facts<'a> {
    relation: Relation,
    linked_id: Option<&'a str>,
    linked_name: Option<&'a str>,
    approval: Option<&'a Approval>,
    /// The account's name in this backend (by default its unescaped localpart), and in the backend that manages it.
    own_names: [&'a str; 2],
    spelling: Spelling,
    /// Whether the user has a subject from an issuer while all the account's stored IDs come from elsewhere.
    is_new_issuer: bool,
    has_left: bool,
    is_administrator: bool,
}

/// How closely a name must match the account's for a first link.
#[derive(Clone, Copy)]
enum Spelling {
    /// Used for issuers, which cannot be queried to find out whether both `Kim` and `kim` exist.
    Exact,
    AnyCase,
    /// The operator vouches for the backend's names.
    Any,
}

impl Facts<'_> {
    fn is_own_name(&self, name: &str) -> bool {
        self.own_names.iter().any(|own| match self.spelling {
            Spelling::Exact => *own == name,
            // Either mapping alone accepts compatibility characters, such as the Kelvin sign or the long s.
            Spelling::AnyCase => own.to_lowercase() == name.to_lowercase() && own.to_uppercase() == name.to_uppercase(),
            Spelling::Any => true,
        })
    }
}

/// A backend user's claim to an existing account.
pub(crate) struct Claim<'a> {
    source: &'a Source,
    jid: &'a Jid,
    account: &'a Existing,
    person: &'a Person,
    relation: Relation,
}

impl<'a> Claim<'a> {
    /// Creates a claim under which the backend keeps or adopts the account.
    pub(crate) fn new(source: &'a Source, jid: &'a Jid, account: &'a Existing, person: &'a Person) -> Self {
        let relation = if account.belongs_to(source) {
            Relation::Holder
        } else {
            Relation::Takeover
        };
        Self {
            source,
            jid,
            account,
            person,
            relation,
        }
    }

    /// Converts this into a claim that leaves the account with its current backend.
    pub(crate) fn shared(mut self) -> Self {
        if self.relation == Relation::Takeover {
            self.relation = Relation::Shared;
        }
        self
    }
}

impl Sources {
    /// Evaluates a claim, querying the account's role only if the result depends on it.
    pub(crate) async fn identify(&self, claim: &Claim<'_>) -> Result<Link, SourceError> {
        let verdict = match self.verdict(claim, true) {
            Err(Refusal::Administrator) => self.verdict(claim, self.is_protected(Some(claim.account)).await?),
            verdict => verdict,
        };
        Ok(verdict?)
    }

    /// Evaluates a claim without I/O. Setting `is_administrator` is always the conservative choice.
    pub(crate) fn verdict(&self, claim: &Claim<'_>, is_administrator: bool) -> Result<Link, Refusal> {
        let source = claim.source;
        let stored = Remembered::of(&claim.account.link);
        let authority = authority(source);
        let localpart = escaping::unescape(claim.jid.local().unwrap_or_default());
        let held_name = (claim.relation == Relation::Holder && !stored.name.is_empty()).then_some(&stored.name);
        let approval = stored.identities.approvals.get(&authority);
        let spelling = if source.common.trusts_names {
            Spelling::Any
        } else if source.checks_passwords {
            Spelling::AnyCase
        } else {
            Spelling::Exact
        };

        let facts = Facts {
            relation: claim.relation,
            linked_id: stored.identities.subjects.get(&authority).map(String::as_str),
            linked_name: stored
                .identities
                .names
                .get(&authority)
                .or(held_name)
                .map(String::as_str),
            approval: approval.filter(|approval| self.storage.now() < approval.expires_at),
            own_names: [held_name.unwrap_or(&localpart).as_str(), stored.name.as_str()],
            spelling,
            is_new_issuer: source.issuer().is_some()
                && matches!(claim.person.identity, Identity::Id(_))
                && !stored.identities.subjects.is_empty()
                && stored.identities.get(source).is_none(),
            has_left: claim.account.link.left_at.is_some(),
            is_administrator,
        };
        decide(&facts, claim.person)
    }

    /// Fails with [`SourceError::Entry`] unless the user may use or create the account at `jid`. Lookalikes of other
    /// accounts are rejected later, by the transaction that creates the account.
    pub(crate) async fn require_identity(
        &self,
        source: &Source,
        jid: &Jid,
        account: Option<&Existing>,
        person: &Person,
    ) -> Result<(), SourceError> {
        if let Some(account) = account {
            return self.identify(&Claim::new(source, jid, account, person)).await.map(drop);
        }
        if source.common.trusts_names {
            return Ok(());
        }

        let localpart = jid.local().unwrap_or_default();
        if self.name_rules.load().is_reserved_name(localpart) {
            return Err(SourceError::Entry(text!(
                "the name is reserved (settings: registration.reserved_names, trust_names)"
            )));
        }
        let plain = escaping::unescape(localpart);
        let is_plain = |name: &str| name.to_lowercase() == plain || name.to_uppercase() == plain.to_uppercase();
        if is_plain(&person.name) || person.name.rsplit_once('@').is_some_and(|(name, _)| is_plain(name)) {
            return Ok(());
        }
        Err(SourceError::Entry(looks_like(&plain)))
    }
}

impl Identities {
    /// Returns the initial identities for a new account.
    pub(crate) fn of(source: &Source, person: &Person) -> Self {
        let mut identities = Self::default();
        identities.record(source, person, Link::First);
        identities
    }

    /// Stores an accepted identity. This consumes any pending approval, unless it was granted for a different name.
    pub(crate) fn record(&mut self, source: &Source, person: &Person, link: Link) {
        let authority = authority(source);
        let awaited = self
            .approvals
            .get(&authority)
            .and_then(|approval| approval.name.as_ref());
        if awaited.is_none_or(|name| *name == person.name) {
            self.approvals.remove(&authority);
        }
        if link == Link::Same {
            return;
        }

        self.subjects.remove(&authority);
        self.names.remove(&authority);
        match &person.identity {
            Identity::Id(id) => self.subjects.insert(authority, id.clone()),
            Identity::Name => self.names.insert(authority, person.name.clone()),
        };
    }

    /// Returns the identity stored for a backend.
    pub(crate) fn get(&self, source: &Source) -> Option<Identity> {
        let authority = authority(source);
        let id = self.subjects.get(&authority).cloned().map(Identity::Id);
        id.or_else(|| self.names.contains_key(&authority).then_some(Identity::Name))
    }

    pub(crate) fn approve(&mut self, source: &Source, approval: Approval) {
        self.approvals.insert(authority(source), approval);
    }

    /// Records that the user has left. An unused approval must not pass to a successor.
    pub(crate) fn record_departure(&mut self, source: &Source) {
        self.approvals.remove(&authority(source));
        self.is_departure_recorded = true;
    }
}

/// Returns the namespace for a backend's IDs. `sub` is only unique within its issuer (OpenID Connect Core §5.7).
fn authority(source: &Source) -> String {
    match source.issuer() {
        Some(issuer) => issuer.id.clone(),
        None => format!("source {}", source.name()),
    }
}

pub(crate) fn looks_like(other: &str) -> Text {
    text!("the name looks like {other} (setting: trust_names)")
}

impl From<Refusal> for SourceError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::OtherId | Refusal::Leaver => Self::Entry(text!(
                "this name used to belong to someone else; an administrator must delete the old account or, if it \
                 is the same user, run `hearth auth-backend relink`"
            )),
            Refusal::OtherName => Self::Entry(text!(
                "an existing account spells this name differently; if it is the same user, an owner can run \
                 `hearth auth-backend relink` with --user"
            )),
            Refusal::Administrator => Self::Entry(text!(
                "this name belongs to an administrator: an owner must link the account with `hearth auth-backend relink`"
            )),
            Refusal::MissingId => Self::Failed(text!(
                "the backend no longer sends user IDs; check its settings and permissions, or run `hearth auth-backend \
                 relink`"
            )),
        }
    }
}

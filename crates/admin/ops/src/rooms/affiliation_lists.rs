//! Changes many of a room's affiliations in one transaction.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{Element, Jid};
use storage::RoomAffiliation;

use super::{Affiliation, find_room, parse_reason, room_audit_entry};
use crate::{lookup::audit_jid, operation::prelude::*};

/// Namespace of the requests that only the MUC service may send to a room.
const ROOM_ADMIN_NS: &str = "urn:hearth:rooms";
/// Maximum number of changes that an audit entry lists individually.
const MAX_AUDITED_CHANGES: usize = 100;
/// Order in which a room applies the changes. Removals come first, to make space in a full list.
const ORDER: [Affiliation; 5] = [
    Affiliation::None,
    Affiliation::Owner,
    Affiliation::Admin,
    Affiliation::Member,
    Affiliation::Outcast,
];

/// Change many of a room's affiliations at once. If one change is rejected, none takes effect.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeAffiliations {
    /// Room JID.
    pub room: String,
    /// Affiliations to set. If a JID appears more than once, its last entry applies.
    #[serde(default)]
    pub changes: Vec<AffiliationChange>,
    /// Lists to replace. Their current entries are removed unless they appear in `changes`.
    #[serde(default)]
    pub replace: Vec<Affiliation>,
    /// Reason shown to the room's occupants.
    #[serde(default)]
    pub reason: String,
}

/// The new affiliation of a user or domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffiliationChange {
    /// Bare JID, or a domain to ban.
    pub address: String,
    /// New affiliation. Use `none` to remove it, or `outcast` to ban.
    pub affiliation: Affiliation,
}

/// The result of changing a room's affiliations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedAffiliations {
    /// The entries whose affiliation differs from before, sorted by JID.
    pub changed: Vec<AffiliationChange>,
}

impl Operation for ChangeAffiliations {
    const NAME: &str = "room.affiliation.change";
    const ROUTE: Route = Route::post("/rooms/{room}/affiliations").body("AffiliationChanges");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ChangedAffiliations;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let listed = self.changes.iter().take(MAX_AUDITED_CHANGES);
        let mut parts: Vec<String> = listed
            .map(|change| format!("{}: {}", audit_jid(&change.address), change.affiliation))
            .collect();
        if self.changes.len() > MAX_AUDITED_CHANGES {
            parts.push(format!("{} more", self.changes.len() - MAX_AUDITED_CHANGES));
        }
        parts.extend(self.replace.iter().map(|list| format!("{list} list replaced")));
        let after = format!("{} {}", parts.join(", "), self.reason);
        Some(room_audit_entry(&self.room).after(after.trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ChangedAffiliations, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let reason = parse_reason(&self.reason)?;
        let stored = cx.storage.rooms().affiliations(found.id()).await?;
        let current: BTreeMap<&str, &RoomAffiliation> = stored.iter().map(|row| (row.jid.as_str(), row)).collect();
        let current_affiliation = |jid: &Jid| {
            let row = current.get(jid.as_str());
            row.and_then(|row| Affiliation::parse(&row.affiliation))
                .unwrap_or_default()
        };

        let mut changes = BTreeMap::new();
        for jid in current.keys().filter_map(|jid| jid.parse::<Jid>().ok()) {
            let affiliation = current_affiliation(&jid);
            if affiliation != Affiliation::None && self.replace.contains(&affiliation) {
                changes.insert(jid, Affiliation::None);
            }
        }
        for change in self.changes {
            let jid = change.address.trim().parse::<Jid>();
            let jid = jid.map_err(|_| OpsError::InvalidAccountJid(change.address))?;
            changes.insert(jid.to_bare(), change.affiliation);
        }
        // Leave existing entries alone, so that resubmitting a list keeps their reasons.
        changes.retain(|jid, affiliation| {
            let is_granted = current
                .get(jid.as_str())
                .is_some_and(|row| row.is_granted == Some(true));
            let is_service = jid.local().is_none() && !matches!(affiliation, Affiliation::None | Affiliation::Outcast);
            *affiliation != current_affiliation(jid) || !is_service && (reason.is_some() || !is_granted)
        });

        let is_changed = |(jid, affiliation): &(&Jid, &Affiliation)| **affiliation != current_affiliation(jid);
        check_users(cx, changes.iter().filter(is_changed).collect()).await?;
        if !changes.is_empty() {
            found.send_change(cx, request(&changes, reason.as_deref())).await?;
        }

        let changed = changes
            .iter()
            .filter(is_changed)
            .map(|(jid, affiliation)| AffiliationChange {
                address: jid.to_string(),
                affiliation: *affiliation,
            });
        Ok(ChangedAffiliations {
            changed: changed.collect(),
        })
    }
}

/// Checks that every new owner, admin and member is a remote user or an existing account. Otherwise, anyone who registered
/// the name later would inherit the affiliation.
async fn check_users(cx: Call<'_>, changes: Vec<(&Jid, &Affiliation)>) -> Result<(), OpsError> {
    let mut by_domain: BTreeMap<&str, Vec<&Jid>> = BTreeMap::new();
    for (jid, affiliation) in changes {
        match affiliation {
            Affiliation::None | Affiliation::Outcast => {}
            _ if jid.local().is_none() => return Err(OpsError::InvalidAccountJid(jid.to_string())),
            Affiliation::Member | Affiliation::Admin | Affiliation::Owner => {
                by_domain.entry(jid.domain()).or_default().push(jid);
            }
        }
    }

    for host in cx.storage.hosts().list().await? {
        let Some(users) = by_domain.get(host.domain.as_str()) else {
            continue;
        };
        let localparts: Vec<&str> = users.iter().filter_map(|user| user.local()).collect();
        let existing = BTreeSet::from_iter(cx.storage.accounts().existing(host.id, &localparts).await?);
        if let Some(missing) = users
            .iter()
            .find(|user| !existing.contains(user.local().unwrap_or_default()))
        {
            return Err(OpsError::AccountNotFound((*missing).clone()));
        }
    }
    Ok(())
}

/// Builds the room's compact request. As `muc#admin` items, a long list would exceed the maximum stanza size.
fn request(changes: &BTreeMap<Jid, Affiliation>, reason: Option<&str>) -> Element {
    let lists = ORDER.into_iter().filter_map(|list| {
        let entries = changes.iter().filter(|(_, affiliation)| **affiliation == list);
        let jids: Vec<&str> = entries.map(|(jid, _)| jid.as_str()).collect();
        (!jids.is_empty()).then(|| Element::new(&list.to_string(), ROOM_ADMIN_NS).text(jids.join(" ")))
    });
    Element::new("affiliations", ROOM_ADMIN_NS)
        .maybe_attr("reason", reason)
        .children_from(lists)
}

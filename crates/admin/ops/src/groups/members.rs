//! Operations that manage a group's members and group administrators.
//!
//! A group administrator is an ordinary user who may add and remove that group's members, but has no other privileges.

use std::collections::HashSet;

use protocol::Jid;
use storage::{AccountId, Group, HostId, Subscription};

use super::{find_group, qualified_name};
use crate::{Role, Services, lookup::find_account, operation::prelude::*};

/// Maximum number of JIDs per request.
pub const MAX_BULK_LINES: usize = 1_000;

/// List the members of a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListMembers {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Only members whose username has this prefix.
    #[serde(default)]
    pub prefix: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of members, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberPage {
    /// Members on this page.
    pub members: Vec<Member>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// Bare JID.
    pub jid: String,
    /// Whether the member is a group administrator, who can add and remove members.
    pub is_admin: bool,
}

impl Operation for ListMembers {
    const NAME: &str = "group.members.list";
    const ROUTE: Route = Route::get("/groups/{host}/{group}/members");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = MemberPage;

    async fn run(self, cx: Call<'_>) -> Result<MemberPage, OpsError> {
        let size = self.page.size()?;
        let (_, group) = find_group(cx, &self.host, &self.group).await?;
        let prefix = self.prefix.trim().to_lowercase();
        let mut stored = cx
            .storage
            .groups()
            .members(group.id, &prefix, &self.page.after, size + 1)
            .await?;
        let next = truncate_page(&mut stored, size).map(|member| member.localpart.clone());
        let members = stored.into_iter().map(|member| Member {
            jid: format!("{}@{}", member.localpart, self.host),
            is_admin: member.is_admin,
        });
        Ok(MemberPage {
            members: members.collect(),
            next,
        })
    }
}

/// List the groups that an account belongs to, sorted by name.
#[derive(Debug, Default)]
pub struct ListAccountGroups {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ListAccountGroups {
    const NAME: &str = "account.groups";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let groups = cx
            .storage
            .groups()
            .memberships(cx.account(&self.jid).await?.account.id)
            .await?;
        Ok(groups.into_iter().map(|membership| membership.group).collect())
    }
}

/// Add accounts to a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AddMembers {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Up to 1000 bare JIDs.
    pub members: Vec<String>,
    /// Whether to skip empty entries, such as blank lines in pasted text, instead of rejecting the request.
    #[serde(skip)]
    pub skips_empty: bool,
}

/// Result of adding members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddedMembers {
    /// Number of new members.
    pub added: usize,
    /// Number of accounts that were already members.
    #[serde(rename = "already")]
    pub already_members: usize,
    /// JIDs that could not be added. These do not prevent the rest from being added.
    #[serde(rename = "refused")]
    pub rejected: Vec<RejectedMember>,
}

/// A JID that could not be added to the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedMember)]
pub struct RejectedMember {
    /// Position in the request, starting at 1.
    pub line: usize,
    /// The JID as submitted.
    pub jid: String,
    /// Reason for the rejection.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for AddMembers {
    const NAME: &str = "group.members.add";
    const ROUTE: Route = Route::post("/groups/{host}/{group}/members").body("NewMembers");
    const PERMISSION: Permission = Permission::ManageMembers;
    const EFFECTS: &[Effect] = &[];
    type Output = AddedMembers;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = self
            .single_member_jid()
            .unwrap_or_else(|| format!("{} addresses", self.numbered_jids().count()));
        Some(Entry::new(qualified_name(&self.host, &self.group)).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<AddedMembers, OpsError> {
        let count = self.numbered_jids().count();
        if !self.skips_empty && count < self.members.len() {
            return Err(OpsError::invalid(
                "members",
                text!("One of the JIDs is empty. No members were added."),
            ));
        }
        let (host, group) = editable_group(cx, &self.host, &self.group).await?;
        if count > MAX_BULK_LINES {
            return Err(OpsError::TooManyLines {
                count,
                limit: MAX_BULK_LINES,
            });
        }

        let contacts = mutual_contacts(cx);
        let mut result = AddedMembers::default();
        let mut accounts = Vec::new();
        let mut seen = HashSet::new();
        for (line, address) in self.numbered_jids() {
            match self.resolve_member(cx, host, contacts.as_ref(), address).await? {
                Ok(account) if seen.insert(account) => accounts.push(account),
                Ok(_) => result.already_members += 1,
                Err(reason) => result.rejected.push(RejectedMember {
                    line,
                    jid: address.replace(['\r', '\n'], "\u{fffd}"),
                    reason,
                }),
            }
        }

        result.added = cx.storage.groups().add_members(group.id, &accounts).await?;
        result.already_members += accounts.len() - result.added;
        if result.added > 0 {
            cx.sessions.notify_shared_rosters_changed().await;
            let group = qualified_name(&self.host, &self.group);
            let member = self.single_member_jid();
            tracing::info!(actor = %cx.actor, group, member, "group members added");
        }
        Ok(result)
    }
}

impl AddMembers {
    /// Builds a request from text with one JID per line.
    #[must_use]
    pub fn from_lines(host: &str, group: &str, lines: &str) -> Self {
        Self {
            host: host.to_owned(),
            group: group.to_owned(),
            members: lines.lines().map(str::to_owned).collect(),
            skips_empty: true,
        }
    }

    /// Returns the non-empty JIDs with their 1-based positions.
    fn numbered_jids(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..)
            .zip(self.members.iter().map(String::as_str).map(str::trim))
            .filter(not_empty)
    }

    /// Returns the normalized JID if the request contains exactly one.
    fn single_member_jid(&self) -> Option<String> {
        if self.numbered_jids().count() != 1 {
            return None;
        }
        let (_, address) = self.numbered_jids().next()?;
        Some(jid_for_audit(address, &self.host))
    }

    /// Resolves a prospective member. The inner error explains why the account cannot be added.
    ///
    /// Members of a group that is shared in rosters can see each other's presence. To keep a group administrator from
    /// watching arbitrary users that way, they may only add accounts that already exchange presence with them.
    /// `contacts` identifies those accounts, and is `None` if the actor may add any account.
    async fn resolve_member(
        &self,
        cx: Call<'_>,
        host: HostId,
        contacts: Option<&MutualContacts>,
        text: &str,
    ) -> Result<Result<AccountId, Text>, OpsError> {
        let local = match parse_localpart(text, &self.host) {
            Ok(local) => local,
            Err(reason) => return Ok(Err(reason)),
        };
        let account = cx
            .storage
            .accounts()
            .find(host, &local)
            .await?
            .map(|account| account.id);
        let address = format!("{local}@{}", self.host);
        if let Some(contacts) = contacts
            && !is_mutual_contact(cx, contacts, account, &address).await?
        {
            // Nonexistent accounts get the same error, to prevent account enumeration.
            return Ok(Err(text!(
                "{address} does not share its presence with you: subscribe to each other first"
            )));
        }
        Ok(account.ok_or_else(|| text!("account {account} not found", account = address)))
    }
}

fn not_empty((_, address): &(usize, &str)) -> bool {
    !address.is_empty()
}

/// A group administrator and the accounts they exchange presence with.
struct MutualContacts {
    /// Bare JID of the group administrator.
    admin: Jid,
    /// Bare JIDs of the accounts that already exchange presence with the administrator through a shared roster group.
    via_groups: HashSet<String>,
}

/// Returns the actor's JID if their only role is group administrator.
fn group_admin(actor: &Actor) -> Option<&Jid> {
    match actor {
        Actor::Account {
            jid,
            role: Role::GroupAdmin,
            ..
        } => Some(jid),
        _ => None,
    }
}

/// Collects a group administrator's mutual contacts from shared groups.
///
/// Returns `None` for server and host administrators, who may add any account.
fn mutual_contacts(cx: Call<'_>) -> Option<MutualContacts> {
    let jid = group_admin(cx.actor)?;
    let shared = cx.sessions.shared_contacts(jid).into_iter();
    let mutual = shared.filter(|(_, share)| share.to && share.from);
    Some(MutualContacts {
        admin: jid.clone(),
        via_groups: mutual.map(|(jid, _)| jid.to_string()).collect(),
    })
}

/// Returns whether an account and the group administrator already see each other's presence.
///
/// The account's own roster is authoritative, because it records that user's consent.
async fn is_mutual_contact(
    cx: Call<'_>,
    contacts: &MutualContacts,
    account: Option<AccountId>,
    address: &str,
) -> Result<bool, OpsError> {
    if contacts.via_groups.contains(address) || contacts.admin.as_str() == address {
        return Ok(true);
    }
    let Some(account) = account else { return Ok(false) };
    let entry = cx.storage.roster().get(account, contacts.admin.as_str()).await?;
    Ok(entry.is_some_and(|entry| entry.subscription == Subscription::Both))
}

/// Remove a member from a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RemoveMember {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for RemoveMember {
    const NAME: &str = "group.members.remove";
    const ROUTE: Route = Route::delete("/groups/{host}/{group}/members/{jid}");
    const PERMISSION: Permission = Permission::ManageMembers;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(qualified_name(&self.host, &self.group)).before(jid_for_audit(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = editable_group(cx, &self.host, &self.group).await?;
        let (group, account) = resolve_member_ids(cx, found, &self.host, &self.jid).await?;
        check_removal(cx, account, &self.group).await?;
        if !cx.storage.groups().remove_member(group, account).await? {
            return Err(OpsError::NotMember(self.jid));
        }
        cx.sessions.notify_shared_rosters_changed().await;
        let group = qualified_name(&self.host, &self.group);
        tracing::info!(actor = %cx.actor, group, member = self.jid, "group member removed");
        Ok(())
    }
}

/// Make a member a group administrator, who can add and remove members.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct GrantGroupAdmin {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for GrantGroupAdmin {
    const NAME: &str = "group.admin.grant";
    const ROUTE: Route = Route::put("/groups/{host}/{group}/admins/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(qualified_name(&self.host, &self.group)).after(jid_for_audit(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_admin(cx, [&self.host, &self.group], &self.jid, true).await
    }
}

/// Demote a group administrator to an ordinary member.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RevokeGroupAdmin {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for RevokeGroupAdmin {
    const NAME: &str = "group.admin.revoke";
    const ROUTE: Route = Route::delete("/groups/{host}/{group}/admins/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(qualified_name(&self.host, &self.group)).after(jid_for_audit(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_admin(cx, [&self.host, &self.group], &self.jid, false).await
    }
}

/// Sets a member's group administrator flag, which only lets them add and remove members through ad-hoc commands.
async fn set_admin(cx: Call<'_>, [host, name]: [&str; 2], address: &str, is_admin: bool) -> Result<(), OpsError> {
    let (group, account) = resolve_member_ids(cx, find_group(cx, host, name).await?, host, address).await?;
    let is_member = cx.storage.groups().set_admin(group, account, is_admin).await?;
    is_member
        .then_some(())
        .ok_or_else(|| OpsError::NotMember(address.to_owned()))
}

impl Services {
    /// Returns the names of the groups that an account administers, all of which are on its own host.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn administered_groups(&self, jid: &Jid) -> Result<Vec<String>, OpsError> {
        let Some(account) = find_account(&self.storage, jid).await? else {
            return Ok(Vec::new());
        };
        let groups = self.storage.groups().memberships(account.id).await?.into_iter();
        let administered = groups.filter(|membership| membership.is_admin);
        Ok(administered.map(|membership| membership.group).collect())
    }
}

/// Looks up a group whose membership the actor may change.
///
/// Group administrators get the same error for unknown groups as for groups they do not manage, so that group names are
/// not leaked.
async fn editable_group(cx: Call<'_>, host: &str, name: &str) -> Result<(HostId, Group), OpsError> {
    let Some(jid) = group_admin(cx.actor) else {
        return find_group(cx, host, name).await;
    };
    let denied = || {
        cx.actor
            .permission_denied(Text::untranslated(qualified_name(host, name)))
    };
    if jid.domain() != host || !cx.administered_groups(jid).await?.iter().any(|own| own == name) {
        return Err(denied());
    }
    let host_id = cx.storage.hosts().find(host).await?.ok_or_else(denied)?;
    let group = cx.storage.groups().get(host_id, name).await?;
    Ok((host_id, group.ok_or_else(denied)?))
}

/// Prevents one group administrator from removing another.
async fn check_removal(cx: Call<'_>, account: AccountId, name: &str) -> Result<(), OpsError> {
    let Some(jid) = group_admin(cx.actor) else {
        return Ok(());
    };
    let actor_account = find_account(&cx.storage, jid)
        .await?
        .map(|actor_account| actor_account.id);
    let groups = cx.storage.groups().memberships(account).await?;
    let is_admin = groups
        .iter()
        .any(|membership| membership.group == name && membership.is_admin);
    if is_admin && actor_account != Some(account) {
        Err(cx.actor.permission_denied(text!("another group administrator")))
    } else {
        Ok(())
    }
}

/// Resolves a group and a member's username or JID to their database IDs. Does not check that the account is actually
/// in the group.
async fn resolve_member_ids(
    cx: Call<'_>,
    (host_id, group): (HostId, Group),
    host: &str,
    address: &str,
) -> Result<(storage::AccountGroupId, AccountId), OpsError> {
    let not_member = || OpsError::NotMember(address.to_owned());
    let local = parse_localpart(address, host).map_err(|_| not_member())?;
    let account = cx.storage.accounts().find(host_id, &local).await?;
    Ok((group.id, account.ok_or_else(not_member)?.id))
}

/// Normalizes a JID for the audit log, falling back to the raw input if it is invalid.
fn jid_for_audit(text: &str, host: &str) -> String {
    parse_localpart(text, host).map_or_else(|_| text.to_owned(), |local| format!("{local}@{host}"))
}

/// Extracts the localpart from a username or a bare JID on `host`.
fn parse_localpart(text: &str, host: &str) -> Result<String, Text> {
    let jid = if text.contains('@') {
        text.parse::<Jid>()
    } else {
        Jid::from_parts(Some(text), host, None)
    };
    let jid = jid.map_err(|error| text!("invalid JID: {error}"))?;
    match jid.local() {
        _ if jid.domain() != host => Err(text!("only accounts on {host} can be members")),
        Some(_) if !jid.is_bare() => Err(text!("an account JID must not include a resource")),
        Some(local) => Ok(local.to_owned()),
        None => Err(text!("not an account JID")),
    }
}

#[cfg(test)]
mod tests {
    use super::parse_localpart;

    #[test]
    fn members_must_be_accounts_on_same_host() {
        for (text, expected) in [
            ("romeo", Some("romeo")),
            ("Romeo@Verona", Some("romeo")),
            ("romeo@mantua", None),
            ("romeo@verona/orchard", None),
            ("verona", Some("verona")),
            ("@verona", None),
            ("two words", None),
            ("<script>@verona", None),
        ] {
            assert_eq!(parse_localpart(text, "verona").ok().as_deref(), expected, "{text}");
        }
    }
}

//! Members of groups.

use std::collections::HashSet;

use protocol::Jid;
use storage::{AccountId, Group, HostId, Subscription};

use super::{find_group, target};
use crate::{Role, Services, lookup::find_account, operation::prelude::*};

/// Upper limit for addresses in one request.
pub const BULK_LINES_MAX: usize = 1_000;

/// List the members of a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListMembers {
    /// Host of the group.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Only members whose names have this prefix.
    #[serde(default)]
    pub prefix: String,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of members, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberPage {
    /// The members.
    pub members: Vec<Member>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// Bare JID.
    pub jid: String,
    /// Whether it may add and remove members.
    pub is_admin: bool,
}

impl Operation for ListMembers {
    const NAME: &str = "group.members.list";
    const ROUTE: Route = Route::get("/groups/{host}/{group}/members");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = MemberPage;

    async fn run(self, cx: Call<'_>) -> Result<MemberPage, OpsError> {
        let (size, (_, group)) = (self.page.size()?, find_group(cx, &self.host, &self.group).await?);
        let prefix = self.prefix.trim().to_lowercase();
        let mut stored = cx
            .storage
            .groups()
            .members(group.number, &prefix, &self.page.after, size + 1)
            .await?;
        let next = cut_page(&mut stored, size).map(|member| member.localpart.clone());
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

/// List the names of the groups of an account, sorted.
#[derive(Debug, Default)]
pub struct ListGroupsOfAccount {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ListGroupsOfAccount {
    const NAME: &str = "account.groups";
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let groups = cx
            .storage
            .groups()
            .of_account(cx.account(&self.jid).await?.account.id)
            .await?;
        Ok(groups.into_iter().map(|membership| membership.group).collect())
    }
}

/// Add accounts to a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AddMembers {
    /// Host of the group.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JIDs, 1000 at most.
    pub members: Vec<String>,
    /// Whether empty entries are left out, as the empty lines of a text are. Otherwise they are an error.
    #[serde(skip)]
    pub skips_empty: bool,
}

/// Result of adding members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddedMembers {
    /// Number of new members.
    pub added: usize,
    /// Number of accounts that were members already.
    pub already: usize,
    /// Addresses that could not be added. The others were added.
    pub refused: Vec<RefusedMember>,
}

/// An address that could not be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedMember {
    /// Its position in the request, from 1.
    pub line: usize,
    /// The address.
    pub jid: String,
    /// Reason why it could not be added.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for AddMembers {
    const NAME: &str = "group.members.add";
    const ROUTE: Route = Route::post("/groups/{host}/{group}/members").body("NewMembers");
    const NEEDS: Needs = Needs::Members;
    const EFFECTS: &[Effect] = &[];
    type Output = AddedMembers;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = self
            .only_member()
            .unwrap_or_else(|| format!("{} addresses", self.addresses().count()));
        Some(Entry::of(target(&self.host, &self.group)).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<AddedMembers, OpsError> {
        let count = self.addresses().count();
        if !self.skips_empty && count < self.members.len() {
            return Err(OpsError::invalid(
                "members",
                text!("One of the addresses is empty. Nothing was added."),
            ));
        }
        let (host, group) = editable_group(cx, &self.host, &self.group).await?;
        if count > BULK_LINES_MAX {
            return Err(OpsError::TooManyLines {
                count,
                limit: BULK_LINES_MAX,
            });
        }
        let (contacts, mut result) = (mutual_contacts(cx), AddedMembers::default());
        let (mut accounts, mut seen) = (Vec::new(), HashSet::new());
        for (line, address) in self.addresses() {
            match self.find(cx, host, contacts.as_ref(), address).await? {
                Ok(account) if seen.insert(account) => accounts.push(account),
                Ok(_) => result.already += 1,
                Err(reason) => result.refused.push(RefusedMember {
                    line,
                    jid: address.replace(['\r', '\n'], "\u{fffd}"),
                    reason,
                }),
            }
        }
        result.added = cx.storage.groups().add_members(group.number, &accounts).await?;
        result.already += accounts.len() - result.added;
        if result.added > 0 {
            cx.sessions.sharing_changed().await;
            let (group, member) = (target(&self.host, &self.group), self.only_member());
            tracing::info!(actor = %cx.actor, group, member, "a group has new members");
        }
        Ok(result)
    }
}

impl AddMembers {
    /// A request for the addresses in a text, one on each line.
    #[must_use]
    pub fn of_lines(host: &str, group: &str, lines: &str) -> Self {
        Self {
            host: host.to_owned(),
            group: group.to_owned(),
            members: lines.lines().map(str::to_owned).collect(),
            skips_empty: true,
        }
    }

    /// The addresses, each with its position from 1.
    fn addresses(&self) -> impl Iterator<Item = (usize, &str)> {
        (1..)
            .zip(self.members.iter().map(String::as_str).map(str::trim))
            .filter(not_empty)
    }

    /// The normalised address, if there is only one.
    fn only_member(&self) -> Option<String> {
        let (_, address) = self.addresses().next().filter(|_| self.addresses().count() == 1)?;
        Some(logged_address(address, &self.host))
    }

    /// Finds a new member, or the reason why it cannot be one. An administrator of the group is an ordinary user, and
    /// can add only `contacts`: a shared group shows its members' presence.
    async fn find(
        &self,
        cx: Call<'_>,
        host: HostId,
        contacts: Option<&MutualContacts>,
        text: &str,
    ) -> Result<Result<AccountId, Text>, OpsError> {
        let local = match localpart(text, &self.host) {
            Ok(local) => local,
            Err(why) => return Ok(Err(why)),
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
            // The same for an account that does not exist, which the actor must not find out.
            return Ok(Err(text!(
                "{address} does not share its presence with you: subscribe to each other first"
            )));
        }
        Ok(account.ok_or_else(|| text!("there is no account {account}", account = address)))
    }
}

fn not_empty((_, address): &(usize, &str)) -> bool {
    !address.is_empty()
}

/// A group administrator, and the accounts that share their presence with them.
struct MutualContacts {
    /// Bare JID of the group administrator.
    of: Jid,
    /// Bare JIDs of the accounts that shared groups connect in both directions.
    by_groups: HashSet<String>,
}

/// The address of the actor, if it is only an administrator of groups.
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

/// The group administrator who adds members, with the accounts that see each other's presence with them by shared
/// groups. None: the actor is an administrator of the server, who may add any account.
fn mutual_contacts(cx: Call<'_>) -> Option<MutualContacts> {
    let jid = group_admin(cx.actor)?;
    let shared = cx.sessions.shared_contacts(jid).into_iter();
    let mutual = shared.filter(|(_, share)| share.to && share.from);
    Some(MutualContacts {
        of: jid.clone(),
        by_groups: mutual.map(|(jid, _)| jid.to_string()).collect(),
    })
}

/// Whether an account and the group administrator see each other's presence already. The account's own roster
/// decides, because it holds its consent.
async fn is_mutual_contact(
    cx: Call<'_>,
    contacts: &MutualContacts,
    account: Option<AccountId>,
    address: &str,
) -> Result<bool, OpsError> {
    if contacts.by_groups.contains(address) || contacts.of.as_str() == address {
        return Ok(true);
    }
    let Some(account) = account else { return Ok(false) };
    let entry = cx.storage.roster().get(account, contacts.of.as_str()).await?;
    Ok(entry.is_some_and(|entry| entry.subscription == Subscription::Both))
}

/// Remove a member from a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RemoveMember {
    /// Host of the group.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for RemoveMember {
    const NAME: &str = "group.members.remove";
    const ROUTE: Route = Route::delete("/groups/{host}/{group}/members/{jid}");
    const NEEDS: Needs = Needs::Members;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(target(&self.host, &self.group)).before(logged_address(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = editable_group(cx, &self.host, &self.group).await?;
        let (group, account) = member(cx, found, &self.host, &self.jid).await?;
        check_removal(cx, account, &self.group).await?;
        if !cx.storage.groups().remove_member(group, account).await? {
            return Err(OpsError::NoMember(self.jid));
        }
        cx.sessions.sharing_changed().await;
        let group = target(&self.host, &self.group);
        tracing::info!(actor = %cx.actor, group, member = self.jid, "a group lost a member");
        Ok(())
    }
}

/// Make a member an administrator of the group, who may add and remove members.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct GrantGroupAdmin {
    /// Host of the group.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for GrantGroupAdmin {
    const NAME: &str = "group.admin.grant";
    const ROUTE: Route = Route::put("/groups/{host}/{group}/admins/{jid}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(target(&self.host, &self.group)).after(logged_address(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_admin(cx, [&self.host, &self.group], &self.jid, true).await
    }
}

/// Make a group administrator a plain member again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RevokeGroupAdmin {
    /// Host of the group.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Bare JID of the member.
    pub jid: String,
}

impl Operation for RevokeGroupAdmin {
    const NAME: &str = "group.admin.revoke";
    const ROUTE: Route = Route::delete("/groups/{host}/{group}/admins/{jid}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(target(&self.host, &self.group)).after(logged_address(&self.jid, &self.host)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_admin(cx, [&self.host, &self.group], &self.jid, false).await
    }
}

/// Group administrators add and remove members with ad-hoc commands from a chat client. They get no other permissions.
async fn set_admin(cx: Call<'_>, [host, name]: [&str; 2], address: &str, is_admin: bool) -> Result<(), OpsError> {
    let (group, account) = member(cx, find_group(cx, host, name).await?, host, address).await?;
    let is_member = cx.storage.groups().set_admin(group, account, is_admin).await?;
    is_member
        .then_some(())
        .ok_or_else(|| OpsError::NoMember(address.to_owned()))
}

impl Services {
    /// Names of the groups that an account administers. They all belong to its own host.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn administered_groups(&self, jid: &Jid) -> Result<Vec<String>, OpsError> {
        let Some(account) = find_account(&self.storage, jid).await? else {
            return Ok(Vec::new());
        };
        let groups = self.storage.groups().of_account(account.id).await?.into_iter();
        let own = groups.filter(|membership| membership.is_admin);
        Ok(own.map(|membership| membership.group).collect())
    }
}

/// Finds a group whose members the actor may change. For group administrators the error is the same for unknown
/// groups and for those of others, so that names are not revealed.
async fn editable_group(cx: Call<'_>, host: &str, name: &str) -> Result<(HostId, Group), OpsError> {
    let Some(jid) = group_admin(cx.actor) else {
        return find_group(cx, host, name).await;
    };
    let denied = || cx.actor.denied(Text::untranslated(target(host, name)));
    if jid.domain() != host || !cx.administered_groups(jid).await?.iter().any(|own| own == name) {
        return Err(denied());
    }
    let number = cx.storage.hosts().find(host).await?.ok_or_else(denied)?;
    let group = cx.storage.groups().get(number, name).await?;
    Ok((number, group.ok_or_else(denied)?))
}

/// Refuses to let a group administrator remove another one.
async fn check_removal(cx: Call<'_>, account: AccountId, name: &str) -> Result<(), OpsError> {
    let Some(jid) = group_admin(cx.actor) else {
        return Ok(());
    };
    let own = find_account(&cx.storage, jid).await?.map(|own| own.id);
    let groups = cx.storage.groups().of_account(account).await?;
    let is_admin = groups
        .iter()
        .any(|membership| membership.group == name && membership.is_admin);
    if is_admin && own != Some(account) {
        Err(cx.actor.denied(text!("another administrator of the group")))
    } else {
        Ok(())
    }
}

async fn member(
    cx: Call<'_>,
    (number, group): (HostId, Group),
    host: &str,
    address: &str,
) -> Result<(storage::GroupNumber, AccountId), OpsError> {
    let none = || OpsError::NoMember(address.to_owned());
    let local = localpart(address, host).map_err(|_| none())?;
    let account = cx.storage.accounts().find(number, &local).await?;
    Ok((group.number, account.ok_or_else(none)?.id))
}

/// Normalised address for the audit log, or the text itself if it is not an address.
fn logged_address(text: &str, host: &str) -> String {
    localpart(text, host).map_or_else(|_| text.to_owned(), |local| format!("{local}@{host}"))
}

/// Parses the localpart of an account of this host, with or without the host.
fn localpart(text: &str, host: &str) -> Result<String, Text> {
    let jid = if text.contains('@') {
        text.parse::<Jid>()
    } else {
        Jid::from_parts(Some(text), host, None)
    };
    let jid = jid.map_err(|error| text!("this is not an address: {error}"))?;
    match jid.local() {
        _ if jid.domain() != host => Err(text!("only accounts of {host} can be members")),
        Some(_) if !jid.is_bare() => Err(text!("an account address must not include a resource")),
        Some(local) => Ok(local.to_owned()),
        None => Err(text!("this is not an account address")),
    }
}

#[cfg(test)]
mod tests {
    use super::localpart;

    #[test]
    fn members_must_be_accounts_of_the_same_host() {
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
            assert_eq!(localpart(text, "verona").ok().as_deref(), expected, "{text}");
        }
    }
}

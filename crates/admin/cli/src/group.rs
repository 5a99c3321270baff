//! The `hearth group` commands.

use clap::Args;
use ops::{
    Printout, format_timestamp,
    groups::{
        AddMembers, AddedMembers, ChangeGroup, CreateGroup, DeleteGroup, GrantGroupAdmin, Group, ListGroups,
        ListMembers, MAX_BULK_LINES, RemoveMember, RosterVisibility, Sharing, ShowGroup,
    },
};
use serde_json::json;

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<List>();
    commands.add_custom::<Show>();
    commands.add_custom::<Add>();
    commands.add_custom::<Delete>();
    commands.add_custom::<Share>();
    commands.add_custom::<NewMembers>();
    commands.add_custom::<RemoveMembers>();
}

/// Name and host of a group.
#[derive(Debug, Args)]
struct GroupArgs {
    /// Group name.
    group: String,
    /// Host that the group belongs to.
    #[arg(long)]
    host: String,
}

/// List the groups on one host or on all hosts.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only groups on this host.
    #[arg(long)]
    host: Option<String>,
}

impl CustomCommand for List {
    const COMMAND: &str = "group.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut groups = Vec::new();
        for host in client.host_or_all(self.host).await? {
            let request = ListGroups {
                host: Some(host),
                ..ListGroups::default()
            };
            groups.extend(client.call_all_pages(&request).await?.groups);
        }
        client
            .output
            .table(&groups, ["GROUP", "HOST", "MEMBERS", "SHOWN", "CREATED"], |group| {
                [
                    group.name.clone(),
                    group.host.clone(),
                    group.members.to_string(),
                    group.to_string(),
                    format_timestamp(group.created_at),
                ]
            })
    }
}

/// Show a group and its members.
#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    target: GroupArgs,
}

impl CustomCommand for Show {
    const COMMAND: &str = "group.show";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let GroupArgs { host, group } = self.target;
        let request = ListMembers {
            host: host.clone(),
            group: group.clone(),
            ..ListMembers::default()
        };
        let group = client.call(&ShowGroup { host, group }).await?;
        let members = client.call_all_pages(&request).await?.members;
        let description = Some(group.description.clone()).filter(|description| !description.is_empty());
        let lines = members.iter().map(|member| match member.is_admin {
            true => format!("{} (group administrator)", member.jid),
            false => member.jid.clone(),
        });
        let printout: Printout = [summary_line(&group)]
            .into_iter()
            .chain(description)
            .chain(lines)
            .collect();
        client
            .output
            .print(&json!({ "group": group, "members": members }), printout)
    }
}

fn summary_line(group: &Group) -> String {
    format!("{} at {}: {group}", group.name, group.host)
}

/// Create an empty group.
#[derive(Debug, Args)]
pub(crate) struct Add {
    #[command(flatten)]
    target: GroupArgs,
    /// Name shown in rosters. Default: the group name.
    #[arg(long, default_value = "")]
    display_name: String,
    /// Description for administrators.
    #[arg(long, default_value = "")]
    description: String,
}

impl CustomCommand for Add {
    const COMMAND: &str = "group.add";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let GroupArgs { host, group: name } = self.target;
        let message = format!("{name} at {host}: added");
        let request = CreateGroup {
            host,
            name,
            display_name: self.display_name,
            description: self.description,
            sharing: Sharing::default(),
        };
        client.print(&request, |_| message).await
    }
}

/// Delete a group. Its members' accounts are kept.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    target: GroupArgs,
}

impl CustomCommand for Delete {
    const COMMAND: &str = "group.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let GroupArgs { host, group } = self.target;
        let message = format!("{group} at {host}: deleted");
        client.print(&DeleteGroup { host, group }, |()| message).await
    }
}

/// Choose whose rosters include a group's members.
#[derive(Debug, Args)]
pub(crate) struct Share {
    #[command(flatten)]
    target: GroupArgs,
    /// Users whose rosters include the members.
    #[arg(long)]
    with: RosterVisibility,
    /// A group whose members see this group in their rosters. Requires --with groups or --with other-groups. May be
    /// repeated.
    #[arg(long, required_if_eq("with", "groups"))]
    viewer: Vec<String>,
    /// New name to show in rosters.
    #[arg(long)]
    display_name: Option<String>,
}

impl CustomCommand for Share {
    const COMMAND: &str = "group.share";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        if !self.with.has_viewers() && !self.viewer.is_empty() {
            return Err(Failure::Usage(
                "--viewer requires --with groups or other-groups".to_owned(),
            ));
        }
        let GroupArgs { host, group } = self.target;
        let current = client.call(&ShowGroup { host, group }).await?;
        let request = ChangeGroup {
            host: current.host,
            group: current.name,
            display_name: self.display_name.unwrap_or(current.display_name),
            description: current.description,
            sharing: Sharing {
                shown_to: self.with,
                viewers: self.viewer,
            },
        };
        client.print(&request, summary_line).await
    }
}

/// Add accounts to a group.
#[derive(Debug, Args)]
pub(crate) struct NewMembers {
    #[command(flatten)]
    target: GroupArgs,
    /// JID or username, such as alice@localhost or alice.
    #[arg(required = true)]
    members: Vec<String>,
    /// Also make them group administrators, who can add their own contacts and remove members.
    #[arg(long)]
    admin: bool,
}

impl CustomCommand for NewMembers {
    const COMMAND: &str = "group.member.add";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let GroupArgs { host, group } = self.target;
        // Check for empty JIDs before sending anything. The server would reject only the batch that contains one, after
        // earlier batches had already been added.
        if self.members.iter().any(|member| member.trim().is_empty()) {
            return Err(Failure::Operation(
                "One of the JIDs is empty. Nothing was added.".to_owned(),
            ));
        }

        let mut added = AddedMembers::default();
        for (index, members) in self.members.chunks(MAX_BULK_LINES).enumerate() {
            let request = AddMembers {
                host: host.clone(),
                group: group.clone(),
                members: members.to_vec(),
                ..AddMembers::default()
            };
            let result = client.call(&request).await?;
            for jid in request.members {
                if self.admin && result.rejected.iter().all(|rejected| rejected.jid != jid.trim()) {
                    let host = host.clone();
                    let group = group.clone();
                    client.call(&GrantGroupAdmin { host, group, jid }).await?;
                }
            }
            added.added += result.added;
            added.already_members += result.already_members;
            for mut rejected in result.rejected {
                rejected.line += index * MAX_BULK_LINES;
                added.rejected.push(rejected);
            }
        }

        let counts = format!("added: {}; already members: {}", added.added, added.already_members);
        let rejected = added
            .rejected
            .iter()
            .map(|entry| format!("rejected: {}: {}", entry.jid, entry.reason));
        let printout: Printout = [counts].into_iter().chain(rejected).collect();
        let failure = (!added.rejected.is_empty()).then_some("not all accounts were added");
        client.output.print(&added, printout.with_failure(failure))
    }
}

/// Remove accounts from a group.
#[derive(Debug, Args)]
pub(crate) struct RemoveMembers {
    #[command(flatten)]
    target: GroupArgs,
    /// JID or username, such as alice@localhost or alice.
    #[arg(required = true)]
    members: Vec<String>,
}

impl CustomCommand for RemoveMembers {
    const COMMAND: &str = "group.member.remove";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let GroupArgs { host, group } = self.target;
        for jid in self.members {
            let host = host.clone();
            let group = group.clone();
            let message = format!("{jid} is no longer a member");
            client.print(&RemoveMember { host, group, jid }, |()| message).await?;
        }
        Ok(())
    }
}

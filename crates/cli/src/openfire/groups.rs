//! Groups of an Openfire server.

use super::{
    Imported,
    client::{Object, Openfire},
};
use crate::{Client, Failure};
use ops::groups::{AddMembers, CreateGroup, GrantGroupAdmin, Sharing, Shown};

/// Accounts that are added in one request.
const MEMBERS_PER_REQUEST: usize = 1000;

/// Imports all groups with their members.
pub(super) async fn import(
    openfire: &Openfire,
    host: &str,
    client: &mut Client,
    imported: &mut Imported,
) -> Result<(), Failure> {
    for group in openfire.get(&["groups"], &[]).await?.objects("groups") {
        let name = group.text("name");
        // The list has no members.
        let group = openfire.get(&["groups", &name], &[]).await?;
        let shown_to = if group.is_set("shared") {
            Shown::Members
        } else {
            Shown::Nobody
        };
        let new = CreateGroup {
            host: host.to_owned(),
            name: name.clone(),
            description: group.text("description"),
            sharing: Sharing {
                shown_to,
                viewers: Vec::new(),
            },
            ..CreateGroup::default()
        };
        match client.try_call(&new).await? {
            Ok(_) => {
                imported.groups += 1;
                add_members([host, &name], &group, client, imported).await?;
            }
            Err(problem) if problem.is("group-exists") => imported.existing += 1,
            Err(problem) => imported.refuse(format!("group {name}"), problem.detail),
        }
    }
    Ok(())
}

async fn add_members(
    [host, name]: [&str; 2],
    group: &Object,
    client: &mut Client,
    imported: &mut Imported,
) -> Result<(), Failure> {
    let admins = group.texts("admins");
    // Openfire's administrators of a group need not be members.
    let all: Vec<String> = group.texts("members").into_iter().chain(admins.clone()).collect();
    for members in all.chunks(MEMBERS_PER_REQUEST) {
        let request = AddMembers {
            host: host.to_owned(),
            group: name.to_owned(),
            members: members.to_vec(),
            ..AddMembers::default()
        };
        match client.try_call(&request).await? {
            Ok(added) => added.refused.into_iter().for_each(|refused| {
                imported.refuse(
                    format!("{} in the group {name}", refused.jid),
                    refused.reason.to_string(),
                );
            }),
            Err(problem) => imported.refuse(format!("members of the group {name}"), problem.detail),
        }
    }
    for admin in admins {
        let request = GrantGroupAdmin {
            host: host.to_owned(),
            group: name.to_owned(),
            jid: admin,
        };
        // An account that does not exist was refused above.
        let _ = client.try_call(&request).await?;
    }
    Ok(())
}

//! Admin console roles derived from SSO claims. Roles granted manually by an administrator are never changed.

use protocol::Jid;
use storage::{AccountId, Administrators, NewAuditEntry, Role, RoleChange};

use crate::{SourceConfig, SourceError, Sources};

impl Sources {
    /// Grants, changes or revokes a role to match `wanted`. Returns whether the user may access the admin console.
    pub(crate) async fn follow_role(
        &self,
        source: &SourceConfig,
        account: AccountId,
        jid: &Jid,
        wanted: Option<Role>,
    ) -> Result<bool, SourceError> {
        let (administrators, granter) = (self.storage.administrators(), granter(source));
        let held = administrators.role(account).await?;
        if held == wanted {
            return Ok(held.is_some());
        } else if administrators
            .list()
            .await?
            .iter()
            .any(|it| it.account == account && it.granted_by != granter)
        {
            return Ok(true);
        } else if administrators.is_last_owner(account).await? {
            tracing::warn!(target: "sources", account = %jid, "the last owner lost their role at the SSO provider; add another owner with `hearth admin grant`");
            administrators.revoke_all_but_role(account).await?;
            return Ok(false);
        }

        let entry = NewAuditEntry {
            actor: granter.clone(),
            address: None,
            node: self.node.clone(),
            operation: if wanted.is_some() {
                "admin.grant"
            } else {
                "admin.revoke"
            }
            .to_owned(),
            target: jid.to_string(),
            before: held.map(|role| role.word().to_owned()),
            after: wanted.map(|role| role.word().to_owned()),
        };
        let id = self.storage.audit().begin(&entry).await?;
        let change = match wanted {
            Some(role) => administrators.grant(account, role, &granter).await?,
            None => administrators.revoke(account).await?,
        };
        let is_done = change == RoleChange::Done;
        self.storage
            .audit()
            .end(id, if is_done { "done" } else { "refused" })
            .await?;
        Ok(is_done && wanted.is_some())
    }

    /// Revokes all roles granted by a removed backend.
    pub(crate) async fn revoke_roles(&self, source: &SourceConfig) -> Result<(), SourceError> {
        for holder in self.storage.administrators().list().await? {
            if holder.granted_by == granter(source)
                && let Ok(jid) = Jid::from_parts(Some(&holder.localpart), &holder.domain, None)
            {
                self.follow_role(source, holder.account, &jid, None).await?;
            }
        }
        Ok(())
    }
}

fn granter(source: &SourceConfig) -> String {
    format!("{}{} of {}", Administrators::BY_SOURCE, source.name, source.host)
}

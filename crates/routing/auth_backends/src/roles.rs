//! Admin console roles derived from SSO claims. Roles granted manually by an administrator are never changed.

use protocol::Jid;
use storage::{AccountId, Administrators, NewAuditEntry, Role, RoleChange};

use crate::{BackendConfig, BackendError, BackendRegistry};

impl BackendRegistry {
    /// Grants, changes or revokes a role to match `wanted`. Returns whether the user may access the admin console.
    pub(crate) async fn sync_role(
        &self,
        backend: &BackendConfig,
        account: AccountId,
        jid: &Jid,
        wanted: Option<Role>,
    ) -> Result<bool, BackendError> {
        let administrators = self.storage.administrators();
        let granter = granter(backend);
        let current = administrators.role(account).await?;
        if current == wanted {
            return Ok(current.is_some());
        } else if administrators
            .list()
            .await?
            .iter()
            .any(|admin| admin.account == account && admin.granted_by != granter)
        {
            // The role was granted manually or by another backend, so leave it unchanged.
            return Ok(true);
        } else if administrators.is_last_owner(account).await? {
            // The server must always have an owner, so keep the role but revoke the user's existing access.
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
            before: current.map(|role| role.as_str().to_owned()),
            after: wanted.map(|role| role.as_str().to_owned()),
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
    pub(crate) async fn revoke_roles(&self, backend: &BackendConfig) -> Result<(), BackendError> {
        for admin in self.storage.administrators().list().await? {
            if admin.granted_by == granter(backend)
                && let Ok(jid) = Jid::from_parts(Some(&admin.localpart), &admin.domain, None)
            {
                self.sync_role(backend, admin.account, &jid, None).await?;
            }
        }
        Ok(())
    }
}

/// Returns the `granted_by` value that marks a role as granted by this backend.
fn granter(backend: &BackendConfig) -> String {
    format!(
        "{}{} of {}",
        Administrators::GRANTED_BY_BACKEND_PREFIX,
        backend.name,
        backend.host
    )
}

//! Settings, sources of accounts and roles. Most are set by their own operations, so the audit log has each of them.

use portable::records::{Category, Part};
use setting::Value;
use storage::OwnArchiveLimits;

use super::{Writer, change::Change};
use crate::{
    access::{GrantRole, RevokeRole, RoleName},
    compliance::EnableCompliance,
    operation::prelude::*,
    properties::{PropertySource, SetProperty},
    rooms::SetRoomService,
    sources::{SetSource, SourceChange},
};

impl Writer<'_> {
    pub(super) async fn store_settings(&mut self, change: &mut Change<'_>) -> Result<(), OpsError> {
        for part in change.parts.clone() {
            let stored = Box::pin(self.store_setting(part, change.knows(part))).await;
            change.check(part, stored)?;
        }
        for key in std::mem::take(&mut change.removed) {
            let why = if key.0 != Category::Administrators {
                text!("removed on the old server, but kept here")
            } else if let Err(error) = self.revoke(&key.1).await {
                error.text()
            } else {
                change.removed.push(key);
                continue;
            };
            change.remark(&key, why);
        }
        if !self.is_rehearsal {
            self.host = self.cx.host_details(&self.host.domain).await?;
        }
        Ok(())
    }

    /// `is_update`: an earlier import has stored the part.
    async fn store_setting(&self, part: &Part, is_update: bool) -> Result<(), OpsError> {
        let (cx, host) = (self.cx, self.host.domain.clone());
        match part.clone() {
            Part::Property { name, value, entry } => {
                self.set_property(&name, &value, entry.as_deref(), is_update).await
            }
            Part::Source { name, settings } => {
                if !is_update && crate::sources::exists(cx, &host, &name).await? {
                    return Err(OpsError::Refused(text!("already set here")));
                }
                let body = SourceChange {
                    kind: None,
                    position: (!is_update).then_some(1),
                    settings: settings
                        .into_iter()
                        .map(|(name, value)| (name, Value::Text(value)))
                        .collect(),
                };
                match self.is_rehearsal {
                    true => body.check(cx, &host, &name).await,
                    false => cx.call(SetSource { host, name, body }).await,
                }
            }
            _ if self.is_rehearsal => Ok(()),
            Part::RoomService { subdomain, .. }
                if self.room_service(&subdomain).is_ok_and(|it| it.subdomain.is_empty()) =>
            {
                Ok(())
            }
            Part::RoomService {
                subdomain,
                title,
                is_hidden: hidden,
                is_restricted: restricted,
            } => {
                cx.call(SetRoomService {
                    host,
                    subdomain,
                    title,
                    hidden,
                    restricted,
                })
                .await
            }
            Part::Archives {
                keep_days,
                is_compliance,
            } => self.set_archives(keep_days, is_compliance, is_update).await,
            Part::Administrator { localpart } => self.grant(&localpart).await,
            _ => Ok(()),
        }
    }

    async fn set_property(
        &self,
        name: &str,
        value: &str,
        entry: Option<&str>,
        is_update: bool,
    ) -> Result<(), OpsError> {
        let properties = &self.cx.properties;
        let before = properties.get(name).await?;
        let value = match entry {
            Some(entry) => {
                let mut list = properties.effective_list(name).await?;
                list.retain(|other| other.split('=').next() != Some(entry));
                list.push(value.to_owned());
                list.join(",")
            }
            None if before.value.to_string() == value => return Ok(()),
            None if is_update || before.source == PropertySource::Default => value.to_owned(),
            None => return Err(OpsError::Refused(text!("already set here"))),
        };
        match self.is_rehearsal {
            true => properties.refusal(name, &value).map_or(Ok(()), Err),
            false => self.cx.call(SetProperty::of(name, &value)).await.map(drop),
        }
    }

    /// Without limits of its own, the host would lose its old messages within an hour.
    async fn set_archives(&self, keep_days: u32, is_compliance: bool, is_update: bool) -> Result<(), OpsError> {
        let archives = self.cx.storage.archives();
        if is_update || archives.host_limits(self.host.id).await? == OwnArchiveLimits::default() {
            let limits = OwnArchiveLimits {
                max_days: Some(keep_days),
                max_messages: Some(0),
            };
            archives.set_host_limits(self.host.id, limits).await?;
        }
        if is_compliance && self.host.compliance.since.is_none() {
            let enable = EnableCompliance {
                host: self.host.domain.clone(),
                keep_days: Some(keep_days),
                notice: None,
                only_new: true,
            };
            self.cx.call(enable).await?;
        }
        Ok(())
    }

    async fn grant(&self, localpart: &str) -> Result<(), OpsError> {
        let account = self.imported_account(localpart).await?;
        if self.cx.is_administrator(&account).await? {
            return Ok(());
        }
        let has_source = match &account.link.source {
            Some(source) => crate::sources::exists(self.cx, &self.host.domain, source).await?,
            None => false,
        };
        // With an owner who cannot log in, the server would not offer its set-up any more.
        if !account.has_keys && !has_source || account.is_locked(self.cx.now()) {
            return Err(OpsError::Refused(text!("the account cannot log in")));
        }
        let grant = GrantRole {
            jid: self.address(localpart)?.to_string(),
            role: RoleName::Owner,
            host: None,
        };
        self.cx.call(grant).await
    }

    async fn revoke(&self, localpart: &str) -> Result<(), OpsError> {
        let jid = self.address(localpart)?.to_string();
        match self.is_rehearsal {
            true => Ok(()),
            false => {
                self.cx
                    .call(RevokeRole {
                        jid,
                        transfer_to: None,
                        end: true,
                    })
                    .await
            }
        }
    }
}

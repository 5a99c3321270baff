//! Stores imported properties, authentication backends and roles. Most changes go through the same operations that an
//! administrator would use, so they appear in the audit log.

use base::settings::Value;
use ops::{
    access::RevokeRole,
    auth_backends::{BackendChange, SetBackend},
    compliance::EnableCompliance,
    prelude::*,
    properties::{PropertySource, SetProperty},
    rooms::SetRoomService,
};
use storage::ArchiveLimitOverrides;

use super::{Writer, diff::Change};
use crate::records::{Category, Part};

/// Imported properties that restrict access and have permissive defaults.
const RESTRICTIONS: [&str; 7] = [
    "c2s.allowed",
    "connections.blocked",
    "console.allowed",
    "openfire_api.allowed",
    "registration.password_change",
    "s2s.allowed",
    "s2s.enabled",
];

impl Writer<'_> {
    /// Stores the access restrictions. Must run before the data they protect is stored.
    ///
    /// # Errors
    /// Aborts the import if a restriction cannot be stored and its property still has the permissive default.
    pub(super) async fn store_restrictions(&self, change: &mut Change<'_>) -> Result<(), OpsError> {
        for part in change.parts.clone() {
            let name = match part {
                Part::Unconvertible { name, .. } => name.as_str(),
                Part::Property { name, .. } if RESTRICTIONS.contains(&name.as_str()) => name.as_str(),
                _ => continue,
            };
            let is_default = self.cx.properties.get(name).await?.source == PropertySource::Default;
            let result = Box::pin(self.store_setting(part, change.had_part(part))).await;
            if let Err(error) = &result
                && is_default
                && !error.is_unavailable()
            {
                return Err(OpsError::Rejected(text!(
                    "an access restriction would be lost: {why}. Set the property {name} yourself, then import again",
                    why = error.text()
                )));
            }
            change.take_pending(part);
            change.skip_if_rejected(part, result)?;
        }
        Ok(())
    }

    pub(super) async fn store_settings(&mut self, change: &mut Change<'_>) -> Result<(), OpsError> {
        let mut parts = change.parts.clone();
        // Store secrets last, so that the properties naming the server that receives a secret are already in place.
        parts.sort_by_key(|part| !self.destination_properties(part).is_empty());
        for part in parts {
            let result = match Box::pin(self.require_imported_destination(part, change)).await {
                Ok(()) => Box::pin(self.store_setting(part, change.had_part(part))).await,
                Err(error) => Err(error),
            };
            change.skip_if_rejected(part, result)?;
        }
        Box::pin(self.store_administrators(change)).await?;

        for key in std::mem::take(&mut change.removed) {
            let reason = if key.0 != Category::Administrators {
                text!("removed on the old server, but kept in Hearth")
            } else if let Err(error) = self.revoke_role(&key.1).await {
                error.text()
            } else {
                change.removed.push(key);
                continue;
            };
            change.add_remark(&key, reason);
        }
        if !self.is_dry_run {
            self.host = self.cx.host_details(&self.host.domain).await?;
        }
        Ok(())
    }

    /// If `part` is a secret property, such as an SMTP password, returns the properties that identify the server it is
    /// sent to. Otherwise returns an empty list.
    fn destination_properties(&self, part: &Part) -> &'static [&'static str] {
        match part {
            Part::Property { name, .. } => self
                .cx
                .properties
                .definition(name)
                .map_or(&[], |definition| definition.sent_to),
            _ => &[],
        }
    }

    /// Rejects a secret if Hearth would send it to a server other than the one in the imported settings.
    async fn require_imported_destination(&self, part: &Part, change: &Change<'_>) -> Result<(), OpsError> {
        let destination = self.destination_properties(part);
        for other in &change.record.parts {
            if let (Part::Property { name: secret, .. }, Part::Property { name, value, .. }) = (part, other)
                && destination.contains(&name.as_str())
            {
                let is_imported = match self.is_dry_run {
                    true => change.has_part(&other.key()),
                    false => self.cx.properties.get(name).await?.value.to_string() == *value,
                };
                if !is_imported {
                    return Err(OpsError::Rejected(text!(
                        "{secret} would be sent to a different server: unset it first, or enter it again along with {name}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Stores one setting. `is_update` is true if an earlier import stored the part.
    async fn store_setting(&self, part: &Part, is_update: bool) -> Result<(), OpsError> {
        let cx = self.cx;
        let host = self.host.domain.clone();
        match part.clone() {
            Part::Property { name, value, entry } => {
                self.set_property(&name, &value, entry.as_deref(), is_update).await
            }
            Part::Source { name, settings } => {
                if !is_update && ops::auth_backends::exists(cx, &host, &name).await? {
                    return Err(OpsError::Rejected(text!("already set in Hearth")));
                }
                let body = BackendChange {
                    kind: None,
                    position: (!is_update).then_some(1),
                    settings: settings
                        .into_iter()
                        .map(|(name, value)| (name, Value::Text(value)))
                        .collect(),
                };
                match self.is_dry_run {
                    true => body.check(cx, &host, &name).await,
                    false => cx.call(SetBackend { host, name, body }).await,
                }
            }
            Part::Unconvertible { origin, .. } => Err(OpsError::Rejected(text!("{origin} cannot be converted"))),
            _ if self.is_dry_run => Ok(()),
            // The host's default MUC service, which is stored with an empty subdomain, already exists.
            Part::RoomService { subdomain, .. }
                if self
                    .room_service(&subdomain)
                    .is_ok_and(|service| service.subdomain.is_empty()) =>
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
            } => self.configure_archives(keep_days, is_compliance, is_update).await,
            _ => Ok(()),
        }
    }

    /// Sets a property, unless the operator has already set it in Hearth. If `entry` is given, adds or replaces only
    /// the list entry with that key. `is_update` is true if an earlier import set the property, which allows
    /// overwriting it.
    async fn set_property(
        &self,
        name: &str,
        value: &str,
        entry: Option<&str>,
        is_update: bool,
    ) -> Result<(), OpsError> {
        let properties = &self.cx.properties;
        let current = properties.get(name).await?;
        let value = match entry {
            Some(entry) => {
                let mut list = properties.effective_list(name).await?;
                list.retain(|other| other.split('=').next() != Some(entry));
                list.push(value.to_owned());
                list.join(",")
            }
            None if current.value.to_string() == value => return Ok(()),
            None if is_update || current.source == PropertySource::Default => value.to_owned(),
            None => return Err(OpsError::Rejected(text!("already set in Hearth"))),
        };
        match self.is_dry_run {
            true => properties.validation_error(name, &value).map_or(Ok(()), Err),
            false => self.cx.call(SetProperty::new(name, &value)).await.map(drop),
        }
    }

    /// Sets the host's archive retention and enables the compliance archive if requested. The host needs its own
    /// retention limits, because under the server-wide ones old imported messages would be deleted within an hour.
    async fn configure_archives(
        &self,
        keep_days: u32,
        enable_compliance: bool,
        is_update: bool,
    ) -> Result<(), OpsError> {
        let archives = self.cx.storage.archives();
        if is_update || archives.host_limits(self.host.id).await? == ArchiveLimitOverrides::default() {
            let limits = ArchiveLimitOverrides {
                max_days: Some(keep_days),
                max_messages: Some(0),
            };
            archives.set_host_limits(self.host.id, limits).await?;
        }
        if enable_compliance && self.host.compliance.since.is_none() {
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

    async fn revoke_role(&self, localpart: &str) -> Result<(), OpsError> {
        let jid = self.account_jid(localpart)?.to_string();
        match self.is_dry_run {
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

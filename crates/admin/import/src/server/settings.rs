//! Stores imported properties, authentication backends and roles. Most changes go through the same operations that an
//! administrator would use, so they appear in the audit log.
//!
//! The settings arrive as an import record. Each [`RecordPart`] of that record is one setting, such as a property
//! or a backend. The [`RecordDiff`] lists the parts that were added, changed or removed on the old server since the
//! previous import.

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

use super::{BatchWriter, diff::RecordDiff};
use crate::records::{Category, RecordPart};

/// Imported properties that restrict access and have permissive defaults.
const ACCESS_RESTRICTIONS: [&str; 7] = [
    "c2s.allowed",
    "connections.blocked",
    "console.allowed",
    "openfire_api.allowed",
    "registration.password_change",
    "s2s.allowed",
    "s2s.enabled",
];

/// The property that lists the hosts with Openfire compatibility.
const COMPAT_HOSTS: &str = "compat.openfire_hosts";

impl BatchWriter<'_> {
    /// Enables Openfire compatibility for the host. A host that is already listed keeps its position, because the first
    /// one also serves clients that name an unknown domain.
    pub(super) async fn enable_compat(&self) -> Result<(), OpsError> {
        let domain = &self.host.domain;
        if self.cx.properties.effective_list(COMPAT_HOSTS).await?.contains(domain) {
            return Ok(());
        }
        self.set_property(COMPAT_HOSTS, domain, Some(domain), false).await
    }

    /// Stores the access restrictions. Must run before the data they protect is stored.
    ///
    /// # Errors
    /// Aborts the import if a restriction cannot be stored and its property still has the permissive default.
    pub(super) async fn store_access_restrictions(&self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        for part in diff.pending.clone() {
            let name = match part {
                RecordPart::UnconvertibleRestriction { property: name, .. } => name.as_str(),
                RecordPart::Property { name, .. } if ACCESS_RESTRICTIONS.contains(&name.as_str()) => name.as_str(),
                _ => continue,
            };
            let is_default = self.cx.properties.get(name).await?.source == PropertySource::Default;
            let result = Box::pin(self.store_setting(part, diff.was_part_imported(part))).await;
            if let Err(error) = &result
                && is_default
                && !error.is_unavailable()
            {
                return Err(OpsError::Rejected(text!(
                    "an access restriction would be lost: {reason}. Set {name} manually, then rerun the import",
                    reason = error.text()
                )));
            }
            diff.remove_pending(part);
            diff.skip_if_rejected(part, result)?;
        }
        Ok(())
    }

    /// Stores the remaining settings and updates the roles. A setting that was removed on the old server is kept,
    /// whereas a removed administrator loses their role.
    pub(super) async fn store_settings(&mut self, diff: &mut RecordDiff<'_>) -> Result<(), OpsError> {
        let mut parts = diff.pending.clone();
        // Store secrets last, after their endpoint properties (such as the SMTP hostname and port).
        parts.sort_by_key(|part| !self.endpoint_properties(part).is_empty());
        for part in parts {
            let result = match Box::pin(self.check_secret_endpoint(part, diff)).await {
                Ok(()) => Box::pin(self.store_setting(part, diff.was_part_imported(part))).await,
                Err(error) => Err(error),
            };
            diff.skip_if_rejected(part, result)?;
        }
        Box::pin(self.store_administrators(diff)).await?;

        for key in std::mem::take(&mut diff.removed) {
            let (category, name) = &key;
            let reason = if *category != Category::Administrators {
                text!("removed on the old server, but kept in Hearth")
            } else if let Err(error) = self.revoke_role(name).await {
                error.text()
            } else {
                diff.removed.push(key);
                continue;
            };
            diff.warn(&key, reason);
        }
        if !self.is_dry_run {
            self.host = self.cx.host_details(&self.host.domain).await?;
        }
        Ok(())
    }

    /// If `part` is a secret property, such as an SMTP password, returns the properties that define the endpoint it is
    /// sent to. Otherwise returns an empty list.
    fn endpoint_properties(&self, part: &RecordPart) -> &'static [&'static str] {
        match part {
            RecordPart::Property { name, .. } => self
                .cx
                .properties
                .definition(name)
                .map_or(&[], |definition| definition.sent_to),
            _ => &[],
        }
    }

    /// Rejects a secret if Hearth would send it to an endpoint other than the imported one, which would leak it.
    async fn check_secret_endpoint(&self, part: &RecordPart, diff: &RecordDiff<'_>) -> Result<(), OpsError> {
        let endpoint_properties = self.endpoint_properties(part);
        for other in &diff.record.parts {
            if let (RecordPart::Property { name: secret, .. }, RecordPart::Property { name, value, .. }) = (part, other)
                && endpoint_properties.contains(&name.as_str())
            {
                let matches_import = match self.is_dry_run {
                    true => diff.is_part_accepted(&other.key()),
                    false => self.cx.properties.get(name).await?.value.to_string() == *value,
                };
                if !matches_import {
                    return Err(OpsError::Rejected(text!(
                        "skipped {secret} because {name} differs from the imported value: set both manually"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Stores one setting. `is_update` is true if an earlier import stored a version of it.
    async fn store_setting(&self, part: &RecordPart, is_update: bool) -> Result<(), OpsError> {
        let cx = self.cx;
        let host = self.host.domain.clone();
        match part.clone() {
            RecordPart::Property { name, value, entry_key } => {
                self.set_property(&name, &value, entry_key.as_deref(), is_update).await
            }
            // A new backend is placed first in the host's backend order.
            RecordPart::AuthBackend { name, settings } => {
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
            RecordPart::UnconvertibleRestriction { old_setting, .. } => Err(OpsError::Rejected(text!(
                "{origin} cannot be converted",
                origin = old_setting
            ))),
            _ if self.is_dry_run => Ok(()),
            // The host's default MUC service, which is stored with an empty subdomain, already exists.
            RecordPart::RoomService { subdomain, .. }
                if self
                    .room_service(&subdomain)
                    .is_ok_and(|service| service.subdomain.is_empty()) =>
            {
                Ok(())
            }
            RecordPart::RoomService {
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
            RecordPart::ArchiveSettings {
                retention_days,
                enable_compliance,
            } => {
                self.configure_archives(retention_days, enable_compliance, is_update)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Sets a property, unless the administrator has already set it in Hearth. If `entry_key` is given, adds or
    /// replaces only the list entry with that key. `is_update` is true if an earlier import set the property, which
    /// allows overwriting it.
    async fn set_property(
        &self,
        name: &str,
        value: &str,
        entry_key: Option<&str>,
        is_update: bool,
    ) -> Result<(), OpsError> {
        let properties = &self.cx.properties;
        let current = properties.get(name).await?;
        let value = match entry_key {
            Some(key) => {
                let mut list = properties.effective_list(name).await?;
                list.retain(|entry| entry.split('=').next() != Some(key));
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
    /// retention limits, because the server-wide limits would purge old imported messages within an hour.
    async fn configure_archives(
        &self,
        retention_days: u32,
        enable_compliance: bool,
        is_update: bool,
    ) -> Result<(), OpsError> {
        let archives = self.cx.storage.archives();
        if is_update || archives.host_limits(self.host.id).await? == ArchiveLimitOverrides::default() {
            let limits = ArchiveLimitOverrides {
                max_days: Some(retention_days),
                // 0 means unlimited.
                max_messages: Some(0),
            };
            archives.set_host_limits(self.host.id, limits).await?;
        }
        if enable_compliance && self.host.compliance.since.is_none() {
            let enable = EnableCompliance {
                host: self.host.domain.clone(),
                keep_days: Some(retention_days),
                notice: None,
                skip_backfill: true,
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
                        // Also revoke this administrator's invitations and disable their webhooks and policy hooks.
                        revoke_grants: true,
                    })
                    .await
            }
        }
    }
}

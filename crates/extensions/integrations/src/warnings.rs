//! Warnings for administrators about webhooks and feeds that fall behind, and about failing policy hooks. A warning's
//! message stays the same for as long as the problem persists.

use std::time::Duration;

use i18n::{Text, text};
use storage::{Backlog, Integration, IntegrationKind, StorageError, earlier};

use crate::Integrations;

/// Backlog age at which a webhook counts as lagging.
const LAG_THRESHOLD: Duration = Duration::from_mins(10);
/// How long to keep warning after a hook's last failure.
const FAILURE_WARNING_PERIOD: Duration = Duration::from_mins(5);

/// A problem with an integration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Whether events have been lost or soon will be.
    pub is_serious: bool,
    /// Description of the problem.
    pub message: Text,
    /// Suggested fix.
    pub advice: Text,
}

impl Integrations {
    /// Returns the current warnings and updates the event delay metric.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn warnings(&self) -> Result<Vec<Warning>, StorageError> {
        let mut warnings = Vec::new();
        let now = self.storage.now();
        let mut oldest = now;
        let has_any = self.snapshot.load().subscribers > 0 || self.has_policy();
        let all = if has_any {
            self.storage.integrations().list().await?
        } else {
            Vec::new()
        };

        for integration in &all {
            let name = integration.name.as_str();
            if integration.is_disabled {
                warnings.push(Warning {
                    is_serious: true,
                    message: text!("{name} is disabled because its creator no longer has access"),
                    advice: text!("check its URL on the Integrations page, then save it again or remove it"),
                });
            }
            match integration.kind {
                IntegrationKind::Webhook | IntegrationKind::Feed => {
                    let backlog = self.storage.events().backlog(integration.position).await?;
                    oldest = oldest.min(backlog.since.unwrap_or(now));
                    warnings.extend(self.backlog_warning(integration, &backlog));
                }
                IntegrationKind::Hook
                    if integration
                        .last_failure
                        .as_ref()
                        .is_some_and(|(at, _)| *at > earlier(now, FAILURE_WARNING_PERIOD)) =>
                {
                    warnings.push(Warning {
                        is_serious: false,
                        message: text!("hook {name} failed within the last five minutes"),
                        advice: failure_advice(integration),
                    });
                }
                IntegrationKind::Hook | IntegrationKind::Rule => {}
            }
        }
        base::metrics::EVENTS_DELAY.set(usize::try_from(now.duration_since(oldest).as_secs()).unwrap_or_default());
        Ok(warnings)
    }

    fn backlog_warning(&self, integration: &Integration, backlog: &Backlog) -> Option<Warning> {
        let settings = self.settings.load();
        let name = integration.name.as_str();
        let has_waited = |time| {
            backlog
                .since
                .is_some_and(|since| since < earlier(self.storage.now(), time))
        };
        let (is_serious, message, advice) = if backlog.last_expired.is_some() || integration.events_lost_at.is_some() {
            let advice = text!("fix the receiving application, then resume the integration on the Integrations page");
            (
                true,
                text!("events expired before they were delivered to {name}"),
                advice,
            )
        } else if backlog.bytes > settings.max_bytes / 2 || has_waited(storage::days(settings.retention_days) / 2) {
            let advice = text!(
                "fix the receiving application, or increase event retention (events.retention_days, events.max_bytes)"
            );
            (
                true,
                text!("events queued for {name} have reached half of the retention period or storage limit"),
                advice,
            )
        } else if integration.kind == IntegrationKind::Webhook && has_waited(LAG_THRESHOLD) {
            let advice = failure_advice(integration);
            (
                false,
                text!("events have been queued for webhook {name} for more than ten minutes"),
                advice,
            )
        } else {
            return None;
        };
        Some(Warning {
            is_serious,
            message,
            advice,
        })
    }
}

/// Returns advice that quotes the reason for the last failure. The reason is kept out of the warning's message because
/// it can vary, and a warning is sent again whenever its message changes.
fn failure_advice(integration: &Integration) -> Text {
    match &integration.last_failure {
        Some((_, reason)) if integration.failures > 0 => text!(
            "fix the cause of the last failure: {why}",
            why = storage::decode_text(reason)
        ),
        _ => text!("see the Integrations page for the reason"),
    }
}

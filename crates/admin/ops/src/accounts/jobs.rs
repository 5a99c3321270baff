//! Scheduled jobs for account maintenance.

use std::time::Duration;

use base::jobs::Outcome;
use futures_util::{StreamExt, stream};
use protocol::{stream::tree, xep::search::fields_from_vcard};

use super::{APPROVAL_TIMEOUT_DAYS, Registration};
use crate::{Role, access::ListAdministrators, operation::prelude::*};

/// Refresh interval for SCRAM iteration counts.
const ITERATIONS_REFRESH_INTERVAL: Duration = Duration::from_mins(10);
/// Maximum number of accounts listed in one notification.
const MAX_LISTED_ACCOUNTS: usize = 10;

pub(crate) fn jobs(services: &Arc<Services>) -> Vec<Job> {
    let cx = || Arc::clone(services);
    let changes = stream::repeat(services.authenticator.clone());
    let changes = changes.then(|authenticator| async move { authenticator.iterations_changed().await });
    vec![
        Job::new(
            StaticText("Notify administrators of accounts awaiting approval"),
            MINUTE / 2,
            cx(),
            notify_pending_approvals,
        )
        .skip_startup_run(),
        Job::new(StaticText("Delete old registrations"), HOUR, cx(), |cx| async move {
            cx.expire_registrations(&Actor::server()).await?;
            Ok(JobSuccess::without_summary())
        }),
        Job::new(StaticText("Count accounts"), 5 * MINUTE, cx(), |cx| async move {
            for host in cx.storage.hosts().list().await? {
                cx.storage.accounts().store_count(host.id).await?;
            }
            Ok(JobSuccess::without_summary())
        }),
        // Which names are confusable depends on the Unicode version, so the index can become outdated after an upgrade.
        Job::new(
            StaticText("Update the index of lookalike names"),
            24 * HOUR,
            cx(),
            |cx| async move {
                Ok(match cx.storage.accounts().update_skeletons().await? {
                    0 => JobSuccess::without_summary(),
                    count => JobSuccess::with_summary(text!("updated: {count}")),
                })
            },
        )
        .on_every_node(),
        Job::new(
            StaticText("Add full names to the user search index"),
            HOUR,
            cx(),
            backfill_full_names,
        ),
        Job::new(
            StaticText("Refresh SCRAM iteration counts"),
            ITERATIONS_REFRESH_INTERVAL,
            cx(),
            refresh_iteration_counts,
        )
        .on_every_node()
        .woken_by(changes),
    ]
}

/// Covers the vCards that Hearth 0.1.0 stored without indexing their full names, including those from its backups.
async fn backfill_full_names(cx: Arc<Services>) -> Outcome {
    let extract_names = |xml: &[u8]| tree::parse(xml, "").map_or_default(|card| fields_from_vcard(&card));
    Ok(match cx.storage.vcards().backfill_full_names(extract_names).await? {
        0 => JobSuccess::without_summary(),
        count => JobSuccess::with_summary(text!("updated: {count}")),
    })
}

/// Refreshes the sample of SCRAM iteration counts that real accounts use.
///
/// To hide which accounts exist, the server responds to an unknown username with fake credentials whose iteration count
/// comes from this sample. Runs are aligned to the wall clock so that all nodes use the same sample.
async fn refresh_iteration_counts(cx: Arc<Services>) -> Outcome {
    cx.authenticator.refresh_fake_credentials().await?;
    let elapsed = cx.now().as_duration().unsigned_abs().as_micros() % ITERATIONS_REFRESH_INTERVAL.as_micros();
    Ok(JobSuccess::without_summary()
        .with_next_delay(ITERATIONS_REFRESH_INTERVAL - Duration::from_micros(elapsed.try_into()?)))
}

/// Sends administrators a chat message about new accounts awaiting approval.
async fn notify_pending_approvals(cx: Arc<Services>) -> Outcome {
    let pending = cx.take_newly_pending().await?;
    if pending.is_empty() {
        return Ok(JobSuccess::without_summary());
    }
    for administrator in cx.call(&Actor::server(), ListAdministrators {}).await?.administrators {
        let role = administrator.role.to_role(administrator.host.as_deref());
        if let Some(text) = approval_notice(&role, &pending) {
            cx.notify_administrator(&administrator.jid, &text).await;
        }
    }
    // Anyone can register, so limit notifications to one per hour.
    Ok(JobSuccess::without_summary().with_next_delay(HOUR))
}

/// Builds the notification for an administrator, or returns `None` if `role` cannot approve any of the accounts.
fn approval_notice(role: &Role, pending: &[Registration]) -> Option<String> {
    let can_approve = |jid: &&str| match role {
        Role::Owner => true,
        Role::Host(host) => jid.rsplit('@').next() == Some(host),
        Role::ReadOnly | Role::GroupAdmin | Role::User | Role::Scoped { .. } => false,
    };
    let jids: Vec<&str> = pending
        .iter()
        .map(|registration| registration.jid.as_str())
        .filter(can_approve)
        .collect();
    let (listed, others) = jids.split_at(jids.len().min(MAX_LISTED_ACCOUNTS));
    let more = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let listed = Some(listed.join(", ")).filter(|listed| !listed.is_empty())?;
    Some(format!(
        "New accounts are awaiting approval: {listed}{more}. Review them on the console's Registrations page or \
         with hearth registration. Unapproved accounts are deleted after {APPROVAL_TIMEOUT_DAYS} days."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OriginKind, accounts::AccountOrigin};

    #[test]
    fn notice_lists_only_accounts_administrator_can_approve() {
        let registration = |jid: String| Registration {
            jid,
            registered_at: Timestamp::UNIX_EPOCH,
            is_pending_approval: true,
            origin: AccountOrigin {
                source: OriginKind::OpenRegistration,
                invited_by: None,
                address: None,
                new_account_limits_until: None,
            },
        };
        let jids = (0..11).map(|number| format!("u{number}@one.example"));
        let waiting: Vec<_> = jids.chain(["ann@two.example".to_owned()]).map(registration).collect();
        for (role, expected) in [
            (Role::Owner, Some("u9@one.example and 2 more.")),
            (Role::Host("two.example".to_owned()), Some("approval: ann@two.example.")),
            (Role::Host("three.example".to_owned()), None),
            (Role::ReadOnly, None),
        ] {
            let text = approval_notice(&role, &waiting);
            assert_eq!(text.is_some(), expected.is_some(), "{role:?}");
            assert!(
                text.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{role:?}"
            );
        }
    }
}

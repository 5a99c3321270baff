//! Notifies administrators of serious warnings by chat message and email, so that they need not watch the console.

use base::jobs::Outcome;
use tokio::sync::Mutex;

use super::{ReadWarnings, warning_mails::WarningMailQueue};
use crate::{access::ListAdministrators, operation::prelude::*, server::Finding};

/// Appended to every chat notification.
const FOOTER: &str = "See the console for all warnings. To stop these messages, disable console.warning_messages.";

pub(super) fn job(services: &Arc<Services>) -> Job {
    let mails = Arc::new(Mutex::new(WarningMailQueue::new(services.mailer.clone())));
    Job::new(
        StaticText("Send serious warnings to administrators"),
        MINUTE / 2,
        (Arc::clone(services), mails),
        send_new_warnings,
    )
    .skip_startup_run()
}

async fn send_new_warnings((cx, mails): (Arc<Services>, Arc<Mutex<WarningMailQueue>>)) -> Outcome {
    let recipients = recipients(&cx).await?;
    let mut mails = mails.lock().await;
    // Fetching new warnings marks them as reported. Skip this while there are no recipients, so that the first one to
    // be added still receives them.
    if !recipients.is_empty() || mails.has_recipients() {
        let new = cx.take_new_warnings(&Actor::server()).await?;
        let text = warnings_text(new.iter().map(|warning| warning.describe(&format_timestamp)));
        if !new.is_empty() {
            for recipient in &recipients {
                cx.notify_administrator(recipient, &format!("{text}{FOOTER}")).await;
            }
        }
        mails.add(&text);
    }
    mails.send().await;
    Ok(JobSuccess::without_summary())
}

/// Returns the JIDs of the administrators to notify by chat message.
async fn recipients(cx: &Services) -> Result<Vec<String>, OpsError> {
    if !cx.server.settings.load().sends_warnings {
        return Ok(Vec::new());
    }
    let all = cx
        .call(&Actor::server(), ListAdministrators {})
        .await?
        .administrators
        .into_iter();
    let readers = all.filter(|admin| ReadWarnings::PERMISSION.allows(&admin.role.to_role(admin.host.as_deref())));
    Ok(readers.map(|admin| admin.jid).collect())
}

/// Formats the warnings and their advice as plain text.
fn warnings_text(warnings: impl Iterator<Item = Finding>) -> String {
    let lines = warnings.map(|warning| {
        let advice = warning.advice.map(|advice| format!("What to do: {advice}\n"));
        let advice = advice.unwrap_or_default();
        format!("Warning: {}: {}\n{advice}\n", warning.subject, warning.message)
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use i18n::text;

    use super::*;

    #[test]
    fn message_lists_all_warnings_with_advice() {
        let warning = |advice| Finding {
            severity: "bad",
            subject: text!("backup"),
            message: text!("the last backup failed"),
            advice,
        };
        let text = warnings_text([warning(Some(text!("free some space"))), warning(None)].into_iter());
        let expected = "Warning: backup: the last backup failed\nWhat to do: free some space\n\n\
                        Warning: backup: the last backup failed\n\n";
        assert_eq!(text, expected);
    }
}

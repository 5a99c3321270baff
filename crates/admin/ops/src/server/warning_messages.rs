//! Chat messages and mails about serious warnings, for administrators who do not look at the console.

use base::jobs::Outcome;
use tokio::sync::Mutex;

use super::{ReadWarnings, warning_mails::WarningMails};
use crate::{access::ListAdministrators, operation::prelude::*, server::Finding};

/// End of each chat message.
const ABOUT: &str = "The console shows all warnings. The setting console.warning_messages turns these messages off.";

pub(super) fn job(services: &Arc<Services>) -> Job {
    let mails = Arc::new(Mutex::new(WarningMails::new(services.mailer.clone())));
    Job::new(
        StaticText("Send serious warnings to administrators"),
        MINUTE / 2,
        (Arc::clone(services), mails),
        send_new,
    )
    .not_at_start()
}

async fn send_new((cx, mails): (Arc<Services>, Arc<Mutex<WarningMails>>)) -> Outcome {
    let (recipients, mut mails) = (recipients(&cx).await?, mails.lock().await);
    // Without any recipient, the warnings stay new for the first administrator.
    if !recipients.is_empty() || mails.has_recipients() {
        let new = cx.take_new_warnings(&Actor::server()).await?;
        let text = warnings_text(new.iter().map(|warning| warning.describe(&time_text)));
        for recipient in recipients.iter().filter(|_| !new.is_empty()) {
            cx.tell(recipient, &format!("{text}{ABOUT}")).await;
        }
        mails.add(&text);
    }
    mails.send().await;
    Ok(Done::quietly())
}

/// Administrators who get chat messages.
async fn recipients(cx: &Services) -> Result<Vec<String>, OpsError> {
    if !cx.server.settings.load().sends_warnings {
        return Ok(Vec::new());
    }
    let all = cx
        .call(&Actor::server(), ListAdministrators {})
        .await?
        .administrators
        .into_iter();
    let readers = all.filter(|it| ReadWarnings::NEEDS.allows(&it.role.on(it.host.as_deref())));
    Ok(readers.map(|it| it.jid).collect())
}

/// The warnings, each with advice.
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
    fn a_message_has_all_new_warnings_with_advice() {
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

//! Mails about serious warnings, to the addresses in `mail.warning_recipients`.

use std::time::Duration;

use tokio::time::Instant;
use transport::mail::Mailer;

/// Maximum size of the warnings that wait for the mail server. The console has those that are left out.
const WAITING_BYTES_MAX: usize = 64 * 1024;
/// Delay before the first repetition. It doubles each time: a mail server that answers too late delivers each of them.
const RETRY_DELAY: Duration = Duration::from_secs(60);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

/// Warnings that wait for the mail server.
pub(crate) struct WarningMails {
    mail: Mailer,
    waiting: String,
    send_at: Instant,
    retry_delay: Duration,
}

impl WarningMails {
    pub(crate) fn new(mail: Mailer) -> Self {
        Self {
            mail,
            waiting: String::new(),
            send_at: Instant::now(),
            retry_delay: RETRY_DELAY,
        }
    }

    /// Whether somebody gets these mails.
    pub(crate) fn has_recipients(&self) -> bool {
        let settings = self.mail.settings();
        !settings.server.is_empty() && !settings.warn.is_empty()
    }

    /// Adds warnings to the next mail.
    pub(crate) fn add(&mut self, warnings: &str) {
        if self.has_recipients() && self.waiting.len() + warnings.len() <= WAITING_BYTES_MAX {
            self.waiting.push_str(warnings);
        }
    }

    /// Sends the waiting warnings. They go on waiting if the mail server does not take them.
    pub(crate) async fn send(&mut self) {
        if !self.has_recipients() {
            self.waiting.clear();
        }
        if self.waiting.is_empty() || Instant::now() < self.send_at {
            return;
        }
        let text = format!(
            "{}The console shows all warnings. The setting mail.warning_recipients has the addresses.\n",
            self.waiting
        );
        match self
            .mail
            .send(&self.mail.settings().warn, "Warning from your chat server", &text)
            .await
        {
            Ok(()) => {
                self.waiting.clear();
                self.retry_delay = RETRY_DELAY;
            }
            Err(error) => {
                let minutes = self.retry_delay.as_secs() / 60;
                tracing::warn!(%error, "could not send warnings by mail; retrying in {minutes} min");
                self.send_at = Instant::now() + self.retry_delay;
                self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
            }
        }
    }
}

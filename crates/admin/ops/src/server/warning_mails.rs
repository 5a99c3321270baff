//! Emails serious warnings to the addresses in `mail.warning_recipients`.

use std::time::Duration;

use tokio::time::Instant;
use transport::mail::Mailer;

/// Maximum size of the queued warnings. Any overflow is dropped from the email but remains visible in the console.
const MAX_PENDING_BYTES: usize = 64 * 1024;
/// Initial retry delay. Retries back off exponentially to limit duplicates, because the mail server may have delivered
/// an email even though the attempt timed out.
const RETRY_DELAY: Duration = Duration::from_secs(60);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Queues warnings until the mail server accepts them.
pub(crate) struct WarningMailQueue {
    mailer: Mailer,
    pending: String,
    /// Earliest time for the next attempt.
    send_at: Instant,
    retry_delay: Duration,
}

impl WarningMailQueue {
    pub(crate) fn new(mailer: Mailer) -> Self {
        Self {
            mailer,
            pending: String::new(),
            send_at: Instant::now(),
            retry_delay: RETRY_DELAY,
        }
    }

    /// Returns whether a mail server and at least one recipient are configured.
    pub(crate) fn has_recipients(&self) -> bool {
        let settings = self.mailer.settings();
        !settings.server.is_empty() && !settings.warning_recipients.is_empty()
    }

    /// Queues warnings for the next email.
    pub(crate) fn add(&mut self, warnings: &str) {
        if self.has_recipients() && self.pending.len() + warnings.len() <= MAX_PENDING_BYTES {
            self.pending.push_str(warnings);
        }
    }

    /// Sends the queued warnings. On failure, they stay queued for a retry.
    pub(crate) async fn send(&mut self) {
        if !self.has_recipients() {
            self.pending.clear();
        }
        if self.pending.is_empty() || Instant::now() < self.send_at {
            return;
        }

        let text = format!(
            "{}See the console for all warnings. Recipients are set in the mail.warning_recipients property.\n",
            self.pending
        );
        match self
            .mailer
            .send(
                &self.mailer.settings().warning_recipients,
                "Warning from your chat server",
                &text,
            )
            .await
        {
            Ok(()) => {
                self.pending.clear();
                self.retry_delay = RETRY_DELAY;
            }
            Err(error) => {
                let minutes = self.retry_delay.as_secs() / 60;
                tracing::warn!(%error, "failed to email warnings; retrying in {minutes} min");
                self.send_at = Instant::now() + self.retry_delay;
                self.retry_delay = (self.retry_delay * 2).min(MAX_RETRY_DELAY);
            }
        }
    }
}

//! XEP-0377: Spam Reporting. Stores the reports that users attach to block requests, for administrators to review.

use protocol::{Element, xep::reports::reports};
use router::{Account, Context};
use storage::Report;

/// Maximum number of reports retained per reporting account.
const REPORTS_MAX: u32 = 100;

/// Size to which a report's reason is truncated.
const REASON_BYTES_MAX: usize = 200;
/// Size to which a report's free-form text is truncated.
const TEXT_BYTES_MAX: usize = 2000;

/// Stores the reports attached to a successful block request. A failure is logged and does not undo the block.
pub(crate) async fn store(cx: &Context, account: &Account, block: &Element) {
    let mut stored = Vec::new();
    for report in reports(block).take(REPORTS_MAX as usize) {
        let known_reason = ["spam", "abuse"].into_iter().find(|reason| *reason == report.reason);
        base::metrics::REPORTS_RECEIVED
            .with(known_reason.unwrap_or("other"))
            .increment();
        tracing::info!(
            target: "reports",
            host = account.jid.domain(),
            reported = report.jid.domain(),
            reason = known_reason.unwrap_or("other"),
            "user reported a JID"
        );
        stored.push(Report {
            id: cx.storage().log().next_id(),
            jid: report.jid.to_string(),
            reason: truncate(report.reason, REASON_BYTES_MAX),
            text: truncate(report.text, TEXT_BYTES_MAX),
        });
    }
    if stored.is_empty() {
        return;
    }
    if let Err(error) = cx.storage().reports().add(account.id, &stored, REPORTS_MAX).await {
        tracing::warn!(target: "reports", %error, "failed to store user's reports");
        base::metrics::DATABASE_ERRORS.increment();
    }
}

fn truncate(mut text: String, bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes));
    text
}

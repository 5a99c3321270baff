//! XEP-0377: Spam Reporting. Stores the reports that users attach to block requests, for administrators to review.

use protocol::{Element, xep::reports::reports};
use router::{Account, Context};
use storage::Report;

/// Maximum number of reports retained per reporting account.
const MAX_REPORTS: u32 = 100;

/// Size to which a report's reason is truncated.
const MAX_REASON_BYTES: usize = 200;
/// Size to which a report's free-form text is truncated.
const MAX_TEXT_BYTES: usize = 2000;

/// Stores the reports attached to a successful block request. A failure is logged and does not undo the block.
pub(crate) async fn store(cx: &Context, account: &Account, block: &Element) {
    let mut stored = Vec::new();
    for report in reports(block).take(MAX_REPORTS as usize) {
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
            reason: truncate(report.reason, MAX_REASON_BYTES),
            text: truncate(report.text, MAX_TEXT_BYTES),
        });
    }
    if stored.is_empty() {
        return;
    }
    if let Err(error) = cx.storage().reports().add(account.id, &stored, MAX_REPORTS).await {
        tracing::warn!(target: "reports", %error, "failed to store user's reports");
        base::metrics::DATABASE_ERRORS.increment();
    }
}

fn truncate(mut text: String, bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes));
    text
}

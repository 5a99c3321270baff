//! XEP-0377: Spam Reporting. Stores the reports that users add when they block an address, for administrators.

use protocol::{Element, xep::reports::reports};
use router::{Account, Context};
use storage::Report;

/// Reports kept of one account.
const REPORTS_MAX: u32 = 100;

/// Stored bytes of a reason and of an explanation. The rest is cut off.
const REASON_BYTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 2000;

/// Stores the reports in a request whose addresses are blocked now. If that fails, the addresses stay blocked.
pub(crate) async fn store(cx: &Context, account: &Account, block: &Element) {
    let mut stored = Vec::new();
    for report in reports(block).take(REPORTS_MAX as usize) {
        let known = ["spam", "abuse"].into_iter().find(|known| *known == report.reason);
        base::metrics::REPORTS_RECEIVED
            .with(known.unwrap_or("other"))
            .increment();
        tracing::info!(
            target: "reports",
            host = account.jid.domain(),
            reported = report.jid.domain(),
            reason = known.unwrap_or("other"),
            "a user reported an address"
        );
        stored.push(Report {
            id: cx.storage().log().next_id(),
            jid: report.jid.to_string(),
            reason: cut(report.reason, REASON_BYTES_MAX),
            text: cut(report.text, TEXT_BYTES_MAX),
        });
    }
    if stored.is_empty() {
        return;
    }
    if let Err(error) = cx.storage().reports().add(account.id, &stored, REPORTS_MAX).await {
        tracing::warn!(target: "reports", %error, "could not store the reports of a user");
        base::metrics::DATABASE_ERRORS.increment();
    }
}

fn cut(mut text: String, bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes));
    text
}

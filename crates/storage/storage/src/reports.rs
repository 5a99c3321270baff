//! Spam and abuse reports (XEP-0377), which users submit when blocking a JID.

use crate::events::{EventData, EventType, ReportData};

use crate::{
    AccountId, Events, LogId, StorageError,
    db::{Db, Row, args},
};

/// Store for spam and abuse reports.
#[derive(Clone)]
pub struct Reports {
    db: Db,
    events: Events,
}

/// A spam or abuse report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Report ID, which also encodes the submission time.
    pub id: LogId,
    /// The reported JID.
    pub jid: String,
    /// `spam`, `abuse`, or a URN for another reason.
    pub reason: String,
    /// The reporter's explanation; may be empty.
    pub text: String,
}

/// A report with its reporter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportWithReporter {
    /// The report's contents.
    pub report: Report,
    /// Localpart of the reporter.
    pub localpart: String,
    /// The reporter's domain.
    pub domain: String,
}

/// Builds a query for the reports that match a condition.
macro_rules! select {
    ($condition:literal) => {
        concat!(
            "SELECT r.id, r.jid, r.reason, r.report_text, a.localpart, h.domain FROM reports r \
             JOIN accounts a ON a.id = r.account_id JOIN hosts h ON h.id = a.host_id WHERE ",
            $condition
        )
    };
}

impl Reports {
    pub(crate) fn new(db: Db, events: Events) -> Self {
        Self { db, events }
    }

    /// Stores an account's reports, replacing its earlier reports about the same JIDs. Only the newest `max_reports`
    /// are kept.
    #[crate::boxed]
    pub async fn add(&self, account: AccountId, reports: &[Report], max_reports: u32) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO reports (id, account_id, jid, reason, report_text) VALUES (?, ?, ?, ?, ?)";
        const PRUNE_CUTOFF: &str = "SELECT id FROM reports WHERE account_id = ? ORDER BY id DESC LIMIT 1 OFFSET ?";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        for report in reports {
            let jid = report.jid.as_str();
            let reason = report.reason.as_str();
            let text = report.text.as_str();
            tx.execute(
                "DELETE FROM reports WHERE account_id = ? AND jid = ?",
                args![account, jid],
            )
            .await?;
            tx.execute(ADD, args![report.id, account, jid, reason, text]).await?;
        }

        if let Some(cutoff) = tx.row(PRUNE_CUTOFF, args![account, i64::from(max_reports)]).await? {
            tx.execute(
                "DELETE FROM reports WHERE account_id = ? AND id <= ?",
                args![account, cutoff.int(0)?],
            )
            .await?;
        }

        if self.events.has_subscribers(EventType::ReportCreated)
            && let Some((reporter, host)) = tx.account_jid_and_host(account).await?
        {
            let event = |report: &Report| {
                let data = ReportData {
                    reporter: reporter.clone(),
                    reported: report.jid.clone(),
                    reason: report.reason.clone(),
                    text: report.text.clone(),
                };
                self.events.create(&host, &EventData::ReportCreated(data))
            };
            tx.write_events(&Vec::from_iter(reports.iter().filter_map(event)))
                .await?;
        }
        tx.commit().await
    }

    /// Lists reports from users on `domain` (all hosts if empty), newest first. `before` is the last ID of the previous
    /// page.
    #[crate::boxed]
    pub async fn list(
        &self,
        domain: &str,
        before: Option<LogId>,
        limit: u32,
    ) -> Result<Vec<ReportWithReporter>, StorageError> {
        const LIST: &str = select!("r.id < ? AND (? = '' OR h.domain = ?) ORDER BY r.id DESC LIMIT ?");
        let before = before.map_or(i64::MAX, LogId::raw);
        let values = args![before, domain, domain, i64::from(limit)];
        let rows = self.db.rows(LIST, values).await?;
        rows.iter().map(ReportWithReporter::read).collect()
    }

    /// Looks up a report by ID.
    #[crate::boxed]
    pub async fn get(&self, id: LogId) -> Result<Option<ReportWithReporter>, StorageError> {
        let row = self.db.row(select!("r.id = ?"), args![id]).await?;
        row.as_ref().map(ReportWithReporter::read).transpose()
    }

    /// Deletes a report. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove(&self, id: LogId) -> Result<bool, StorageError> {
        let deleted = self.db.execute("DELETE FROM reports WHERE id = ?", args![id]).await?;
        Ok(deleted > 0)
    }
}

impl ReportWithReporter {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            report: Report {
                id: LogId::from_raw(row.int(0)?),
                jid: row.text(1)?,
                reason: row.text(2)?,
                text: row.text(3)?,
            },
            localpart: row.text(4)?,
            domain: row.text(5)?,
        })
    }
}

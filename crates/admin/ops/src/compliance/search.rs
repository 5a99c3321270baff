//! Compliance archive search and export. Both scan the requested time range sequentially, so no index is needed.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use protocol::{Child, Element, Jid, Stanza, element::Node, ns};
use router::StanzaView;
use storage::{ArchiveFilter, LogId, LogOwner, PageEnd, ServerClock, Storage, StoredMessage};

use super::parse_party;
use crate::{csv_line, operation::prelude::*};

/// Maximum number of matches per page.
const MAX_MATCHES: usize = 50;
/// A search returns a partial page after this long.
const TIME_BUDGET: Duration = Duration::from_secs(10);
/// Rows fetched per database query.
pub(super) const PAGE_ROWS: u32 = 1000;

/// Compliance archive search criteria.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
#[serde(default)]
pub struct ComplianceFilter {
    /// Only messages from or to this account, room or domain.
    #[arg(long = "jid", value_name = "ACCOUNT|DOMAIN", default_value = "")]
    #[serde(rename = "of")]
    pub participant: String,
    /// Only messages exchanged with this second account, room or domain.
    #[arg(long, value_name = "ACCOUNT|DOMAIN", default_value = "")]
    pub with: String,
    /// Only messages containing this text, ignoring case.
    #[arg(long, default_value = "")]
    pub text: String,
    /// Only messages at or after this time.
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    #[serde(deserialize_with = "read_time")]
    pub since: Option<Timestamp>,
    /// Only messages before this time.
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    #[serde(deserialize_with = "read_time")]
    pub until: Option<Timestamp>,
}

/// Search a host's compliance archive across all accounts and rooms. Every search is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchCompliance {
    /// Domain of the host.
    pub host: String,
    /// Search criteria.
    #[serde(flatten)]
    pub filter: ComplianceFilter,
    /// The `next` value of the previous page.
    pub before: Option<String>,
}

/// A page of matching messages, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordedMessages {
    /// Messages on this page.
    pub messages: Vec<RecordedMessage>,
    /// Cursor to pass as `before` for the next page. Null on the last page. An empty page can still have a cursor.
    pub next: Option<String>,
}

/// A message in a compliance archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordedMessage {
    /// When the server received the message.
    pub at: Timestamp,
    /// JID of the sender. For rooms on this host, this is the occupant's real JID.
    pub from: String,
    /// JID of the recipient.
    pub to: String,
    /// Message text. Null if there is none or it is encrypted.
    pub body: Option<String>,
}

impl Operation for SearchCompliance {
    const NAME: &str = "compliance.search";
    const ROUTE: Route = Route::post("/hosts/{host}/compliance/search").body("ComplianceSearch");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = RecordedMessages;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(self.filter.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<RecordedMessages, OpsError> {
        let mut scan = Scan::new(cx, &self.host, &self.filter).await?;
        let started = Instant::now();
        if let Some(before) = &self.before {
            scan.range.before = Some(LogId::from_raw(parse_id(before, "before")?));
        }
        let mut messages = Vec::new();
        while let Some(batch) = scan.next_batch(PageEnd::Newest).await? {
            for (row, message) in batch.into_iter().rev() {
                messages.push(message);
                if messages.len() == MAX_MATCHES {
                    let next = Some(row.id.raw().to_string());
                    return Ok(RecordedMessages { messages, next });
                }
            }
            if started.elapsed() > TIME_BUDGET {
                let next = scan.range.before.map(|id| id.raw().to_string());
                return Ok(RecordedMessages { messages, next });
            }
        }
        Ok(RecordedMessages { messages, next: None })
    }
}

/// Export messages from a compliance archive as CSV, oldest first: time, sender, recipient, text and full stanza.
///
/// Every export is recorded in the audit log. If the response is interrupted, the file is incomplete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ExportCompliance {
    /// Domain of the host.
    pub host: String,
    /// The messages to export.
    #[serde(flatten)]
    pub filter: ComplianceFilter,
}

impl Operation for ExportCompliance {
    const NAME: &str = "compliance.export";
    const ROUTE: Route = Route::post("/hosts/{host}/compliance/export").optional_body("ComplianceExport");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = Download;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(self.filter.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let scan = Scan::new(cx, &self.host, &self.filter).await?;
        let line = |(row, message): (StoredMessage, RecordedMessage)| {
            let at = message.at.to_string();
            let body = message.body.unwrap_or_default();
            csv_line(&[
                &at,
                &message.from,
                &message.to,
                &body,
                &*String::from_utf8_lossy(&row.stanza),
            ])
        };
        let lines = stream::try_unfold(scan, move |mut scan| async move {
            let batch = scan.next_batch(PageEnd::Oldest).await?;
            Ok(batch.map(|batch| (batch.into_iter().map(line).collect::<String>().into_bytes(), scan)))
        });
        let heading = b"time,from,to,text,stanza\r\n".to_vec();
        Ok(stream::iter([Ok(heading)]).chain(lines).boxed())
    }
}

impl ComplianceFilter {
    /// Describes the filter for the audit log, omitting the search text because it may be private.
    fn describe(&self) -> String {
        let time = |time: Option<Timestamp>| time.map_or_default(format_timestamp);
        let parts = [
            ("of", self.participant.clone()),
            ("with", self.with.clone()),
            ("since", time(self.since)),
            ("until", time(self.until)),
            ("by", if self.text.is_empty() { "" } else { "text" }.to_owned()),
        ];
        let parts = parts.iter().filter(|(_, value)| !value.is_empty());
        parts.fold("messages".to_owned(), |all, (name, value)| {
            format!("{all} {name} {value}")
        })
    }
}

/// A batched scan for the messages that match a filter.
struct Scan {
    storage: Storage,
    owner: LogOwner,
    /// The range that remains to be scanned.
    range: ArchiveFilter,
    /// Up to two bare JIDs or domains that a message must involve.
    parties: Vec<String>,
    /// Lowercased search text.
    text: String,
}

impl Scan {
    async fn new(cx: Call<'_>, host: &str, filter: &ComplianceFilter) -> Result<Self, OpsError> {
        let clock = cx.storage.clock();
        let parties = [("of", &filter.participant), ("with", &filter.with)].into_iter();
        let parties = parties.filter(|(_, address)| !address.trim().is_empty());
        let parties: Result<_, _> = parties
            .map(|(field, address)| parse_party(field, address, host))
            .collect();
        Ok(Self {
            parties: parties?,
            storage: cx.storage.clone(),
            owner: LogOwner::Host(cx.host(host).await?),
            range: ArchiveFilter {
                after: filter
                    .since
                    .map(|since| LogId::from_raw(clock.first_id_at(since).raw() - 1)),
                before: filter.until.map(|until| clock.end_id_at(until)),
                ..ArchiveFilter::default()
            },
            text: filter.text.trim().to_lowercase(),
        })
    }

    /// Reads the next batch from `end` of the range and returns its matches, oldest first, or `None` once the range is
    /// exhausted.
    async fn next_batch(&mut self, end: PageEnd) -> Result<Option<Vec<(StoredMessage, RecordedMessage)>>, OpsError> {
        let page = self
            .storage
            .log()
            .archived_page(self.owner, &self.range, end, PAGE_ROWS);
        let rows = page.await?.rows;
        match (end, rows.first().zip(rows.last())) {
            (_, None) => return Ok(None),
            (PageEnd::Newest, Some((first, _))) => self.range.before = Some(first.id),
            (PageEnd::Oldest, Some((_, last))) => self.range.after = Some(last.id),
        }
        let found = rows.into_iter().filter_map(|row| {
            let message = RecordedMessage::from_stored(&row, self.storage.clock());
            self.matches(&row, &message).then_some((row, message))
        });
        Ok(Some(found.collect()))
    }

    fn matches(&self, row: &StoredMessage, message: &RecordedMessage) -> bool {
        let from = &message.from;
        let to = &message.to;
        let has_parties = match &self.parties[..] {
            [one, other] => {
                matches_party(from, one) && matches_party(to, other)
                    || matches_party(from, other) && matches_party(to, one)
            }
            parties => parties.iter().all(|party| message.involves(party)),
        };
        let has_text = || {
            let stanza = Stanza::parse(&row.stanza).ok();
            stanza.is_some_and(|it| {
                StanzaView::new(&it)
                    .texts()
                    .join(" ")
                    .to_lowercase()
                    .contains(&self.text)
            })
        };
        has_parties && (self.text.is_empty() || has_text())
    }
}

impl RecordedMessage {
    pub(super) fn from_stored(row: &StoredMessage, clock: &ServerClock) -> Self {
        let message = Stanza::parse(&row.stanza).ok();
        let body = message.as_ref().and_then(|message| {
            let primary = collect_text(message, |child| {
                child.is("body", ns::CLIENT) || child.is("subject", ns::CLIENT)
            });
            let fallback = collect_text(message, |child| {
                !matches!(child.name(), "encrypted" | "openpgp" | "thread")
            });
            [primary, fallback].into_iter().find(|text| !text.is_empty())
        });
        let to = message.and_then(|message| message.to);
        Self {
            at: clock.id_to_time(row.id),
            from: row.peer_jid(),
            // RFC 6120 §10.3.1: a message with no `to` is addressed to the sender's own account.
            to: to.as_ref().map_or(row.peer.as_str(), Jid::as_str).to_owned(),
            body,
        }
    }

    /// Returns whether the message is to or from `party`, a bare JID or domain.
    pub(super) fn involves(&self, party: &str) -> bool {
        matches_party(&self.from, party) || matches_party(&self.to, party)
    }
}

/// Concatenates all text in the selected children of a message.
///
/// Reading only `<body/>` would let a sender hide text from the archive's reviewers, because clients display other
/// elements too and a message can be falsely marked as encrypted.
fn collect_text(message: &Stanza, is_wanted: fn(&Child) -> bool) -> String {
    fn append_text(element: &Element, output: &mut String) {
        for node in &element.nodes {
            match node {
                Node::Text(text) => output.push_str(text),
                Node::Element(child) => append_text(child, output),
            }
        }
    }
    let texts = message.children.iter().filter(|child| is_wanted(child)).map(|child| {
        let mut text = String::new();
        append_text(&child.to_element(), &mut text);
        text
    });
    Vec::from_iter(texts.filter(|text| !text.is_empty())).join(" ")
}

/// Returns whether `party` is the bare JID or the domain of `address`.
fn matches_party(address: &str, party: &str) -> bool {
    let bare = address.split('/').next().unwrap_or_default();
    bare == party || bare.split_once('@').is_some_and(|(_, domain)| domain == party)
}

//! Search and export. Both read the messages of the chosen days one after another, so they need no index.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use protocol::{Child, Element, Jid, Stanza, element::Node, ns};
use router::StanzaView;
use storage::{ArchiveFilter, LogId, LogOwner, PageEnd, ServerClock, Storage, StoredMessage};

use super::bare;
use crate::{csv_line, operation::prelude::*};

/// Messages on one page.
const FOUND_MAX: usize = 50;
/// Time after which a page ends, although it is not full.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// Rows of one database query.
pub(super) const PAGE_ROWS: u32 = 1000;

/// The messages to find in a compliance archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
#[serde(default)]
pub struct ComplianceFilter {
    /// Only messages from or to this account, room or domain.
    #[arg(long = "jid", value_name = "ACCOUNT|DOMAIN", default_value = "")]
    pub of: String,
    /// Only messages between that address and this one.
    #[arg(long, value_name = "ACCOUNT|DOMAIN", default_value = "")]
    pub with: String,
    /// Only messages that contain this text, in upper or lower case.
    #[arg(long, default_value = "")]
    pub text: String,
    /// Only messages from this time on.
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    #[serde(deserialize_with = "read_time")]
    pub since: Option<Timestamp>,
    /// Only messages before this time.
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    #[serde(deserialize_with = "read_time")]
    pub until: Option<Timestamp>,
}

/// Search the messages of all accounts and rooms of a host. The audit log records each search.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchCompliance {
    /// Domain of the host.
    pub host: String,
    /// The messages to find.
    #[serde(flatten)]
    pub filter: ComplianceFilter,
    /// The `next` value of the previous page.
    pub before: Option<String>,
}

/// Messages that were found, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordedMessages {
    /// The messages.
    pub messages: Vec<RecordedMessage>,
    /// Value of `before` for the next page. None after the last page. A page without messages may have one.
    pub next: Option<String>,
}

/// A message in a compliance archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordedMessage {
    /// Time at which the server got it.
    pub at: Timestamp,
    /// Address of the sender. In a room of this host, it is the real one.
    pub from: String,
    /// Address of the recipient.
    pub to: String,
    /// Its text. None: it has no text, or is encrypted.
    pub body: Option<String>,
}

impl Operation for SearchCompliance {
    const NAME: &str = "compliance.search";
    const ROUTE: Route = Route::post("/hosts/{host}/compliance/search").body("ComplianceSearch");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = RecordedMessages;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host).after(self.filter.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<RecordedMessages, OpsError> {
        let (mut scan, began) = (Scan::new(cx, &self.host, &self.filter).await?, Instant::now());
        if let Some(before) = &self.before {
            scan.range.before = Some(LogId::from_raw(parse_id(before, "before")?));
        }
        let mut messages = Vec::new();
        while let Some(found) = scan.next(PageEnd::Newest).await? {
            for (row, message) in found.into_iter().rev() {
                messages.push(message);
                if messages.len() == FOUND_MAX {
                    let next = Some(row.id.raw().to_string());
                    return Ok(RecordedMessages { messages, next });
                }
            }
            if began.elapsed() > SEARCH_TIME {
                let next = scan.range.before.map(|id| id.raw().to_string());
                return Ok(RecordedMessages { messages, next });
            }
        }
        Ok(RecordedMessages { messages, next: None })
    }
}

/// Export messages of a compliance archive as CSV, oldest first: time, sender, recipient, text and the whole stanza.
///
/// The audit log records each export. If the response ends early, the file is not complete.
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
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = Download;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host).after(self.filter.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let scan = Scan::new(cx, &self.host, &self.filter).await?;
        let line = |(row, message): (StoredMessage, RecordedMessage)| {
            let (at, body) = (message.at.to_string(), message.body.unwrap_or_default());
            csv_line(&[
                &at,
                &message.from,
                &message.to,
                &body,
                &*String::from_utf8_lossy(&row.stanza),
            ])
        };
        let lines = stream::try_unfold(scan, move |mut scan| async move {
            let found = scan.next(PageEnd::Oldest).await?;
            Ok(found.map(|found| (found.into_iter().map(line).collect::<String>().into_bytes(), scan)))
        });
        let heading = b"time,from,to,text,stanza\r\n".to_vec();
        Ok(stream::iter([Ok(heading)]).chain(lines).boxed())
    }
}

impl ComplianceFilter {
    /// The filter as the audit log has it. The searched text may be private.
    fn describe(&self) -> String {
        let time = |time: Option<Timestamp>| time.map(time_text).unwrap_or_default();
        let parts = [
            ("of", self.of.clone()),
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

/// Reads the messages that match a filter.
struct Scan {
    storage: Storage,
    owner: LogOwner,
    /// The messages that were not read yet.
    range: ArchiveFilter,
    parties: Vec<String>,
    /// In lower case.
    text: String,
}

impl Scan {
    async fn new(cx: Call<'_>, host: &str, filter: &ComplianceFilter) -> Result<Self, OpsError> {
        let clock = cx.storage.clock();
        let parties = [("of", &filter.of), ("with", &filter.with)].into_iter();
        let parties = parties.filter(|(_, address)| !address.trim().is_empty());
        let parties: Result<_, _> = parties.map(|(field, address)| bare(field, address, host)).collect();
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

    /// Reads the next rows from this end, and returns those that match, oldest first. `None`: there are no more.
    async fn next(&mut self, end: PageEnd) -> Result<Option<Vec<(StoredMessage, RecordedMessage)>>, OpsError> {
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
            let message = RecordedMessage::of(&row, self.storage.clock());
            self.matches(&row, &message).then_some((row, message))
        });
        Ok(Some(found.collect()))
    }

    fn matches(&self, row: &StoredMessage, message: &RecordedMessage) -> bool {
        let (from, to) = (&message.from, &message.to);
        let has_parties = match &self.parties[..] {
            [one, other] => is_at(from, one) && is_at(to, other) || is_at(from, other) && is_at(to, one),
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
    pub(super) fn of(row: &StoredMessage, clock: &ServerClock) -> Self {
        let message = Stanza::parse(&row.stanza).ok();
        let body = message.as_ref().and_then(|message| {
            let usual = text_of(message, |it| it.is("body", ns::CLIENT) || it.is("subject", ns::CLIENT));
            let other = text_of(message, |it| !matches!(it.name(), "encrypted" | "openpgp" | "thread"));
            [usual, other].into_iter().find(|text| !text.is_empty())
        });
        let to = message.and_then(|message| message.to);
        Self {
            at: clock.time_of(row.id),
            from: row.peer_address(),
            // RFC 6120 §10.3.1: without a recipient, it is for the sender's own account.
            to: to.as_ref().map_or(row.peer.as_str(), Jid::as_str).to_owned(),
            body,
        }
    }

    /// Whether it is from or to a bare JID or a domain.
    pub(super) fn involves(&self, party: &str) -> bool {
        is_at(&self.from, party) || is_at(&self.to, party)
    }
}

/// All text inside of some children of a message. Clients show more than the body, and a sender may only claim encryption.
fn text_of(message: &Stanza, is_wanted: fn(&Child) -> bool) -> String {
    fn add(element: &Element, all: &mut String) {
        for node in &element.nodes {
            match node {
                Node::Text(text) => all.push_str(text),
                Node::Element(child) => add(child, all),
            }
        }
    }
    let texts = message.children.iter().filter(|it| is_wanted(it)).map(|child| {
        let mut text = String::new();
        add(&child.to_element(), &mut text);
        text
    });
    Vec::from_iter(texts.filter(|text| !text.is_empty())).join(" ")
}

/// Whether an address has this bare JID or this domain.
fn is_at(address: &str, party: &str) -> bool {
    let bare = address.split('/').next().unwrap_or_default();
    bare == party || bare.split_once('@').is_some_and(|(_, domain)| domain == party)
}

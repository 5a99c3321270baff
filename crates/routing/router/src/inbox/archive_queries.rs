//! Tracks a client's open archive queries (XEP-0313), so that a lost result fails its page.
//!
//! **Invariant:** once a result is reported lost, the client receives neither the rest of that page nor its `<fin/>`,
//! since either would make it page past the missing message.
//!
//! 1. The client's query opens an entry. No other party can add one.
//! 2. The node that drops a result reports it to the session, which marks the entry as failed.
//! 3. The inbox discards the remaining results and replaces the IQ response with an error, which closes the entry.
//!
//! In `urn:xmpp:mam:0`, an empty IQ result precedes the results and leaves the entry open. The message with `<fin/>` then
//! takes the place of the IQ response in step 3.
//!
//! A query that was retransmitted after a resumption can run twice at once. Its results therefore stay blocked after the
//! error, until the client reuses the `queryid`.
//!
//! During a session transfer, the entries stay on the old node until it has forwarded everything. The new node then
//! applies them to the stanzas that it has deferred.

use std::hash::Hasher;

use protocol::{
    Child, Condition, ErrorType, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::mam::{Fin, Version},
};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::Inbox;

/// Maximum number of queries tracked per session. The oldest is evicted, since an archive may never respond.
const MAX_OPEN_QUERIES: usize = 1024;

/// A session's unanswered archive queries.
#[derive(Debug, Default)]
pub(super) struct ArchiveQueries {
    /// Oldest first.
    open: Vec<OpenQuery>,
    /// Whether a result was lost while the entries were still on the session's old node.
    has_unmatched_loss: bool,
    /// The results of the latest query that ended with an error.
    abandoned: Option<QueryKey>,
}

/// A query whose page has not ended yet.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OpenQuery {
    results: QueryKey,
    response: QueryKey,
    has_failed: bool,
}

/// A hash of an archive's JID and either a `queryid` or an IQ's ID, consistent across nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueryKey(u64);

impl Inbox {
    /// Starts tracking a stanza from the client if it is an archive query.
    pub(crate) fn track_query(&self, request: &Stanza) {
        if request.kind != Kind::Iq(IqType::Set) {
            return;
        }
        let Some(query) = find_payload(request, "query") else {
            return;
        };
        let Some(archive) = &request.to else {
            // The user's own archive is on this node, which ends the page itself if it cannot queue a result.
            self.state.lock().archive_queries.abandoned = None;
            return;
        };
        let results = QueryKey::new(archive, query.attr("queryid").as_deref());
        let response = QueryKey::new(archive, request.id.as_deref());

        let mut state = self.state.lock();
        state.archive_queries.abandoned.take_if(|key| *key == results);
        let open = &mut state.archive_queries.open;
        // A retransmitted query must not clear the failure of the original.
        if open
            .iter()
            .any(|query| query.results == results && query.response == response)
        {
            return;
        }
        if open.len() >= MAX_OPEN_QUERIES {
            open.remove(0);
        }
        open.push(OpenQuery {
            results,
            response,
            has_failed: false,
        });
    }

    /// Fails the queries that a lost result may belong to. Returns `false` if the session has ended or moved.
    pub(crate) fn fail_query(&self, results: QueryKey) -> bool {
        self.fail_matching(|key| key == results)
    }

    /// Fails every open query, because unknown results may have been lost.
    pub(crate) fn fail_all_queries(&self) {
        self.fail_matching(|_| true);
    }

    fn fail_matching(&self, is_affected: impl Fn(QueryKey) -> bool) -> bool {
        let mut state = self.state.lock();
        if state.deferred_direct.is_some() {
            state.archive_queries.has_unmatched_loss = true;
        }
        for query in &mut state.archive_queries.open {
            query.has_failed |= is_affected(query.results);
        }
        !state.is_closed
    }

    /// Returns whether the stanza is the response to a failed query.
    pub(crate) fn ends_failed_query(&self, stanza: &Stanza) -> bool {
        if let Some(key) = QueryKey::for_final_message(stanza) {
            let state = self.state.lock();
            let mut open = state.archive_queries.open.iter();
            return open.any(|query| query.has_failed && query.results == key);
        }
        QueryKey::for_response(stanza).is_some_and(|key| self.state.lock().archive_queries.find_failed(key).is_some())
    }

    /// Removes the open queries for a transfer. The inbox must already be closed.
    pub(crate) fn export_queries(&self) -> Vec<OpenQuery> {
        std::mem::take(&mut self.state.lock().archive_queries.open)
    }

    /// Adds the open queries from the session's old node.
    pub(crate) fn import_queries(&self, queries: Vec<OpenQuery>) {
        let mut state = self.state.lock();
        for mut query in queries {
            query.has_failed |= state.archive_queries.has_unmatched_loss;
            state.archive_queries.open.push(query);
        }
    }
}

impl ArchiveQueries {
    /// Returns whether to queue a stanza, and turns the response to a failed query into an error.
    pub(super) fn screen(&mut self, stanza: &mut Stanza) -> bool {
        if self.open.is_empty() && self.abandoned.is_none() {
            return true;
        }
        if let Some(key) = QueryKey::for_response(stanza) {
            self.close(key, stanza);
            return true;
        }
        if let Some(key) = QueryKey::for_final_message(stanza) {
            return self.close_with_message(key, stanza);
        }
        let Some(key) = QueryKey::for_result(stanza) else {
            return true;
        };
        // The newest query decides, so that an unanswered one cannot block a retry with the same `queryid`.
        let query = self.open.iter().rfind(|query| query.results == key);
        query.map_or(self.abandoned != Some(key), |query| !query.has_failed)
    }

    fn close(&mut self, key: QueryKey, response: &mut Stanza) {
        if let Some(index) = self.find_failed(key) {
            self.abandoned = Some(self.remove(index).results);
            response.kind = Kind::Iq(IqType::Error);
            response.children.clear();
            response
                .children
                .push(Child::from_element(&incomplete_page_error().to_element()));
        } else if let Some(index) = self.open.iter().position(|query| query.response == key) {
            let is_acknowledgement = response.kind == Kind::Iq(IqType::Result) && response.children.is_empty();
            if !is_acknowledgement {
                self.remove(index);
            }
        }
    }

    /// Closes a `urn:xmpp:mam:0` query, and returns whether to queue the message that ends it.
    fn close_with_message(&mut self, key: QueryKey, message: &mut Stanza) -> bool {
        // The oldest query decides, so that the late end of a failed page cannot pass for the end of its retry.
        let Some(index) = self.open.iter().position(|query| query.results == key) else {
            return self.abandoned != Some(key);
        };
        if self.remove(index).has_failed {
            self.abandoned = Some(key);
            let fin = Fin {
                version: Version::V0,
                query_id: find_payload(message, "fin").and_then(|fin| fin.attr("queryid")),
                ..Fin::default()
            };
            let error = fin.to_error_message(&incomplete_page_error());
            message.kind = error.kind;
            message.children = error.children;
        }
        true
    }

    fn remove(&mut self, index: usize) -> OpenQuery {
        let query = self.open.remove(index);
        if self.open.is_empty() {
            self.open.shrink_to_fit();
        }
        query
    }

    fn find_failed(&self, response: QueryKey) -> Option<usize> {
        self.open
            .iter()
            .position(|query| query.has_failed && query.response == response)
    }
}

impl QueryKey {
    /// Returns the key of an archive result, or `None` for any other stanza.
    pub(crate) fn for_result(stanza: &Stanza) -> Option<Self> {
        Self::for_message(stanza, "result")
    }

    /// Returns the key of the results that a `urn:xmpp:mam:0` `<fin/>` message concludes.
    fn for_final_message(stanza: &Stanza) -> Option<Self> {
        Self::for_message(stanza, "fin")
    }

    fn for_message(stanza: &Stanza, payload_name: &str) -> Option<Self> {
        let (Kind::Message(_), Some(archive)) = (stanza.kind, &stanza.from) else {
            return None;
        };
        let payload = find_payload(stanza, payload_name)?;
        Some(Self::new(archive, payload.attr("queryid").as_deref()))
    }

    fn for_response(stanza: &Stanza) -> Option<Self> {
        let (Kind::Iq(IqType::Result | IqType::Error), Some(archive)) = (stanza.kind, &stanza.from) else {
            return None;
        };
        Some(Self::new(archive, stanza.id.as_deref()))
    }

    fn new(archive: &Jid, id: Option<&str>) -> Self {
        let mut hasher = SipHasher13::new();
        hasher.write(archive.as_str().as_bytes());
        hasher.write_u8(0);
        hasher.write(id.unwrap_or_default().as_bytes());
        Self(hasher.finish())
    }
}

fn find_payload<'a>(stanza: &'a Stanza, name: &str) -> Option<&'a Child> {
    let mut children = stanza.children.iter();
    children.find(|child| child.name() == name && child.ns().starts_with(ns::MAM_PREFIX))
}

/// Returns the error that ends an archive page at its first undeliverable result.
#[must_use]
pub fn incomplete_page_error() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "not all results could be delivered; try again later",
    )
    .with_type(ErrorType::Wait)
}

//! The MAM queries to benchmark, and their performance targets.

use super::messages::{Messages, peer, search_term};
use crate::compare::measure::{Metric, PerfTarget, Row};
use crate::compare::table::Section;
use protocol::xep::datetime;
use protocol::xep::full_text;
use std::fmt::Write as _;

const PAGE_SIZE: usize = 50;
/// CPU time target for fetching the last page, in microseconds.
const MAX_CPU_MICROS: f64 = 600.0;
/// Worst-case latency target for every query, in milliseconds.
const MAX_LATENCY_MILLIS: f64 = 100.0;
/// RSM element that selects the newest messages (XEP-0059).
const LAST_PAGE: &str = "<before/>";

/// A MAM query for one fixed page.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) name: &'static str,
    /// The query as an IQ stanza with the ID `page`.
    pub(super) stanza: String,
    /// Whether the query needs the full-text index.
    pub(super) is_full_text: bool,
    /// Whether the query is expected to match nothing.
    pub(super) expects_no_results: bool,
    /// The rows that this query contributes to the results table: CPU time and maximum latency.
    rows: [Row; 2],
}

pub(super) fn all(messages: &Messages) -> Vec<Query> {
    let middle = messages.middle();
    let date = datetime::format(messages.timestamp(middle));
    let with = |number| ("with", peer(number));
    let search = |name, text| Query {
        is_full_text: true,
        ..query(name, &[(full_text::FIELD, text)], LAST_PAGE)
    };
    vec![
        query("last page", &[], LAST_PAGE).cpu_at_most(MAX_CPU_MICROS),
        query("first page", &[], ""),
        query(
            "page before a message",
            &[],
            &format!("<before>{}</before>", messages.id(middle)),
        ),
        query("last page, filtered by contact", &[with(1)], LAST_PAGE),
        query("last page, filtered by a low-volume contact", &[with(0)], LAST_PAGE),
        query("first page after a date", &[("start", date.clone())], ""),
        query("last page before a date", &[("end", date.clone())], LAST_PAGE),
        query(
            "last page before a date, filtered by contact",
            &[with(1), ("end", date)],
            LAST_PAGE,
        ),
        search("search matching every message", "gentleman".to_owned()),
        search("search matching 1 in 10 messages", search_term(10, 1)),
        search("search matching 1 in 100,000 messages", search_term(100_000, 1)),
        Query {
            expects_no_results: true,
            ..search(
                "search for two common terms that never occur together",
                format!("{} {}", search_term(10, 1), search_term(10, 2)),
            )
        },
    ]
}

/// Builds a query from data form `fields` and the RSM element `position`.
fn query(name: &'static str, fields: &[(&str, String)], position: &str) -> Query {
    let mut stanza = "<iq type='set' id='page'><query xmlns='urn:xmpp:mam:2'>\
                      <x xmlns='jabber:x:data' type='submit'>\
                      <field var='FORM_TYPE'><value>urn:xmpp:mam:2</value></field>"
        .to_owned();
    for (field, value) in fields {
        let _ = write!(stanza, "<field var='{field}'><value>{value}</value></field>");
    }
    let _ = write!(
        stanza,
        "</x><set xmlns='http://jabber.org/protocol/rsm'><max>{PAGE_SIZE}</max>{position}</set></query></iq>"
    );
    let row = |metric, target| Row { metric, target };
    Query {
        name,
        stanza,
        is_full_text: false,
        expects_no_results: false,
        rows: [
            row(Metric::Cpu, PerfTarget::None),
            row(Metric::MaxLatency, PerfTarget::AtMost(MAX_LATENCY_MILLIS)),
        ],
    }
}

impl Query {
    fn cpu_at_most(mut self, micros: f64) -> Self {
        self.rows[0].target = PerfTarget::AtMost(micros);
        self
    }

    pub(super) fn section(&self) -> Section<'_> {
        Section {
            name: self.name,
            rows: &self.rows,
        }
    }
}

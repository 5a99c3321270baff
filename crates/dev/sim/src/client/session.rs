//! Stream management (XEP-0198): counters, the unacknowledged queue and resumption.

use std::collections::VecDeque;

use anyhow::{Context as _, Result};
use protocol::{Element, ns};

use crate::{cast::Entity, history::MessageId};

/// A chat message that the app resends, across sessions if necessary, until the server acknowledges it.
#[derive(Clone)]
pub(super) struct OutgoingMessage {
    pub(super) id: MessageId,
    pub(super) to: Entity,
}

/// Stream management state for one session. The default value stands for "no session": it cannot be resumed, and its
/// output is never written.
#[derive(Default)]
pub(super) struct Session {
    resumption_id: Option<String>,
    received_count: usize,
    acked_count: usize,
    /// The XML of each unacknowledged stanza, along with its details if it is a chat message.
    unacknowledged: VecDeque<(String, Option<OutgoingMessage>)>,
    output: String,
    needs_ack: bool,
}

impl Session {
    pub(super) fn new(resumption_id: String) -> Self {
        Self {
            resumption_id: Some(resumption_id),
            ..Self::default()
        }
    }

    pub(super) fn send(&mut self, stanza: &Element, message: Option<OutgoingMessage>) {
        let xml = stanza.to_xml();
        self.output += &xml;
        self.unacknowledged.push_back((xml, message));
        self.needs_ack = true;
    }

    pub(super) fn take_output(&mut self) -> String {
        if std::mem::take(&mut self.needs_ack) {
            self.output += &Element::new("r", ns::STREAM_MANAGEMENT).to_xml();
        }
        std::mem::take(&mut self.output)
    }

    pub(super) fn count_received(&mut self) {
        self.received_count += 1;
    }

    pub(super) fn send_ack(&mut self) {
        self.output += &self.element_with_received_count("a").to_xml();
    }

    /// Applies the server's `h` attribute, and returns the messages that it newly covers.
    pub(super) fn acknowledge(&mut self, handled: &str) -> Result<Vec<OutgoingMessage>> {
        let count = handled.parse::<usize>()?.checked_sub(self.acked_count);
        let count = count
            .filter(|count| *count <= self.unacknowledged.len())
            .with_context(|| format!("invalid ack h={handled} after h={}", self.acked_count))?;
        self.acked_count += count;
        Ok(self
            .unacknowledged
            .drain(..count)
            .filter_map(|(_, message)| message)
            .collect())
    }

    pub(super) fn resume_request(&self) -> Option<Element> {
        Some(
            self.element_with_received_count("resume")
                .attr("previd", self.resumption_id.as_ref()?),
        )
    }

    /// Queues all unacknowledged stanzas again after a resumption (XEP-0198 §5).
    pub(super) fn retransmit(&mut self) {
        self.output = self.unacknowledged.iter().map(|(xml, _)| xml.as_str()).collect();
        self.needs_ack = true;
    }

    pub(super) fn unacknowledged_messages(&self) -> impl Iterator<Item = &OutgoingMessage> {
        self.unacknowledged.iter().filter_map(|(_, message)| message.as_ref())
    }

    fn element_with_received_count(&self, name: &str) -> Element {
        Element::new(name, ns::STREAM_MANAGEMENT).attr("h", self.received_count.to_string())
    }
}

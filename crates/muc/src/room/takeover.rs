//! Taking a room over, and losing nodes.
//!
//! A new owner asks all nodes what they know of the room, and puts it together. Stanzas wait meanwhile. Then each node
//! gets the difference between that and what its people have seen. So nobody on a living node is thrown out, and people
//! of the dead node leave once, unless they are [lasting](crate::lasting).
//!
//! The same differences go to a node that was too far behind to get everything, and to one that was cut off, was
//! declared dead, and has come back.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use protocol::Jid;
use storage::LogId;

use super::Room;
use crate::{
    fan_out::{FanOut, full_updates},
    lasting::is_remote,
    merge::{add_people, differences, new_occupants},
    notice::{Notice, Recipients},
    record::{Record, note},
    wire::{self, Content, Delivery, Report},
};

/// Collects the reports of the nodes.
pub(super) struct Takeover {
    /// Nodes whose reports are missing.
    pending: BTreeSet<u64>,
    records: BTreeMap<u64, Record>,
    /// Requests that arrived meanwhile, with their nodes.
    pub(super) requests: Vec<(u64, wire::Request)>,
}

impl Room {
    /// Asks all nodes for reports. The relay of this one reports unasked.
    pub(super) fn begin_takeover(&mut self) {
        let others = self.cx.nodes();
        for node in &others {
            self.send(*node, Content::Claimed { is_repeated: false });
        }
        self.takeover = Some(Takeover {
            pending: others.into_iter().chain([self.cx.node()]).collect(),
            records: BTreeMap::new(),
            requests: Vec::new(),
        });
    }

    /// Asks the nodes again whose reports are missing, and those that have missed something.
    pub(super) async fn ask_again(&mut self) {
        let nodes = self.cx.nodes();
        self.behind.retain(|node| nodes.contains(node));
        let pending = self.takeover.as_ref().map(|takeover| takeover.pending.clone());
        let silent = pending.into_iter().flatten().chain(self.behind.iter().copied());
        for node in silent.filter(|node| nodes.contains(node)).collect::<Vec<_>>() {
            self.send(node, Content::Claimed { is_repeated: true });
        }
        self.finish_takeover().await;
    }

    pub(super) async fn on_report(&mut self, node: u64, report: Report) {
        let Report { knowledge, is_complete } = report;
        let Some(takeover) = &mut self.takeover else {
            let late = self.late_reports.entry(node).or_default();
            late.apply(knowledge);
            if is_complete {
                self.on_late_report(node).await;
            }
            return;
        };
        takeover.records.entry(node).or_default().apply(knowledge);
        if is_complete {
            takeover.pending.remove(&node);
            self.finish_takeover().await;
        }
    }

    /// Begins the operation when no report is missing any more. Dead nodes report nothing.
    async fn finish_takeover(&mut self) {
        let (me, nodes) = (self.cx.node(), self.cx.nodes());
        let is_alive = |node: &u64| *node == me || nodes.contains(node);
        let is_ready = |takeover: &mut Takeover| !takeover.pending.iter().any(is_alive);
        let Some(mut takeover) = self.takeover.take_if(is_ready) else {
            return;
        };
        self.restore_messages().await;
        // People in a room that is no longer in the database learn that they are out of it.
        let exists = self.number.is_some();
        for (node, record) in takeover.records.iter().filter(|(node, _)| exists && is_alive(node)) {
            add_people(&mut self.state, *node, record, &self.shared.key);
            // New acts come after everything that somebody knows.
            self.cx.storage().log().observe(LogId::from_raw(record.last_act));
            for message in &record.messages {
                if !self.messages.contains(message) {
                    note(&mut self.messages, *message);
                }
            }
        }
        self.restore_occupants(&mut takeover.records);
        for (node, record) in &takeover.records {
            self.synchronize(*node, record);
        }
        self.find_devices().await;
        self.remove_blocked().await;
        self.delete_if_abandoned().await;
        for (node, request) in takeover.requests {
            // There may be thousands. The next owner gets the others again.
            if !self.may_act().await {
                return;
            }
            self.handle_request(node, request).await;
        }
    }

    /// A node reports that was not asked, or was asked because it has missed something.
    async fn on_late_report(&mut self, node: u64) {
        let Some(record) = self.late_reports.remove(&node) else {
            return;
        };
        // A node reports twice if it finds the new owner itself and is asked, too. Its people must get nothing twice.
        if self.synchronized.contains(&node) {
            return;
        }
        self.restore_messages().await;
        // A node that has not reported before was declared dead and has come back, so its people were removed.
        if !self.done.contains_key(&node) && !self.behind.contains(&node) {
            let before = self.state.clone();
            add_people(&mut self.state, node, &record, &self.shared.key);
            for session in record.devices.keys().filter(|jid| self.lasting.end_waiting(jid)) {
                Arc::make_mut(&mut self.state.occupants).set_node(session, node);
            }
            let notices = new_occupants(&before, &self.state);
            self.publish(&before, self.cx.storage().log().next_id(), notices, None, None);
        }
        self.synchronize(node, &record);
    }

    /// Sends a node everything that its people have not seen, and what it has to know.
    fn synchronize(&mut self, node: u64, record: &Record) {
        self.behind.retain(|behind| *behind != node);
        self.synchronized.insert(node);
        self.done.entry(node).or_insert(i64::MIN);
        let has_devices = self.state.occupants.devices().any(|(_, device)| device.node == node);
        if record.devices.is_empty() && !has_devices {
            return;
        }
        let notices = differences(&self.state, node, record);
        let deliveries = notices.into_iter().map(|Notice { stanza, to, initiator }| Delivery {
            stanza,
            initiator,
            to: match to {
                Recipients::Everybody => Vec::new(),
                Recipients::These(to) => to,
            },
        });
        let fan_out = FanOut {
            before: &self.state,
            after: &self.state,
            act: self.cx.storage().log().next_id().raw(),
            messages: &self.messages,
            message: None,
            node,
        };
        let updates = full_updates(&fan_out.record_of(node), deliveries.collect());
        self.send_updates(node, updates);
    }

    /// Finds out where the devices of lost nodes are now. Sessions may have moved before their node ended.
    pub(super) async fn on_nodes_changed(&mut self) {
        let nodes = self.cx.nodes();
        let me = self.cx.node();
        self.done.retain(|node, _| *node == me || nodes.contains(node));
        self.late_reports.retain(|node, _| *node == me || nodes.contains(node));
        self.synchronized.retain(|node| *node == me || nodes.contains(node));
        self.behind.retain(|node| nodes.contains(node));
        self.find_devices().await;
        self.finish_takeover().await;
    }

    async fn find_devices(&mut self) {
        if self.takeover.is_some() {
            return;
        }
        let (me, nodes) = (self.cx.node(), self.cx.nodes());
        let devices = self.state.occupants.devices();
        let homeless = devices.filter(|(_, device)| device.node != me && !nodes.contains(&device.node));
        let homeless: Vec<Jid> = homeless.map(|(_, device)| device.jid.clone()).collect();
        let missed = self.take_missed();
        let mut lost = Vec::new();
        for device in homeless {
            if self.shared.is_gone(&self.cx, &device) && !self.lasting.begin_waiting(&device) {
                lost.push(device);
            } else {
                self.move_device(&device, self.cx.node_of(&device).unwrap_or(me));
            }
        }
        if !missed.is_empty() {
            self.publish(
                &self.state.clone(),
                self.cx.storage().log().next_id(),
                missed,
                None,
                None,
            );
        }
        self.remove_devices(&lost).await;
    }

    /// This node stops: sessions that have moved to other nodes get their stanzas there. Another node serves the remote
    /// occupants.
    pub(super) fn hand_over(&mut self) {
        let me = self.cx.node();
        let devices = self.state.occupants.devices().filter(|(_, device)| device.node == me);
        let other = self.cx.nodes().first().copied().filter(|_| self.shared.is_stopping());
        let new_node = |device: &Jid| match is_remote(&self.cx, device) {
            true => other,
            false => self.cx.node_of(device).filter(|node| *node != me),
        };
        let moved = devices.filter_map(|(_, device)| Some((device.jid.clone(), new_node(&device.jid)?)));
        for (device, node) in moved.collect::<Vec<_>>() {
            self.move_device(&device, node);
        }
    }

    /// The session of a device is on another node now, which gets its stanzas from now on.
    pub(super) fn move_device(&mut self, device: &Jid, node: u64) {
        if let Some(from) = self.state.occupants.node_of(device) {
            let device = device.clone();
            self.send(node, Content::Moved { device, from });
        }
        let before = self.state.clone();
        Arc::make_mut(&mut self.state.occupants).set_node(device, node);
        self.publish(&before, self.cx.storage().log().next_id(), Vec::new(), None, None);
    }
}

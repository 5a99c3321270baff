//! Cluster tests: presence, messages and roster changes travel between nodes without duplicates.

mod archive;
mod blocklist;
mod chat;
mod conflict;
mod contacts;
mod interleaving;
mod join_and_leave;
mod late_writes;
mod node_loss;
mod offline;
mod order;
mod push;
mod rejoin;
mod remote_servers;
mod resync;
mod sequencer;
mod server_requests;
mod services;
mod session_end;
mod shared_rosters;
mod slow_links;
mod stanza_ids;
mod strangers;
mod traces;
mod transfer;
mod trust;

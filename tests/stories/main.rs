//! Stories: scenario tests that run clients against a complete server over real sockets.
//!
//! Each story creates its own users. Set `HEARTH_STORY_DATABASE` to use a database other than SQLite.

mod barriers;
mod binding;
mod bounces;
mod chat;
mod client_state;
mod device_logout;
mod failed_connections;
mod fence;
mod flow_control;
mod hibernation;
mod in_band_transfers;
mod invitations;
mod login;
mod node_loss;
mod offline;
mod panic;
mod ping;
mod push;
mod registration;
mod resend;
mod resume_elsewhere;
mod resync;
mod sasl2;
mod scram;
mod shared_ip;
mod shared_rosters;
mod shutdown;
mod stream_management;
mod text_messages;
mod web_clients;

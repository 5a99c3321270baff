//! Stories: clients against a complete server, over real sockets.
//!
//! Every story creates its own users. The database is SQLite unless `HEARTH_STORY_DATABASE` names another one.

mod barriers;
mod binding;
mod bounces;
mod chat;
mod client_state;
mod device_logout;
mod fence;
mod flow_control;
mod invitations;
mod login;
mod office;
mod offline;
mod panic;
mod ping;
mod push;
mod registration;
mod resume_elsewhere;
mod resync;
mod sasl2;
mod scram;
mod server_loss;
mod shared_rosters;
mod shutdown;
mod sleep;
mod stream_management;
mod text_messages;
mod web_clients;

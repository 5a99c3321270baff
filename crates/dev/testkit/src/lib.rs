//! Test infrastructure: in-process servers and clusters, scripted clients, fake external services and disposable
//! databases.

pub mod authenticator_app;
pub mod client;
pub mod databases;
pub mod descriptors;
pub mod fake_remote_servers;
mod faulty_transport;
pub mod groups;
pub mod insecure_tls;
pub mod invitations;
pub mod node_wire;
pub mod peer;
pub mod pep_interests;
pub mod s3;
pub mod server;
pub mod sm_client;
pub mod smtp;
pub mod snapshot;
pub mod stanza_errors;
pub mod test_cluster;
pub mod test_rooms;
pub mod test_router;
pub mod test_servers;
pub mod tokens;
pub mod traces;
pub mod uploads;
pub mod virtual_network;
pub mod wait;
pub mod web_client;
pub mod wire;

pub use antispam::Antispam;

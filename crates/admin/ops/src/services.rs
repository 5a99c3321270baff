//! The parts of the server that operations work on.

use std::sync::Arc;

use auth::Authenticator;
use cluster::secrets::Sealing;
use jiff::Timestamp;
use protocol::{Element, Jid, MessageType, Stanza, ns};
use router::Router;
use storage::Storage;
use transport::mail::Mailer;

use crate::{
    Subsystems,
    audit::Audit,
    chat_page::ChatPage,
    cluster::Clustering,
    federation::{ComponentControl, RemoteServerControl},
    invitations::Invitations,
    properties::Properties,
    rooms::RoomControl,
    server::ThisServer,
    sessions::SessionControl,
};

/// The parts of the server that operations work on. The console, the REST API and ad-hoc commands share them, and run
/// operations with [`Services::call`].
#[derive(Clone)]
pub struct Services {
    /// The audit log.
    pub audit: Audit,
    /// Passwords, and failed logins.
    pub authenticator: Authenticator,
    /// The chat page.
    pub chat_page: ChatPage,
    /// The cluster.
    pub clustering: Clustering,
    /// Connected components.
    pub components: Arc<dyn ComponentControl>,
    /// Address of the database, without its password.
    pub database_address: String,
    /// Connections with the servers of other domains.
    pub federation: Arc<dyn RemoteServerControl>,
    /// Uploaded files.
    pub files: uploads::Files,
    /// Webhooks, feeds, hooks and rules.
    pub integrations: Arc<integrations::Integrations>,
    /// Links of invitations.
    pub invitations: Invitations,
    /// Outgoing mail.
    pub mailer: Mailer,
    /// System properties.
    pub properties: Properties,
    /// Running chat rooms.
    pub rooms: Arc<dyn RoomControl>,
    /// The router. `None` if no server runs.
    pub router: Option<Arc<Router>>,
    /// Encryption of secrets in the database.
    pub sealing: Sealing,
    /// The server itself.
    pub server: ThisServer,
    /// Live sessions.
    pub sessions: Arc<dyn SessionControl>,
    /// Sources of accounts.
    pub sources: Arc<auth_backends::Sources>,
    /// The database.
    pub storage: Storage,
    /// State of the crates that are built on this one.
    pub subsystems: Subsystems,
}

impl Services {
    /// Sends a chat message from the server to an administrator.
    pub async fn tell(&self, administrator: &str, text: &str) {
        if let (Some(router), Ok(to)) = (&self.router, administrator.parse::<Jid>()) {
            let message = Stanza::message(MessageType::Normal).from(to.to_domain()).to(to);
            router
                .route(message.child(&Element::new("body", ns::CLIENT).text(text)))
                .await;
        }
    }

    /// Name of the local node.
    pub fn node_name(&self) -> &str {
        &self.properties.node
    }

    /// The present time. Tests can set this clock.
    pub fn now(&self) -> Timestamp {
        self.storage.now()
    }
}

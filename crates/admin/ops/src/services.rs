//! The dependencies available to every operation.

use std::sync::Arc;

use auth::Authenticator;
use cluster::secrets::SecretCipher;
use jiff::Timestamp;
use protocol::{Element, Jid, MessageType, Stanza, ns};
use router::Router;
use storage::Storage;
use transport::mail::Mailer;

use crate::{
    Subsystems,
    audit::Audit,
    cluster::Clustering,
    federation::{ComponentControl, RemoteServerControl},
    invitations::Invitations,
    properties::Properties,
    rooms::RoomControl,
    server::LocalNodeHandle,
    sessions::SessionControl,
    web_client::WebClient,
};

/// Handles to the subsystems that operations act on.
///
/// The console, the REST API and ad-hoc commands share one instance and run operations through [`Services::call`].
#[derive(Clone)]
pub struct Services {
    /// The audit log.
    pub audit: Audit,
    /// Password checks and failed-login tracking.
    pub authenticator: Authenticator,
    /// The web client.
    pub web_client: WebClient,
    /// This node's view of the cluster.
    pub clustering: Clustering,
    /// Connected components.
    pub components: Arc<dyn ComponentControl>,
    /// Database URL, without the password.
    pub database_url: String,
    /// Server-to-server connections.
    pub federation: Arc<dyn RemoteServerControl>,
    /// Uploaded files.
    pub files: uploads::Files,
    /// Webhooks, feeds, hooks and rules.
    pub integrations: Arc<integrations::Integrations>,
    /// Invitation links.
    pub invitations: Invitations,
    /// Outgoing email.
    pub mailer: Mailer,
    /// Runtime properties.
    pub properties: Properties,
    /// Live chat rooms.
    pub rooms: Arc<dyn RoomControl>,
    /// The router, or `None` if the server is not running.
    pub router: Option<Arc<Router>>,
    /// Encryption of secrets in the database.
    pub sealing: SecretCipher,
    /// This node's status and health checks.
    pub server: LocalNodeHandle,
    /// Live sessions.
    pub sessions: Arc<dyn SessionControl>,
    /// Authentication backends.
    pub backends: Arc<auth_backends::BackendRegistry>,
    /// The database.
    pub storage: Storage,
    /// State owned by the crates that build on this one.
    pub subsystems: Subsystems,
}

impl Services {
    /// Sends a chat message from the server to an administrator.
    pub async fn notify_administrator(&self, administrator: &str, text: &str) {
        if let (Some(router), Ok(to)) = (&self.router, administrator.parse::<Jid>()) {
            let message = Stanza::message(MessageType::Normal).from(to.to_domain()).to(to);
            router
                .route(message.child(&Element::new("body", ns::CLIENT).text(text)))
                .await;
        }
    }

    /// Returns this node's name.
    pub fn node_name(&self) -> &str {
        &self.properties.node
    }

    /// Returns the current time, from a clock that tests can control.
    pub fn now(&self) -> Timestamp {
        self.storage.now()
    }
}

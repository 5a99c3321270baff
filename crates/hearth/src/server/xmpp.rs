//! Everything that handles XMPP: TLS, logins, features, the router, the client streams and those of other servers.

use std::sync::Arc;

use ::cluster::Caches;
use anyhow::Context;
use arc_swap::ArcSwap;
use auth::Authenticator;
use features::{LiveSettings, RoomArchives};
use muc::{ClusterOwnership, RoomAccounts, Rooms};
use router::Router;
use transport::{Certificates, ConnectionLimiter, InvalidCertificate, TlsClient, TlsServer, TlsSettings, TrustAnchors};
use web::Bosh;

use super::store::Store;
use crate::{
    certificates::{Authorities, CertificateManager, Origins},
    cluster::{self, FailedLogins},
    config::Configuration,
    maintenance,
    properties::Settings,
    statistics::MessageCounts,
    wiring,
};

/// Application protocol of streams between servers with direct TLS (XEP-0368 §2.2).
const SERVER_ALPN: &[u8] = b"xmpp-server";

/// The XMPP parts of the server. They serve no clients yet.
pub(super) struct Xmpp {
    pub(super) certificates: Arc<Certificates>,
    pub(super) certificate_manager: CertificateManager,
    pub(super) tls: TlsServer,
    pub(super) authenticator: Authenticator,
    /// Directories (LDAP) of hosts.
    pub(super) directories: ldap::Directories,
    /// Caches shared by the cluster.
    pub(super) caches: Caches,
    pub(super) failed_logins: FailedLogins,
    /// Ad-hoc commands. They are served once the console's services exist.
    pub(super) commands: Arc<adhoc::Commands>,
    /// Messages for the statistics of the hosts.
    pub(super) message_counts: Arc<MessageCounts>,
    pub(super) router: Arc<Router>,
    pub(super) rooms: Rooms,
    pub(super) room_settings: muc::LiveSettings,
    pub(super) clients: Arc<c2s::Server>,
    pub(super) bosh: Arc<Bosh>,
    pub(super) feature_settings: LiveSettings,
    pub(super) client_settings: Arc<ArcSwap<c2s::Settings>>,
    /// Connections with other servers.
    pub(super) remote_servers: Arc<s2s::Server>,
    pub(super) remote_settings: s2s::LiveSettings,
    pub(super) remote_tls: s2s::Tls,
    pub(super) components: Arc<component::Server>,
    pub(super) component_settings: component::LiveSettings,
}

impl Xmpp {
    pub(super) async fn build(
        configuration: &Configuration,
        store: &Store,
        limiter: &Arc<ConnectionLimiter>,
    ) -> anyhow::Result<Self> {
        let settings = &store.settings;
        let domains = wiring::enabled_domains(&store.hosts);
        let origins = Origins::of(configuration);
        let certificates = Certificates::read(&origins.files(&domains)?)?;
        let mut certificate_manager = CertificateManager::new(origins, domains, Some(&certificates));
        let authorities = Authorities::read(&configuration.config.tls)?;
        let tls = TlsServer::new(&certificates, authorities.for_clients, &settings.tls)?;

        let token_pepper = Arc::new(store.token_pepper.clone());
        let authenticator = wiring::authenticator(&store.storage, settings, Some(token_pepper)).await?;
        let directories = wiring::directories(&authenticator, &certificate_manager, settings);
        maintenance::read_iteration_counts(&authenticator).await;
        let caches = Caches::new();
        let failed_logins = FailedLogins::share(&caches, &authenticator);

        let feature_settings = settings.features.clone().live();
        let commands = Arc::new(adhoc::Commands::default());
        let mut features = features::all(&feature_settings, &authenticator);
        features.push(commands.clone());
        let message_counts = Arc::new(MessageCounts::default());
        features.push(message_counts.clone());
        let room_settings = settings.muc.clone().live();
        let ownership = Arc::new(ClusterOwnership::new(&caches, cluster::ROOMS));
        let rooms = Rooms::new(&store.storage, Arc::clone(&room_settings), ownership).await;
        let rooms = rooms.context("the chat rooms cannot be started")?;
        rooms.set_archive(Arc::new(RoomArchives::new(&feature_settings)));
        features.push(Arc::new(RoomAccounts::new(&rooms)));
        let router = Router::new(
            store.storage.clone(),
            store.hosts.clone(),
            features,
            settings.router.clone(),
        );
        certificate_manager.router = Some(Arc::clone(&router));
        router.refresh_sharing().await.context("the groups cannot be read")?;
        router
            .blocklist()
            .set_configured(settings.blocked_domains.iter().map(ToString::to_string));
        router
            .refresh_blocklist()
            .await
            .context("the block list cannot be read")?;
        router.services().connect(Arc::new(rooms.clone()));
        rooms.serve(&router);
        let remote_tls = remote_tls(authorities.for_servers, settings, &certificates)?;
        let remote_settings = settings.remote_servers().live();
        let remote_servers = s2s::Server::new(
            &router,
            remote_tls.clone(),
            Arc::clone(&certificates),
            Arc::clone(&remote_settings),
            dialback_secret(store.sealing.clone()),
        );
        let remote_servers = remote_servers
            .await
            .context("connections with other servers cannot be started")?;
        let component_settings = settings.components.clone().live();
        let components = component::Server::new(
            &router,
            authenticator.clone(),
            &caches,
            cluster::COMPONENTS,
            Arc::clone(&component_settings),
        );
        // Features start their services.
        router.announce_settings().await;

        let client_settings = Arc::new(ArcSwap::from_pointee(settings.c2s.clone()));
        let clients = c2s::Server::new(
            Arc::clone(&router),
            authenticator.clone(),
            tls.clone(),
            Arc::clone(&client_settings),
        );
        let bosh = Bosh::new(Arc::clone(&clients), Arc::clone(limiter));
        Ok(Self {
            certificates,
            certificate_manager,
            tls,
            authenticator,
            directories,
            caches,
            failed_logins,
            commands,
            message_counts,
            router,
            rooms,
            room_settings,
            clients,
            bosh,
            feature_settings,
            client_settings,
            remote_servers,
            remote_settings,
            remote_tls,
            components,
            component_settings,
        })
    }
}

/// Derives the secret of dialback keys from the key for secrets. So a copy of the database cannot speak for this server.
fn dialback_secret(sealing: ops::Sealing) -> s2s::SecretSource {
    Box::new(move || {
        let sealing = sealing.clone();
        Box::pin(async move {
            let key = sealing.find_or_create().await;
            let key = key.inspect_err(|error| tracing::debug!(target: "s2s", %error, "dialback cannot be used now"));
            key.ok().map(|key| key.derive("dialback"))
        })
    })
}

/// TLS for streams of other servers and to them. Public authorities are trusted there: they check who has a domain.
fn remote_tls(
    anchors: TrustAnchors,
    settings: &Settings,
    certificates: &Arc<Certificates>,
) -> anyhow::Result<s2s::Tls> {
    let server = TlsSettings {
        alpn: vec![SERVER_ALPN.to_vec()],
        ask_for_certificate: true,
        ..settings.tls.clone()
    };
    let timeout = server.handshake_timeout;
    Ok(s2s::Tls {
        server: TlsServer::new(certificates, anchors.clone(), &server)?,
        client: TlsClient::new(anchors, InvalidCertificate::Report, timeout)?,
    })
}

//! Everything that handles XMPP: TLS, logins, features, the router, the client streams and those of other servers.

use std::sync::Arc;

use ::cluster::ClusteredCache;
use antispam::Antispam;
use anyhow::Context;
use assembly::FailedLogins;
use auth::{Authenticator, PepperReply, TokenPepper};
use certificates::{Authorities, CertificateManager};
use config::Configuration;
use features::{LiveSettings, RoomArchives};
use muc::{ClusterOwnership, RoomAccounts, Rooms};
use router::Router;
use setting::Current;
use transport::{Certificates, ConnectionLimiter, InvalidCertificate, TlsClient, TlsServer, TlsSettings, TrustAnchors};
use web::Bosh;

use super::store::Store;
use crate::{statistics::MessageCounts, wiring};

/// Application protocol of streams between servers with direct TLS (XEP-0368 §2.2).
const SERVER_ALPN: &[u8] = b"xmpp-server";

/// The XMPP parts of the server. They serve no clients yet.
pub(super) struct Xmpp {
    pub(super) certificates: Arc<Certificates>,
    pub(super) certificate_manager: CertificateManager,
    pub(super) tls: TlsServer,
    pub(super) authenticator: Authenticator,
    pub(super) sources: Arc<sources::Sources>,
    pub(super) integrations: Arc<integrations::Integrations>,
    pub(super) event_node: integrations::EventNode,
    /// The clustered cache.
    pub(super) caches: ClusteredCache,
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
    /// Connections with other servers.
    pub(super) remote_servers: Arc<s2s::Server>,
    pub(super) remote_tls: s2s::Tls,
    pub(super) components: Arc<component::Server>,
}

impl Xmpp {
    pub(super) async fn build(
        configuration: &Configuration,
        store: &Store,
        limiter: &Arc<ConnectionLimiter>,
    ) -> anyhow::Result<Self> {
        let settings = &store.settings;
        let domains = wiring::enabled_domains(&store.hosts);
        let origins = configuration.certificate_origins();
        let certificates = Certificates::read(&origins.files(&domains)?)?;
        let mut certificate_manager = CertificateManager::new(origins, domains, Some(&certificates));
        let authorities = Authorities::read(&configuration.config.tls)?;
        let tls = TlsServer::new(&certificates, authorities.for_clients, &settings.read())?;

        let token_pepper = Arc::new(LoginPepper(store.token_pepper.clone()));
        let authenticator = wiring::authenticator(&store.storage, settings, Some(token_pepper)).await?;
        let sources = wiring::sources(
            &configuration.config,
            &store.storage,
            &store.sealing,
            &authenticator,
            &certificate_manager,
            settings,
        );
        // Logins to accounts that do not exist imitate these counts. A job reads them again.
        if let Err(error) = authenticator.refresh_fake_credentials().await {
            tracing::warn!(%error, "could not read the iteration counts of passwords; retrying");
        }
        let caches = ClusteredCache::new();
        let failed_logins = FailedLogins::share(&caches, &authenticator);

        let feature_settings = settings.live();
        let commands = Arc::new(adhoc::Commands::default());
        let mut features = features::all(&feature_settings, &authenticator);
        features.push(commands.clone());
        let message_counts = Arc::new(MessageCounts::default());
        features.push(message_counts.clone());
        let room_settings = settings.live();
        let ownership = Arc::new(ClusterOwnership::new(&caches));
        let rooms = Rooms::new(&store.storage, Arc::clone(&room_settings), ownership).await;
        let rooms = rooms.context("the chat rooms cannot be started")?;
        rooms.set_archive(Arc::new(RoomArchives::new(&feature_settings)));
        features.push(Arc::new(RoomAccounts::new(&rooms)));
        let (config, storage) = (&configuration.config, &store.storage);
        let integrations = wiring::integrations(
            config,
            storage,
            &store.sealing,
            &authenticator,
            &certificate_manager,
            settings,
        );
        let integrations = integrations.await.context("the webhooks and rules cannot be read")?;
        features.push(integrations.clone());
        let component_settings = settings.live();
        features.push(component::PrivilegedPresence::new(&component_settings));
        let router = features::build_router(store.storage.clone(), store.hosts.clone(), features, settings.read());
        certificate_manager.router = Some(Arc::clone(&router));
        sources.connect(&router);
        router.refresh_sharing().await.context("the groups cannot be read")?;
        let configured = Arc::clone(&router);
        settings.apply(move |values| configured.configure(values.read()));
        Antispam::of(&router)
            .blocklist
            .refresh(&router)
            .await
            .context("the block list cannot be read")?;
        router.services().connect(Arc::new(rooms.clone()));
        let (served, serving) = (rooms.clone(), Arc::clone(&router));
        settings.apply(move |_| served.serve(&serving));
        let remote_tls = remote_tls(authorities.for_servers, settings, &certificates)?;
        let remote_settings = settings.live_from(|values| s2s::Settings {
            trusted_networks: values.read::<auth::Settings>().trusted_networks,
            ..values.read()
        });
        let remote_servers = s2s::Server::new(
            &router,
            remote_tls.clone(),
            Arc::clone(&certificates),
            remote_settings,
            dialback_secret(store.token_pepper.clone()),
        );
        let components = component::Server::new(&router, authenticator.clone(), &caches, component_settings);
        let registered = Arc::clone(&components);
        settings.apply(move |_| registered.register());
        let event_node = integrations::EventNode::new(&caches);
        // Features start their services.
        router.announce_settings().await;

        let clients = c2s::Server::new(Arc::clone(&router), authenticator.clone(), tls.clone(), settings.live());
        let bosh = Bosh::new(Arc::clone(&clients), Arc::clone(limiter));
        Ok(Self {
            certificates,
            certificate_manager,
            tls,
            authenticator,
            sources,
            integrations,
            event_node,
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
            remote_servers,
            remote_tls,
            components,
        })
    }
}

/// Derives the secret of dialback keys from the key for secrets. So a copy of the database cannot speak for this server.
fn dialback_secret(pepper: sealing::KeyPepper) -> s2s::SecretSource {
    Box::new(move || {
        let pepper = pepper.clone();
        Box::pin(async move { pepper.derive("dialback").await })
    })
}

/// TLS for streams of other servers and to them. Public authorities are trusted there: they check who has a domain.
fn remote_tls(anchors: TrustAnchors, settings: &Current, certificates: &Arc<Certificates>) -> anyhow::Result<s2s::Tls> {
    let server = TlsSettings {
        alpn: vec![SERVER_ALPN.to_vec()],
        ask_for_certificate: true,
        ..settings.read()
    };
    let timeout = server.handshake_timeout;
    Ok(s2s::Tls {
        server: TlsServer::new(certificates, anchors.clone(), &server)?,
        client: TlsClient::new(anchors, InvalidCertificate::Report, timeout)?,
    })
}

/// Supplies the authenticator with the pepper derived from the encryption key.
struct LoginPepper(sealing::KeyPepper);

impl TokenPepper for LoginPepper {
    fn is_available(&self) -> bool {
        self.0.is_available()
    }

    fn get(&self) -> PepperReply<'_> {
        self.0.get()
    }
}

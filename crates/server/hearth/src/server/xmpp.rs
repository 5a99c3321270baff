//! Builds the XMPP server with its production dependencies: certificates, authentication backends, integrations and
//! ad-hoc commands.

use std::sync::Arc;

use anyhow::Context;
use assembly::{C2sConfig, Platform, S2sConfig, Server, ServerParts};
use auth::{PepperFuture, TokenPepper};
use base::settings::CurrentProperties;
use certificates::{CertificateManager, TrustedCas};
use http_server::Bosh;
use transport::{
    Certificates, ConnectionLimiter, InvalidCertificatePolicy, TlsClient, TlsServer, TlsSettings, TrustAnchors,
};

use super::store::Persistence;
use crate::{config::Configuration, statistics::MessageCounts, wiring};

/// ALPN protocol ID for s2s over direct TLS (XEP-0368 §2.2).
const S2S_ALPN: &[u8] = b"xmpp-server";

/// The assembled XMPP server and related subsystems, before any connections are accepted.
pub(super) struct XmppStack {
    pub(super) server: Server,
    pub(super) certificates: Arc<Certificates>,
    pub(super) certificate_manager: CertificateManager,
    pub(super) c2s_tls: TlsServer,
    pub(super) auth_backends: Arc<auth_backends::BackendRegistry>,
    pub(super) integrations: Arc<integrations::Integrations>,
    /// Records which node assigns sequence numbers to the integrations' events.
    pub(super) sequencer_table: integrations::SequencerTable,
    /// Ad-hoc commands, which become available once the administrative services are built.
    pub(super) adhoc_commands: Arc<adhoc::Commands>,
    /// Message counters for the per-host statistics.
    pub(super) message_counts: Arc<MessageCounts>,
    pub(super) room_settings: muc::LiveSettings,
    pub(super) bosh: Arc<Bosh>,
    pub(super) s2s_tls: s2s::Tls,
}

impl XmppStack {
    pub(super) async fn build(
        platform: &Platform,
        configuration: &Configuration,
        persistence: &Persistence,
        limiter: &Arc<ConnectionLimiter>,
    ) -> anyhow::Result<Self> {
        let settings = &persistence.settings;
        let domains = wiring::enabled_domains(&persistence.hosts);
        let certificate_sources = configuration.certificate_sources();
        let certificates = Certificates::read(&certificate_sources.files(&domains)?)?;
        let mut certificate_manager = CertificateManager::new(certificate_sources, domains, Some(&certificates));
        let trusted_cas = TrustedCas::read(&configuration.config.tls)?;
        let c2s_tls = TlsServer::new(&certificates, trusted_cas.for_clients, &settings.read())?;

        let token_pepper = Arc::new(LoginTokenPepper(persistence.token_pepper.clone()));
        let authenticator = wiring::authenticator(platform, &persistence.storage, settings, Some(token_pepper)).await?;
        let auth_backends = wiring::authentication_backends(
            &configuration.config,
            &persistence.storage,
            &persistence.cipher,
            &authenticator,
            &certificate_manager,
            settings,
        );
        // To hide which accounts exist, a login to a nonexistent account is checked against fake credentials whose
        // SCRAM iteration counts mimic the real ones. Load those counts now; a scheduled job keeps them up to date.
        if let Err(error) = authenticator.refresh_fake_credentials().await {
            tracing::warn!(%error, "failed to read SCRAM iteration counts; will retry");
        }

        let config = &configuration.config;
        let storage = &persistence.storage;
        let integrations = wiring::integrations(
            config,
            storage,
            &persistence.cipher,
            &authenticator,
            &certificate_manager,
            settings,
        );
        let integrations = integrations.await.context("failed to load webhooks and rules")?;
        let adhoc_commands = Arc::new(adhoc::Commands::default());
        let message_counts = Arc::new(MessageCounts::default());
        let room_settings: muc::LiveSettings = settings.live();
        let s2s_tls = build_s2s_tls(trusted_cas.for_servers, settings, &certificates)?;

        let parts = ServerParts {
            router: settings.read(),
            features: settings.live(),
            extra_features: vec![adhoc_commands.clone(), message_counts.clone()],
            integrations: Some(integrations.clone()),
            rooms: Some(Arc::clone(&room_settings)),
            clients: Some(C2sConfig {
                tls: c2s_tls.clone(),
                settings: settings.live_from(|values| c2s::Settings {
                    transfer_rate: values.read::<im::proxy65::Settings>().rate,
                    ..values.read()
                }),
            }),
            federation: Some(S2sConfig {
                tls: s2s_tls.clone(),
                certificates: Arc::clone(&certificates),
                settings: settings.live_from(|values| s2s::Settings {
                    trusted_networks: values.read::<auth::Settings>().trusted_networks,
                    ..values.read()
                }),
                dialback_secret: dialback_secret(persistence.token_pepper.clone()),
            }),
            components: Some(settings.live()),
            properties: Some(settings.clone()),
        };
        let server = Server::assemble(storage.clone(), persistence.hosts.clone(), authenticator, parts).await?;

        certificate_manager.router = Some(Arc::clone(&server.router));
        auth_backends.attach_router(&server.router);
        let sequencer_table = integrations::SequencerTable::new(&server.cache);
        let bosh = Bosh::new(Arc::clone(server.clients()), Arc::clone(limiter));
        Ok(Self {
            server,
            certificates,
            certificate_manager,
            c2s_tls,
            auth_backends,
            integrations,
            sequencer_table,
            adhoc_commands,
            message_counts,
            room_settings,
            bosh,
            s2s_tls,
        })
    }
}

/// Derives the dialback secret from the encryption key, so that a copy of the database is not enough to impersonate
/// this server.
fn dialback_secret(pepper: cluster::secrets::KeyPepper) -> s2s::SecretSource {
    Box::new(move || {
        let pepper = pepper.clone();
        Box::pin(async move { pepper.derive("dialback").await })
    })
}

/// Builds the TLS configuration for inbound and outbound s2s streams. Public CAs are trusted here, since they validate
/// domain ownership.
fn build_s2s_tls(
    anchors: TrustAnchors,
    settings: &CurrentProperties,
    certificates: &Arc<Certificates>,
) -> anyhow::Result<s2s::Tls> {
    let tls_settings = TlsSettings {
        alpn: vec![S2S_ALPN.to_vec()],
        request_client_certificate: true,
        ..settings.read()
    };
    let timeout = tls_settings.handshake_timeout;
    Ok(s2s::Tls {
        server: TlsServer::new(certificates, anchors.clone(), &tls_settings)?,
        client: TlsClient::new(anchors, InvalidCertificatePolicy::Report, timeout)?,
    })
}

/// Supplies the authenticator with the pepper derived from the encryption key.
struct LoginTokenPepper(cluster::secrets::KeyPepper);

impl TokenPepper for LoginTokenPepper {
    fn is_available(&self) -> bool {
        self.0.is_available()
    }

    fn get(&self) -> PepperFuture<'_> {
        self.0.get()
    }
}

//! Serves the public HTTP listeners: WebSocket, BOSH, uploaded files, invitations, the account portal, the web client
//! and the start page.

use std::{net::SocketAddr, sync::Arc};

use ::console::Scheme;
use http_server::{ClientHttpState, ClientListener, DirectTlsPorts};
use logins::self_service::{SelfService, SelfServiceSettings};
use ops::Services;
use transport::{Listener, TlsServer, TlsSettings, TrustAnchors};

use super::services::Startup;
use crate::provider_file::HostProviderFiles;

impl Startup<'_> {
    /// Starts the public HTTP listeners. Like c2s listeners, they accept connections only once this node is active,
    /// which in a cluster requires joining first.
    pub(super) fn serve_public_http(
        &self,
        admin_services: &Arc<Services>,
        plain_listeners: Vec<Listener>,
        tls_listeners: Vec<Listener>,
    ) -> anyhow::Result<()> {
        let Self { persistence, xmpp, .. } = self;
        let tls_settings = TlsSettings {
            alpn: vec![b"http/1.1".to_vec()],
            // Requesting a client certificate would make browsers prompt the user.
            request_client_certificate: false,
            ..persistence.settings.read()
        };
        let tls = TlsServer::new(&xmpp.certificates, TrustAnchors::default(), &tls_settings)?;
        let provider_file_route = http_server::provider_file_route(Arc::new(HostProviderFiles {
            router: Arc::clone(&xmpp.server.router),
            features: Arc::clone(&xmpp.server.feature_settings),
            files: self.url_services.uploads.clone(),
            http: Arc::clone(&self.http_settings),
        }));
        let portal_settings = persistence.settings.live_from(|values| SelfServiceSettings {
            allows_password_change: values.read::<im::Settings>().registration.password_change,
            ..values.read()
        });
        let self_service = Arc::new(SelfService::new(Arc::clone(admin_services), portal_settings));

        for (listeners, tls, scheme) in [
            (plain_listeners, None, Scheme::Http),
            (tls_listeners, Some(tls), Scheme::Https),
        ] {
            let tasks = &self.background.tasks;
            let user_routes = ::console::invite_router(Arc::clone(&self_service), scheme, tasks)
                .merge(::console::web_client_router(Arc::clone(&self_service), scheme))
                .merge(::console::portal_router(Arc::clone(&self_service), scheme, tasks));
            let http_state = ClientHttpState {
                clients: Arc::clone(xmpp.server.clients()),
                bosh: Arc::clone(&xmpp.bosh),
                settings: Arc::clone(&self.http_settings),
                direct_tls: DirectTlsPorts {
                    clients: self.addresses.c2s_tls.first().map(SocketAddr::port),
                    servers: self.addresses.s2s_tls.first().map(SocketAddr::port),
                },
                extra_routes: http_server::file_routes(self.url_services.uploads.clone(), tasks)
                    .merge(user_routes)
                    .merge(::api::room_webhook_router(Arc::clone(admin_services), tasks))
                    .merge(provider_file_route.clone()),
                browser_routes: ::console::start_page_router(Arc::clone(&self_service), scheme),
            };
            for listener in listeners {
                let http_state = http_state.clone();
                let stop = self.background.stop.clone();
                let listener = ClientListener {
                    listener,
                    tls: tls.clone(),
                };
                self.node
                    .core
                    .spawn_when_active(http_server::serve_clients(listener, http_state, stop));
            }
        }
        Ok(())
    }
}

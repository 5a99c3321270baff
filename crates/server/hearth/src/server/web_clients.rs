//! Serves the public HTTP listeners: WebSocket, BOSH, uploaded files, invitations, the account portal, the web client
//! and the start page.

use std::{net::SocketAddr, sync::Arc};

use ::console::Channel;
use http_server::{ClientHttpState, ClientListener, DirectTlsPorts};
use logins::self_service::{SelfService, SelfServiceSettings};
use ops::Services;
use transport::{Listener, TlsServer, TlsSettings, TrustAnchors};

use super::services::Startup;
use crate::provider_file::HostProviderFiles;

impl Startup<'_> {
    /// Starts the public HTTP listeners. Like c2s listeners, they accept connections only once this node may serve
    /// clients, which in a cluster requires joining first.
    pub(super) fn serve_web_clients(
        &self,
        services: &Arc<Services>,
        plain: Vec<Listener>,
        encrypted: Vec<Listener>,
    ) -> anyhow::Result<()> {
        let Self { store, xmpp, .. } = self;
        let settings = TlsSettings {
            alpn: vec![b"http/1.1".to_vec()],
            // Requesting a client certificate would make browsers prompt the user.
            request_client_certificate: false,
            ..store.settings.read()
        };
        let tls = TlsServer::new(&xmpp.certificates, TrustAnchors::default(), &settings)?;
        let provider_file = http_server::provider_file_route(Arc::new(HostProviderFiles {
            router: Arc::clone(&xmpp.server.router),
            features: Arc::clone(&xmpp.server.feature_settings),
            files: self.links.files.clone(),
            http: Arc::clone(&self.http_settings),
        }));
        let portal_settings = store.settings.live_from(|values| SelfServiceSettings {
            allows_password_change: values.read::<im::Settings>().registration.password_change,
            ..values.read()
        });
        let self_service = Arc::new(SelfService::new(Arc::clone(services), portal_settings));

        for (listeners, tls, channel) in [(plain, None, Channel::Plain), (encrypted, Some(tls), Channel::Tls)] {
            let tasks = &self.background.tasks;
            let user_pages = ::console::invite_pages(Arc::clone(&self_service), channel, tasks)
                .merge(::console::chat_pages(Arc::clone(&self_service), channel))
                .merge(::console::account_pages(Arc::clone(&self_service), channel, tasks));
            let pages = ClientHttpState {
                clients: Arc::clone(xmpp.server.clients()),
                bosh: Arc::clone(&xmpp.bosh),
                settings: Arc::clone(&self.http_settings),
                direct_tls: DirectTlsPorts {
                    clients: self.addresses.c2s_tls.first().map(SocketAddr::port),
                    servers: self.addresses.s2s_tls.first().map(SocketAddr::port),
                },
                extra_routes: http_server::file_routes(self.links.files.clone(), tasks)
                    .merge(user_pages)
                    .merge(::api::room_webhook_router(Arc::clone(services), tasks))
                    .merge(provider_file.clone()),
                browser_routes: ::console::start_pages(Arc::clone(&self_service), channel),
            };
            for listener in listeners {
                let pages = pages.clone();
                let stop = self.background.stop.clone();
                let listener = ClientListener {
                    listener,
                    tls: tls.clone(),
                };
                self.node
                    .core
                    .spawn_when_active(http_server::serve_clients(listener, pages, stop));
            }
        }
        Ok(())
    }
}

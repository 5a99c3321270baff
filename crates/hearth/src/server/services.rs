//! Everything that serves clients and administrators, and the maintenance of the server. Each runs in its own task.

use std::sync::Arc;

use ::console::Channel;
use arc_swap::ArcSwap;
use c2s::Begin;
use features::UploadService;
use monitoring::Exporter;
use ops::{ConsoleSettings, KeepSettings, LocalSessions, Services, Setup, Vault};
use proxy65::Proxy;
use rustls::ServerConfig;
use storage::Host;
use tokio::{net::TcpListener, sync::Notify};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{ConnectionLimiter, Listener};
use web::{CHALLENGE_LIMITS, HttpLimits, HttpListener, HttpSettings, MonitoringPages, Readiness};

use super::{node::Node, store::Store, xmpp::Xmpp};
use crate::{
    acme::{AcmeJob, AcmeLocal, ChallengeResponder, SharedCertificates},
    backup::{BackupJob, BackupSettings, LastBackup, LocalFiles},
    blocklist,
    cluster::{self, LocalCluster},
    config::Configuration,
    console::{self, LocalServer},
    directories,
    failed_servers::log_failed_servers,
    health_monitor::StoredState,
    host_services::HostServices,
    install::{self, Installation, Restart},
    links::Links,
    listeners::Addresses,
    logs::Logs,
    maintenance, process,
    properties::{PropertyWatch, Settings},
    remote_servers::{LocalComponents, LocalRemoteServers},
    rooms::LocalRooms,
    secret_key,
    statistics::StatisticsJob,
    systemd,
    warning_mails::WarningMails,
    warning_messages::WarningMessages,
    wiring,
};

/// Background tasks, and the token that stops them.
#[derive(Clone, Default)]
pub(super) struct Background {
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

/// The parts built so far, from which the services are started.
pub(super) struct Startup<'a> {
    pub(super) configuration: &'a Configuration,
    pub(super) store: &'a Store,
    pub(super) xmpp: &'a Xmpp,
    pub(super) node: &'a Node,
    pub(super) addresses: &'a Addresses,
    pub(super) links: &'a Links,
    pub(super) http_settings: Arc<ArcSwap<HttpSettings>>,
    pub(super) backup_settings: Arc<ArcSwap<BackupSettings>>,
    pub(super) console_settings: Arc<ArcSwap<ConsoleSettings>>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) last_backup: Arc<LastBackup>,
    pub(super) background: &'a Background,
}

/// Parts of the console that other services use.
pub(super) struct Console {
    pub(super) setup: Setup,
    pub(super) restart: Restart,
    /// The REST API for the control socket.
    pub(super) control_api: api::LocalApi,
}

impl Background {
    /// Starts a task that finishes its work when the token is cancelled.
    pub(super) fn spawn<F>(&self, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(task(self.stop.clone()));
    }

    /// Starts a task that is dropped when the token is cancelled.
    fn spawn_until_stopped<F>(&self, task: F)
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}

impl Startup<'_> {
    /// Accepts clients as soon as this server is active, which in a cluster means that it has joined.
    pub(super) fn serve_clients(&self, starttls: Vec<Listener>, direct_tls: Vec<Listener>) {
        for (begin, listeners) in [(Begin::StartTls, starttls), (Begin::DirectTls, direct_tls)] {
            for listener in listeners {
                let (clients, fence) = (Arc::clone(&self.xmpp.clients), Arc::clone(self.node.cluster.fence()));
                self.background.spawn(|stop| async move {
                    if stop.run_until_cancelled(fence.opened()).await.is_some() {
                        clients.serve(listener, begin).await;
                    }
                });
            }
        }
    }

    /// Accepts other servers as soon as this one is active.
    pub(super) fn serve_remote_servers(&self, starttls: Vec<Listener>, direct_tls: Vec<Listener>) {
        for (is_direct_tls, listeners) in [(false, starttls), (true, direct_tls)] {
            for listener in listeners {
                let servers = Arc::clone(&self.xmpp.remote_servers);
                let fence = Arc::clone(self.node.cluster.fence());
                self.background.spawn(|stop| async move {
                    if stop.run_until_cancelled(fence.opened()).await.is_some() {
                        servers.serve(listener, is_direct_tls).await;
                    }
                });
            }
        }
    }

    /// Accepts components as soon as this server is active.
    pub(super) fn serve_components(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let components = Arc::clone(&self.xmpp.components);
            let fence = Arc::clone(self.node.cluster.fence());
            self.background.spawn(|stop| async move {
                if stop.run_until_cancelled(fence.opened()).await.is_some() {
                    components.serve(listener).await;
                }
            });
        }
    }

    /// Serves the proxy for files between clients, if it has an address.
    pub(super) fn serve_file_proxy(&self, listeners: Vec<Listener>) -> Option<Arc<Proxy>> {
        let port = listeners.first()?.local_addr().port();
        let proxy = Proxy::new(self.store.settings.proxy65.clone(), port, self.background.stop.clone());
        for listener in listeners {
            let (proxy, fence) = (Arc::clone(&proxy), Arc::clone(self.node.cluster.fence()));
            self.background.spawn(|stop| async move {
                if stop.run_until_cancelled(fence.opened()).await.is_some() {
                    proxy.serve(listener).await;
                }
            });
        }
        Some(proxy)
    }

    /// Creates all operations for administrators.
    pub(super) fn services(&self) -> Services {
        let Self { store, xmpp, node, .. } = self;
        wiring::services(wiring::ServiceParts {
            storage: &store.storage,
            properties: &store.properties,
            authenticator: &xmpp.authenticator,
            directories: &xmpp.directories,
            router: Some(Arc::clone(&xmpp.router)),
            live: Arc::new(LocalSessions(Arc::clone(&xmpp.router))),
            cluster: Arc::new(LocalCluster {
                cluster: Arc::clone(&node.cluster),
                host: Arc::clone(&node.host),
                caches: xmpp.caches.clone(),
                failed_logins: xmpp.failed_logins.clone(),
                waits: Arc::clone(&node.waits),
            }),
            components: Arc::new(LocalComponents(Arc::clone(&xmpp.components))),
            remote_servers: Arc::new(LocalRemoteServers(Arc::clone(&xmpp.remote_servers))),
            rooms: Arc::new(LocalRooms {
                rooms: xmpp.rooms.clone(),
                settings: Arc::clone(&xmpp.room_settings),
                router: Arc::clone(&xmpp.router),
            }),
            server: Arc::new(LocalServer::new(
                &self.configuration.config.node_name,
                self.addresses,
                &xmpp.certificates,
                &self.readiness,
                &node.health,
            )),
            certificates: &xmpp.certificate_manager,
            answers_challenges: !self.addresses.acme.is_empty(),
            sealing: &store.sealing,
            links: self.links,
            server_files: Arc::new(LocalFiles::new(&self.configuration.config, &store.key)),
            console_settings: &self.console_settings,
            config: &self.configuration.config,
        })
    }

    /// Orders certificates by ACME, answers the authority's challenges, and installs certificates shared by the cluster.
    pub(super) fn order_certificates(&self, services: &Services, listeners: Vec<TcpListener>) {
        let Self { store, xmpp, node, .. } = self;
        let challenges = web::challenge_router(Arc::new(ChallengeResponder(services.acme.clone())));
        for listener in listeners {
            let listener = self.http_listener(listener, None);
            self.background
                .spawn(|stop| web::serve(listener, challenges.clone(), CHALLENGE_LIMITS, stop));
        }
        let vault = Vault::new(store.storage.clone(), store.sealing.clone());
        let shared = SharedCertificates {
            vault: vault.clone(),
            certificates: xmpp.certificate_manager.clone(),
            changes: store.storage.cluster().changes(),
        };
        self.background.spawn(|stop| shared.run(stop));
        let job = AcmeJob {
            acme: services.acme.clone(),
            vault,
            handler: AcmeLocal {
                certificates: xmpp.certificate_manager.clone(),
                is_listening: !self.addresses.acme.is_empty(),
            },
            clustering: services.clustering.clone(),
            fence: Arc::clone(node.cluster.fence()),
            node: self.configuration.config.node_name.clone(),
            agrees_to_terms: self.configuration.config.acme.agree_to_terms,
            changes: store.storage.cluster().changes(),
        };
        self.background.spawn(|stop| job.run(stop));
    }

    /// Serves the console, the REST API and the monitoring pages.
    pub(super) async fn serve_console(
        &self,
        services: &Services,
        metrics: &Exporter,
        plain_listeners: Vec<TcpListener>,
        tls_listeners: Vec<TcpListener>,
    ) -> anyhow::Result<Console> {
        let Self { store, xmpp, .. } = self;
        let restart = Restart::default();
        let setup = Setup::new(
            store.storage.clone(),
            services.accounts.clone(),
            services.audit.clone(),
            Arc::new(Installation::new(self.configuration, self.addresses, restart.clone())),
            process::setup_token(),
        );
        // Before `/readyz` answers: whoever waits for it may log in at once.
        install::create_first_admin(&setup, &self.configuration.config.first_admin).await?;
        services.databases.set(&store.settings.database);
        xmpp.commands.serve(console::command_services(services));

        let monitoring = MonitoringPages {
            readiness: Arc::clone(&self.readiness),
            metrics: self.metrics_page(services, metrics),
        };
        let Background { stop, tasks } = self.background;
        let api = |scope| ::api::router(services.clone(), scope, tasks);
        let manual = crate::links::installed_files().join("manual");
        let pages = |channel| ::console::pages(services.clone(), setup.clone(), &manual, channel, stop, tasks);
        let plain = monitoring
            .pages()
            .merge(pages(Channel::Plain))
            .nest(::api::PREFIX, api(::api::ListenerScope::ThisMachine));
        let encrypted = pages(Channel::Tls).nest(::api::PREFIX, api(::api::ListenerScope::Anywhere));
        let tls = console::tls(&xmpp.certificates, &store.settings.tls)?;
        for (listeners, tls, pages) in [(plain_listeners, None, plain), (tls_listeners, Some(tls), encrypted)] {
            for listener in listeners {
                let listener = self.http_listener(listener, tls.clone());
                self.background
                    .spawn(|stop| web::serve(listener, pages.clone(), HttpLimits::default(), stop));
            }
        }
        Ok(Console {
            setup,
            restart,
            control_api: ::api::LocalApi::new(services.clone(), tasks),
        })
    }

    fn http_listener(&self, listener: TcpListener, tls: Option<Arc<ServerConfig>>) -> HttpListener {
        HttpListener {
            listener,
            tls,
            settings: Arc::clone(&self.http_settings),
        }
    }

    /// Looks for the key for secrets while it is missing. Once it is found, `found` has all settings read again.
    pub(super) fn watch_secret_key(&self, found: &Arc<Notify>) {
        let (store, found) = (self.store, Arc::clone(found));
        let (key, sealing, pepper) = (store.key.clone(), store.sealing.clone(), store.token_pepper.clone());
        self.background
            .spawn(|stop| secret_key::watch(key, sealing, pepper, found, stop));
    }

    /// Applies changed properties and hosts to the running parts.
    pub(super) fn watch_settings(
        &self,
        limiter: Arc<ConnectionLimiter>,
        retention: &Arc<ArcSwap<KeepSettings>>,
        services: &Services,
        pins_changed: &Arc<Notify>,
        file_proxy: Option<Arc<Proxy>>,
    ) {
        let Self { store, xmpp, .. } = self;
        let watch = PropertyWatch {
            changes: store.storage.cluster().changes(),
            properties: store.properties.clone(),
            hosts: store.storage.hosts().clone(),
            version: store.properties_version,
            pins_changed: Arc::clone(pins_changed),
        };
        let domains = Arc::clone(&xmpp.certificate_manager.domains);
        let (authenticator, router) = (xmpp.authenticator.clone(), Arc::clone(&xmpp.router));
        let directories = xmpp.directories.clone();
        let (client_settings, feature_settings) =
            (Arc::clone(&xmpp.client_settings), Arc::clone(&xmpp.feature_settings));
        let (rooms, room_settings) = (xmpp.rooms.clone(), Arc::clone(&xmpp.room_settings));
        let remote_settings = Arc::clone(&xmpp.remote_settings);
        let (components, component_settings) = (Arc::clone(&xmpp.components), Arc::clone(&xmpp.component_settings));
        let (console_settings, databases) = (Arc::clone(&self.console_settings), services.databases.clone());
        let (cluster_settings, retention) = (self.node.settings.clone(), Arc::clone(retention));
        let (http_settings, backup_settings) = (Arc::clone(&self.http_settings), Arc::clone(&self.backup_settings));
        let (background, links) = (self.background.clone(), self.links.clone());
        let uploads = UploadService::new(links.files.clone());
        let mut host_services = vec![HostServices::new(UploadService::PREFIX, uploads, &xmpp.router)];
        let proxies = file_proxy.clone();
        host_services.extend(proxies.map(|proxy| HostServices::new(Proxy::PREFIX, proxy, &xmpp.router)));
        host_services.iter().for_each(|service| service.serve(&domains.load()));
        let push = move |settings: Settings, hosts: Vec<Host>| {
            // A new host gets its certificate with the next check of the certificate files.
            domains.store(Arc::new(wiring::enabled_domains(&hosts)));
            // Before the router accepts logins at a host that was deleted and added again.
            authenticator.forget_hosts();
            router.replace_hosts(hosts);
            router.set_trust(settings.router.trust.clone());
            router.set_trace(settings.router.trace);
            router
                .blocklist()
                .set_configured(settings.blocked_domains.iter().map(ToString::to_string));
            host_services.iter().for_each(|service| service.serve(&domains.load()));
            links.configure(&settings);
            limiter.set_limits(settings.connection_limits());
            remote_settings.store(Arc::new(settings.remote_servers()));
            room_settings.store(Arc::new(settings.muc));
            rooms.serve(&router);
            directories.configure(&settings.ldap);
            authenticator.set_settings(settings.auth);
            authenticator.set_password_rules(settings.passwords);
            client_settings.store(Arc::new(settings.c2s));
            feature_settings.store(Arc::new(settings.features));
            component_settings.store(Arc::new(settings.components));
            components.register();
            if let Some(proxy) = &file_proxy {
                proxy.configure(settings.proxy65);
            }
            let router = Arc::clone(&router);
            background.spawn_until_stopped(async move {
                router.announce_settings().await;
                router.apply_blocklist().await;
            });
            console_settings.store(Arc::new(settings.console));
            http_settings.store(Arc::new(settings.http));
            retention.store(Arc::new(settings.keep));
            backup_settings.store(Arc::new(settings.backup));
            databases.set(&settings.database);
            cluster_settings.send_if_modified(|before| {
                let is_new = *before != settings.cluster;
                before.clone_from(&settings.cluster);
                is_new
            });
        };
        self.background.spawn(|stop| watch.run(push, stop));
    }

    /// Keeps the block list and the shared lists current, and removes what blocked senders have left.
    fn maintain_blocklist(&self, services: &Services) {
        let (router, clustering) = (|| Arc::clone(&self.xmpp.router), || services.clustering.clone());
        let (node, background) = (|| self.configuration.config.node_name.clone(), self.background);
        background.spawn_until_stopped(router().follow_blocklist());
        background.spawn_until_stopped(blocklist::fetch_shared_lists(router(), clustering(), node()));
        background.spawn_until_stopped(blocklist::remove_waiting(router(), clustering(), node()));
    }

    /// Starts the regular checks and the maintenance tasks.
    pub(super) fn maintain(
        &self,
        services: &Services,
        retention: Arc<ArcSwap<KeepSettings>>,
        limiter: Arc<ConnectionLimiter>,
        metrics: Exporter,
        logs: &Arc<Logs>,
    ) {
        let Self {
            configuration,
            store,
            xmpp,
            node,
            background,
            ..
        } = self;
        let storage = || store.storage.clone();
        let fence = || Arc::clone(node.cluster.fence());
        let readiness = || Arc::clone(&self.readiness);

        background.spawn_until_stopped(Arc::clone(&xmpp.router).follow_sharing());
        background.spawn_until_stopped(Arc::clone(&xmpp.router).adopt_sessions());
        self.maintain_blocklist(services);
        background.spawn(|stop| {
            let node_name = configuration.config.node_name.clone();
            let (audit, clustering) = (services.audit.clone(), services.clustering.clone());
            maintenance::delete_old_records(audit, clustering, node_name, retention, stop)
        });
        background.spawn(|stop| {
            let node_name = configuration.config.node_name.clone();
            let features = Arc::clone(&xmpp.feature_settings);
            maintenance::delete_expired(storage(), features, services.clustering.clone(), node_name, stop)
        });
        background.spawn(|stop| {
            let node_name = configuration.config.node_name.clone();
            maintenance::keep_traces(Arc::clone(&xmpp.router), services.clustering.clone(), node_name, stop)
        });
        background.spawn(|stop| {
            let node_name = configuration.config.node_name.clone();
            let features = Arc::clone(&xmpp.feature_settings);
            maintenance::index_messages(storage(), features, services.clustering.clone(), node_name, stop)
        });
        background.spawn(|stop| {
            let (files, invitations) = (self.links.files.clone(), services.invitations.clone());
            let node_name = configuration.config.node_name.clone();
            maintenance::delete_expired_links(files, invitations, services.clustering.clone(), node_name, stop)
        });
        background.spawn(|stop| {
            let (rooms, node_name) = (xmpp.rooms.clone(), configuration.config.node_name.clone());
            maintenance::clean_up_rooms(
                rooms,
                xmpp.router.context(),
                services.clustering.clone(),
                node_name,
                stop,
            )
        });
        let statistics = StatisticsJob {
            messages: Arc::clone(&xmpp.message_counts),
            router: Arc::clone(&xmpp.router),
            clustering: services.clustering.clone(),
            node: configuration.config.node_name.clone(),
        };
        background.spawn(|stop| statistics.run(stop));
        background.spawn(|stop| maintenance::warn_of_expiring_certificates(services.certificates.clone(), stop));
        background.spawn(|stop| {
            let (properties, second_factors) = (store.properties.clone(), services.second_factors.clone());
            maintenance::encrypt_old_secrets(properties, second_factors, fence(), stop)
        });
        background.spawn(|stop| {
            let (directories, clustering) = (services.directories.clone(), services.clustering.clone());
            directories::follow(directories, clustering, configuration.config.node_name.clone(), stop)
        });
        background.spawn(|stop| maintenance::index_lookalikes(storage(), fence(), stop));
        background.spawn(|stop| maintenance::refresh_iteration_counts(xmpp.authenticator.clone(), stop));
        let backup_job = BackupJob {
            backups: services.backups.clone(),
            clustering: services.clustering.clone(),
            node: configuration.config.node_name.clone(),
            settings: Arc::clone(&self.backup_settings),
            data_dir: configuration.config.data_dir.clone(),
            last: Arc::clone(&self.last_backup),
        };
        background.spawn_until_stopped(node.health.clone().run(
            Configuration::clone(configuration),
            xmpp.certificate_manager.clone(),
            StoredState {
                storage: storage(),
                acme: services.acme.clone(),
                backup_settings: Arc::clone(&self.backup_settings),
            },
            Arc::clone(&self.last_backup),
        ));
        background.spawn_until_stopped(node.health.clone().watch_limits(xmpp.authenticator.clone(), limiter));
        background.spawn_until_stopped(node.health.clone().watch_senders(services.senders.clone()));
        background.spawn_until_stopped(cluster::warnings::collect(
            Arc::clone(&node.cluster),
            node.health.clone(),
        ));
        background.spawn(|stop| backup_job.run(stop));
        let messages = WarningMessages {
            warnings: services.warnings.clone(),
            administrators: services.administrators.clone(),
            clustering: services.clustering.clone(),
            node: configuration.config.node_name.clone(),
            settings: Arc::clone(&self.console_settings),
            router: Arc::clone(&xmpp.router),
            mails: WarningMails::new(services.mail.clone()),
        };
        background.spawn(|stop| messages.run(stop));
        let node_name = || configuration.config.node_name.clone();
        let (all, router) = (Services::clone(services), Arc::clone(&xmpp.router));
        background.spawn(|stop| crate::approval_messages::run(all, router, node_name(), stop));
        let (accounts, clustering) = (services.accounts.clone(), services.clustering.clone());
        background.spawn(|stop| maintenance::expire_registrations(accounts, clustering, node_name(), stop));
        background.spawn(|stop| maintenance::check_database(storage(), metrics, readiness(), stop));
        background.spawn_until_stopped(Arc::clone(&node.waits).run(storage(), node.history.clone()));
        background.spawn(|stop| Arc::clone(&node.metrics).run(node.history.clone(), stop));
        background.spawn_until_stopped(Arc::clone(logs).reset_expired_levels());
        background.spawn(|stop| maintenance::watch_cluster(node.cluster.watch(), readiness(), stop));
        if store.storage.kind().is_shared() {
            background.spawn(|stop| log_failed_servers(services.clustering.clone(), stop));
        }
        background.spawn(systemd::feed_watchdog);
    }
}

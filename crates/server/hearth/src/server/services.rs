//! Spawns the tasks that serve clients and administrators, the scheduled jobs, and the health monitors.

use std::{net::SocketAddr, sync::Arc};

use ::console::Channel;
use arc_swap::ArcSwap;
use assembly::BackgroundTasks;
use backup::{BackupJob, BackupManager, BackupSettings, LastBackup, LocalFiles};
use base::{logging::Logs, metrics::Exporter};
use certificates::{Acme, AcmeJob, CHALLENGE_LIMITS, NodeAcme, SharedCertificates, Vault};
use cluster::secrets::{KeyStatus, KeyWatch};
use diagnostics::{StoredState, self_test::SelfTester};
use http_server::{HttpLimits, HttpListener, HttpSettings, MonitoringPages, Readiness};
use im::proxy65::Proxy;
use logins::Setup;
use ops::{Services, sessions::LocalSessions};
use rustls::ServerConfig;
use tokio::{net::TcpListener, sync::Notify};
use transport::{ConnectionLimiter, Listener};

use super::{node::Node, store::Store, xmpp::Xmpp};
use crate::{
    cluster::LocalCluster,
    config::{Configuration, DataDir},
    console::{self, LocalServer},
    failed_nodes::watch_failed_nodes,
    host_services::HostServices,
    install::{self, Installation, RestartHandle},
    links::UrlServices,
    listeners::Addresses,
    maintenance, process,
    properties::PropertyWatcher,
    remote_servers::{LocalComponents, LocalFederation},
    rooms::LocalRooms,
    statistics::Statistics,
    systemd, wiring,
};

/// The subsystems built by earlier startup steps, which the services depend on.
pub(super) struct Startup<'a> {
    pub(super) configuration: &'a Configuration,
    pub(super) store: &'a Store,
    pub(super) xmpp: &'a Xmpp,
    pub(super) node: &'a Node,
    pub(super) addresses: &'a Addresses,
    pub(super) links: &'a UrlServices,
    pub(super) http_settings: Arc<ArcSwap<HttpSettings>>,
    pub(super) backup_settings: Arc<ArcSwap<BackupSettings>>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) last_backup: Arc<LastBackup>,
    pub(super) background: &'a BackgroundTasks,
}

/// Handles created along with the admin console that later startup steps need.
pub(super) struct Console {
    pub(super) setup: Setup,
    pub(super) restart: RestartHandle,
    /// The REST API for the control socket.
    pub(super) control_api: api::LocalApi,
}

impl Startup<'_> {
    /// Starts the SOCKS5 file transfer proxy (XEP-0065) if it has any listeners.
    pub(super) fn serve_file_proxy(&self, listeners: Vec<Listener>) {
        let Some(first) = listeners.first() else { return };
        let proxy = Proxy::new(
            self.store.settings.read(),
            first.local_addr().port(),
            self.background.stop.clone(),
        );
        let shared_proxy = Arc::clone(&proxy);
        self.store
            .settings
            .subscribe(move |values| shared_proxy.configure(values.read()));
        for listener in listeners {
            let proxy = Arc::clone(&proxy);
            self.node
                .core
                .spawn_when_active(async move { proxy.serve(listener).await });
        }
        self.serve_on_subdomains(Proxy::PREFIX, proxy);
    }

    /// Builds the services behind all administrative operations.
    pub(super) fn services(&self) -> Services {
        let Self { store, xmpp, node, .. } = self;
        wiring::services(wiring::ServiceParts {
            storage: &store.storage,
            properties: &store.properties,
            authenticator: &xmpp.server.authenticator,
            auth_backends: &xmpp.auth_backends,
            integrations: &xmpp.integrations,
            router: Some(Arc::clone(&xmpp.server.router)),
            sessions: Arc::new(LocalSessions(Arc::clone(&xmpp.server.router))),
            cluster: Arc::new(LocalCluster {
                cluster: Arc::clone(&node.core.cluster),
                cluster_handler: Arc::clone(&node.cluster_handler),
                caches: xmpp.server.cache.clone(),
                failed_logins: node.failed_logins.clone(),
                latency: Arc::clone(&node.latency),
            }),
            components: Arc::new(LocalComponents(Arc::clone(xmpp.server.components()))),
            remote_servers: Arc::new(LocalFederation(Arc::clone(xmpp.server.remote_servers()))),
            rooms: Arc::new(LocalRooms {
                rooms: xmpp.server.rooms().clone(),
                settings: Arc::clone(&xmpp.room_settings),
                router: Arc::clone(&xmpp.server.router),
            }),
            server: Arc::new(LocalServer::new(
                &self.configuration.config.node_name,
                self.addresses,
                &xmpp.certificates,
                &self.readiness,
                &node.health,
                self.self_tester(),
            )),
            certificates: &xmpp.certificate_manager,
            has_acme_listener: !self.addresses.acme.is_empty(),
            cipher: &store.cipher,
            links: self.links,
            server_files: Arc::new(LocalFiles::new(
                &store.key,
                DataDir::new(&self.configuration.config.data_dir).certificates(),
            )),
            settings: &store.settings,
            config: &self.configuration.config,
        })
    }

    fn self_tester(&self) -> SelfTester {
        SelfTester {
            authenticator: self.xmpp.server.authenticator.clone(),
            certificates: self.xmpp.certificate_manager.clone(),
            cluster: Arc::clone(&self.node.core.cluster),
            files: self.links.files.clone(),
            settings: self.store.settings.live(),
            client_settings: self.store.settings.live(),
            starttls_port: self.addresses.c2s.first().map(SocketAddr::port),
            direct_tls_port: self.addresses.c2s_tls.first().map(SocketAddr::port),
        }
    }

    /// Serves ACME http-01 challenges.
    pub(super) fn serve_acme_challenges(&self, services: &Services, listeners: Vec<TcpListener>) {
        let challenges = certificates::challenge_router(services.subsystem::<Acme>().clone());
        for listener in listeners {
            let listener = self.http_listener(listener, None);
            self.background
                .spawn(|stop| http_server::serve(listener, challenges.clone(), CHALLENGE_LIMITS, stop));
        }
    }

    /// Serves the admin console, the REST API and the monitoring endpoints.
    pub(super) async fn serve_console(
        &self,
        services: &Arc<Services>,
        metrics: &Exporter,
        plain_listeners: Vec<TcpListener>,
        tls_listeners: Vec<TcpListener>,
    ) -> anyhow::Result<Console> {
        let Self { store, xmpp, .. } = self;
        let restart = RestartHandle::default();
        let setup = Setup::new(
            Services::clone(services),
            Arc::new(Installation::new(self.configuration, self.addresses, restart.clone())),
            process::setup_token(),
        );
        // Create the administrator before serving `/readyz`, because automation may log in as soon as the node is
        // ready.
        install::create_first_admin(&setup, &self.configuration.config.first_admin).await?;
        xmpp.commands.serve(Arc::clone(services));

        let monitoring = MonitoringPages {
            readiness: Arc::clone(&self.readiness),
            metrics: self.metrics_page(services, metrics),
        };
        let BackgroundTasks { stop, tasks } = self.background;
        let api = |scope| ::api::router(services.clone(), scope, tasks);
        let openfire = |scope| ::api::openfire_router(services.clone(), scope, tasks);
        let manual = crate::links::share_directory().join("manual");
        let pages = |channel| ::console::pages(services.clone(), setup.clone(), &manual, channel, stop, tasks);
        let plain = monitoring
            .into_router()
            .merge(pages(Channel::Plain))
            .nest(::api::PREFIX, api(::api::ListenerScope::Loopback))
            .nest(::api::OPENFIRE_PREFIX, openfire(::api::ListenerScope::Loopback));
        let encrypted = pages(Channel::Tls)
            .nest(::api::PREFIX, api(::api::ListenerScope::Anywhere))
            .nest(::api::OPENFIRE_PREFIX, openfire(::api::ListenerScope::Anywhere));

        let tls = console::tls(&xmpp.certificates, &store.settings.read())?;
        for (listeners, tls, pages) in [(plain_listeners, None, plain), (tls_listeners, Some(tls), encrypted)] {
            for listener in listeners {
                let listener = self.http_listener(listener, tls.clone());
                self.background
                    .spawn(|stop| http_server::serve(listener, pages.clone(), HttpLimits::default(), stop));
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

    /// Checks the encryption key now and periodically, and reports the result in `/readyz` and the health warnings.
    /// Notifies `changed` when the properties must be reloaded.
    pub(super) async fn watch_encryption_key(&self, changed: &Arc<Notify>) {
        const COMPONENT: &str = ops::server::KEY_TOPIC.0;
        let readiness = Arc::clone(&self.readiness);
        let health = self.node.health.clone();
        let report = move |status: KeyStatus| {
            health.set_key_status(&status);
            match status {
                KeyStatus::Ready => readiness.set_ready(COMPONENT),
                KeyStatus::Pending => readiness.set_not_ready(COMPONENT, "this node is waiting for the key"),
                KeyStatus::Failed(reason) => readiness.set_not_ready(COMPONENT, reason.to_string()),
            }
        };

        let store = self.store;
        let mut watch = KeyWatch::new(
            store.key.clone(),
            store.cipher.clone(),
            store.token_pepper.clone(),
            Arc::clone(changed),
        );
        report(watch.check().await);
        self.background.spawn(|stop| async move {
            while stop
                .run_until_cancelled(tokio::time::sleep(watch.interval()))
                .await
                .is_some()
                && let Some(status) = stop.run_until_cancelled(watch.check()).await
            {
                report(status);
            }
        });
    }

    /// Registers `service` under a subdomain of every host.
    pub(super) fn serve_on_subdomains(&self, prefix: &'static str, service: Arc<dyn router::Service>) {
        let services = HostServices::new(prefix, service, &self.xmpp.server.router);
        let domains = Arc::clone(&self.xmpp.certificate_manager.domains);
        // Host changes trigger the same callback as property changes.
        self.store
            .settings
            .subscribe(move |_| services.set_hosts(&domains.load()));
    }

    /// Spawns the task that applies property and host changes at runtime.
    pub(super) fn watch_settings(&self, pins_changed: &Arc<Notify>) {
        let Self {
            store,
            xmpp,
            background,
            ..
        } = self;
        let watch = PropertyWatcher {
            changes: store.storage.cluster().changes(),
            properties: store.properties.clone(),
            settings: store.settings.clone(),
            version: store.properties_version,
            pins_changed: Arc::clone(pins_changed),
            domains: Arc::clone(&xmpp.certificate_manager.domains),
            authenticator: xmpp.server.authenticator.clone(),
            router: Arc::clone(&xmpp.server.router),
        };
        background.spawn(|stop| watch.run(background.tasks.clone(), stop));
    }

    /// Starts the scheduled jobs. Except for certificate installation, they first wait for the fence to open, that is,
    /// until this node may serve clients.
    fn start_jobs(&self, services: &Arc<Services>) {
        let Self {
            store,
            xmpp,
            node,
            background,
            ..
        } = self;
        let config = &self.configuration.config;
        let changes = || store.storage.cluster().changes();
        let vault = Vault::new(store.storage.clone(), store.cipher.clone());
        let fence = Arc::clone(node.core.cluster.fence());
        let shared_certificates = SharedCertificates {
            vault: vault.clone(),
            certificates: xmpp.certificate_manager.clone(),
        };
        let orders = AcmeJob {
            services: Arc::clone(services),
            vault,
            local: NodeAcme {
                certificates: xmpp.certificate_manager.clone(),
                is_listening: !self.addresses.acme.is_empty(),
            },
            fence: Arc::clone(&fence),
            agrees_to_terms: config.acme.agree_to_terms,
            stop: background.stop.clone(),
        };
        let backups = BackupJob {
            source: services.clone(),
            manager: services.subsystem::<BackupManager>().clone(),
            last: Arc::clone(&self.last_backup),
        };
        let statistics = Statistics::new(&xmpp.message_counts, &xmpp.server.router, &services.clustering);
        let mut jobs = vec![
            backups.job(),
            orders.job(changes()),
            statistics.job(),
            self.links.files.job(),
            xmpp.server.rooms().job(&xmpp.server.router),
        ];
        jobs.extend(im::jobs(&xmpp.server.router, &xmpp.server.feature_settings));
        jobs.extend(services.jobs());
        jobs.push(certificates::expiry_job(services));
        background.spawn(|stop| statistics.finish(stop));

        let runner = node.jobs.clone();
        let clustering = services.clustering.clone();
        let BackgroundTasks { stop, tasks } = BackgroundTasks::clone(background);
        let is_leader = move || clustering.is_leader();
        let may_sync = {
            let is_leader = is_leader.clone();
            let stop = stop.clone();
            move || is_leader() && !stop.is_cancelled()
        };
        jobs.extend(services.backends.jobs(tasks.clone(), may_sync));
        // Jobs do not delete expired data while the system clock appears to be wrong. Wake them when it is trusted
        // again, so that they catch up.
        let jobs = jobs
            .into_iter()
            .map(|job| job.woken_by(store.storage.clock().trust_restored_events()))
            .collect();

        // Install certificates even if the node cannot join its cluster, since the admin console and the first clients
        // need them.
        runner.start(
            vec![shared_certificates.job(changes())],
            is_leader.clone(),
            &tasks,
            &stop,
        );
        background.spawn_until_stopped(async move {
            fence.opened().await;
            runner.start(jobs, is_leader, &tasks, &stop);
        });
    }

    /// Starts the scheduled jobs and the monitoring tasks.
    pub(super) fn start_maintenance(
        &self,
        services: &Arc<Services>,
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
        let readiness = || Arc::clone(&self.readiness);

        node.core.spawn_routing_tasks();
        let integrations = || Arc::clone(&xmpp.integrations);
        background.spawn(|stop| integrations().watch_changes(stop));
        background
            .spawn_until_stopped(integrations().serve(Arc::clone(&xmpp.server.router), xmpp.sequencer_table.clone()));
        background.spawn_until_stopped(node.health.clone().watch_integrations(Arc::clone(services)));
        xmpp.integrations.watch_cluster(&xmpp.server.router, &node.core.cluster);
        background.spawn_until_stopped(node.health.clone().watch_clock(storage()));
        self.start_jobs(services);

        background.spawn_until_stopped(node.health.clone().run(
            crate::deployment::listeners(&configuration.config),
            xmpp.certificate_manager.clone(),
            StoredState {
                storage: storage(),
                acme: services.subsystem::<Acme>().clone(),
                backup_settings: Arc::clone(&self.backup_settings),
            },
            Arc::clone(&self.last_backup),
        ));
        background.spawn_until_stopped(
            node.health
                .clone()
                .watch_limits(xmpp.server.authenticator.clone(), limiter),
        );
        background.spawn_until_stopped(node.health.clone().watch_senders(Arc::clone(services)));
        background.spawn_until_stopped(node.health.clone().watch_auth_backends(Arc::clone(services)));
        background.spawn_until_stopped(
            node.health
                .clone()
                .watch_self_test(Arc::clone(services), store.settings.live()),
        );
        background.spawn_until_stopped(diagnostics::members::collect(
            Arc::clone(&node.core.cluster),
            node.health.clone(),
        ));

        background.spawn(|stop| maintenance::check_database(storage(), metrics, readiness(), stop));
        background.spawn_until_stopped(Arc::clone(&node.latency).run(storage(), node.history.clone()));
        background.spawn(|stop| Arc::clone(&node.metrics).run(node.history.clone(), stop));
        background.spawn_until_stopped(Arc::clone(logs).reset_expired_levels());
        background.spawn(|stop| maintenance::watch_cluster(node.core.cluster.watch(), readiness(), stop));
        if store.storage.kind().is_shared() {
            background.spawn(|stop| watch_failed_nodes(services.clustering.clone(), node.history.clone(), stop));
        }
        background.spawn(systemd::feed_watchdog);
    }
}

//! Spawns the tasks that serve clients and administrators, the scheduled jobs, and the health monitors.
//!
//! Client listeners and most jobs wait until the node is *active*, meaning that it is not fenced. A clustered node is
//! fenced until it has joined its cluster.

use std::{net::SocketAddr, sync::Arc};

use ::console::Scheme;
use arc_swap::ArcSwap;
use assembly::BackgroundTasks;
use backup::{BackupJob, BackupManager, BackupSettings, LastBackup, LocalFiles};
use base::{logging::Logs, metrics::Exporter};
use certificates::{Acme, AcmeJob, CHALLENGE_LIMITS, NodeAcme, SharedCertificates, Vault};
use cluster::secrets::{KeyStatus, KeyWatcher};
use diagnostics::{StoredState, self_test::SelfTester};
use http_server::{HttpLimits, HttpListener, HttpSettings, MonitoringEndpoints, Readiness};
use im::proxy65::Proxy;
use logins::Setup;
use ops::{Services, sessions::LocalSessions};
use rustls::ServerConfig;
use tokio::{
    net::TcpListener,
    sync::{Notify, watch},
};
use transport::{ConnectionLimiter, Listener};

use super::{node::Node, store::Persistence, xmpp::XmppStack};
use crate::{
    cluster::LocalCluster,
    config::{Configuration, DataDir},
    console::{self, LocalServer},
    failed_nodes::watch_failed_nodes,
    host_services::SubdomainService,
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

/// The subsystems built by earlier startup steps, which these tasks depend on.
pub(super) struct Startup<'a> {
    pub(super) configuration: &'a Configuration,
    pub(super) persistence: &'a Persistence,
    pub(super) xmpp: &'a XmppStack,
    pub(super) node: &'a Node,
    pub(super) addresses: &'a Addresses,
    /// File uploads, the web client and the mailer, all of which give public URLs to users.
    pub(super) url_services: &'a UrlServices,
    pub(super) http_settings: Arc<ArcSwap<HttpSettings>>,
    pub(super) backup_settings: Arc<ArcSwap<BackupSettings>>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) last_backup: Arc<LastBackup>,
    pub(super) background: &'a BackgroundTasks,
}

/// Handles created along with the admin console that later startup steps need.
pub(super) struct AdminHandles {
    /// The setup wizard.
    pub(super) setup: Setup,
    pub(super) restart: RestartHandle,
    /// The REST API for the control socket.
    pub(super) control_api: api::LocalApi,
}

impl Startup<'_> {
    /// Starts the SOCKS5 file transfer proxy (XEP-0065) if it has any listeners.
    pub(super) fn serve_file_transfer_proxy(&self, listeners: Vec<Listener>) {
        let Some(first) = listeners.first() else { return };
        let proxy = Proxy::new(
            self.persistence.settings.read(),
            first.local_addr().port(),
            self.background.stop.clone(),
        );
        let shared_proxy = Arc::clone(&proxy);
        self.persistence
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

    /// Builds the services shared by the admin console, the REST API, the CLI and ad-hoc commands.
    pub(super) fn build_admin_services(&self) -> Services {
        let Self {
            persistence,
            xmpp,
            node,
            ..
        } = self;
        wiring::admin_services(wiring::AdminServiceDeps {
            storage: &persistence.storage,
            properties: &persistence.properties,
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
            cipher: &persistence.cipher,
            url_services: self.url_services,
            server_files: Arc::new(LocalFiles::new(
                &persistence.key_file,
                DataDir::new(&self.configuration.config.data_dir).certificates(),
            )),
            settings: &persistence.settings,
            config: &self.configuration.config,
        })
    }

    fn self_tester(&self) -> SelfTester {
        SelfTester {
            authenticator: self.xmpp.server.authenticator.clone(),
            certificates: self.xmpp.certificate_manager.clone(),
            cluster: Arc::clone(&self.node.core.cluster),
            files: self.url_services.uploads.clone(),
            settings: self.persistence.settings.live(),
            client_settings: self.persistence.settings.live(),
            starttls_port: self.addresses.c2s.first().map(SocketAddr::port),
            direct_tls_port: self.addresses.c2s_tls.first().map(SocketAddr::port),
        }
    }

    /// Serves ACME http-01 challenges.
    pub(super) fn serve_acme_challenges(&self, admin_services: &Services, listeners: Vec<TcpListener>) {
        let challenge_router = certificates::challenge_router(admin_services.subsystem::<Acme>().clone());
        for listener in listeners {
            let listener = self.http_listener(listener, None);
            self.background
                .spawn(|stop| http_server::serve(listener, challenge_router.clone(), CHALLENGE_LIMITS, stop));
        }
    }

    /// Serves the admin console, the REST API and the monitoring endpoints.
    pub(super) async fn serve_admin_http(
        &self,
        admin_services: &Arc<Services>,
        exporter: &Exporter,
        plain_listeners: Vec<TcpListener>,
        tls_listeners: Vec<TcpListener>,
    ) -> anyhow::Result<AdminHandles> {
        let Self { persistence, xmpp, .. } = self;
        let restart = RestartHandle::default();
        let setup = Setup::new(
            Services::clone(admin_services),
            Arc::new(Installation::new(self.configuration, self.addresses, restart.clone())),
            process::setup_token(),
        );
        // Create the administrator before serving `/readyz`, because automation may log in as soon as the node is
        // ready.
        install::create_first_admin(&setup, &self.configuration.config.first_admin).await?;
        xmpp.adhoc_commands.serve(Arc::clone(admin_services));

        let monitoring = MonitoringEndpoints {
            readiness: Arc::clone(&self.readiness),
            metrics: self.metrics_handler(admin_services, exporter),
        };
        let BackgroundTasks { stop, tasks } = self.background;
        let api_router = |scope| ::api::router(admin_services.clone(), scope, tasks);
        let openfire_api_router = |scope| ::api::openfire_router(admin_services.clone(), scope, tasks);
        let manual_dir = process::share_directory().join("manual");
        let console_router =
            |scheme| ::console::pages(admin_services.clone(), setup.clone(), &manual_dir, scheme, stop, tasks);
        let plain_router = monitoring
            .into_router()
            .merge(console_router(Scheme::Http))
            .nest(::api::PREFIX, api_router(::api::ListenerScope::Loopback))
            .nest(
                ::api::OPENFIRE_PREFIX,
                openfire_api_router(::api::ListenerScope::Loopback),
            );
        let tls_router = console_router(Scheme::Https)
            .nest(::api::PREFIX, api_router(::api::ListenerScope::Anywhere))
            .nest(
                ::api::OPENFIRE_PREFIX,
                openfire_api_router(::api::ListenerScope::Anywhere),
            );

        let tls = console::https_config(&xmpp.certificates, &persistence.settings.read())?;
        for (listeners, tls, http_router) in [
            (plain_listeners, None, plain_router),
            (tls_listeners, Some(tls), tls_router),
        ] {
            for listener in listeners {
                let listener = self.http_listener(listener, tls.clone());
                self.background
                    .spawn(|stop| http_server::serve(listener, http_router.clone(), HttpLimits::default(), stop));
            }
        }
        Ok(AdminHandles {
            setup,
            restart,
            control_api: ::api::LocalApi::new(admin_services.clone(), tasks),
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
    /// Notifies `reload_properties` when the properties must be reloaded.
    pub(super) async fn watch_encryption_key(&self, reload_properties: &Arc<Notify>) {
        const READINESS_COMPONENT: &str = ops::server::ENCRYPTION_KEY_TOPIC.0;
        let readiness = Arc::clone(&self.readiness);
        let health = self.node.health.clone();
        let report_status = move |status: KeyStatus| {
            health.set_key_status(&status);
            match status {
                KeyStatus::Ready => readiness.set_ready(READINESS_COMPONENT),
                KeyStatus::Pending => readiness.set_not_ready(READINESS_COMPONENT, "this node is waiting for the key"),
                KeyStatus::Failed(reason) => readiness.set_not_ready(READINESS_COMPONENT, reason.to_string()),
            }
        };

        let persistence = self.persistence;
        let mut key_watcher = KeyWatcher::new(
            persistence.key_file.clone(),
            persistence.cipher.clone(),
            persistence.token_pepper.clone(),
            Arc::clone(reload_properties),
        );
        report_status(key_watcher.check().await);
        self.background.spawn(|stop| async move {
            while stop
                .run_until_cancelled(tokio::time::sleep(key_watcher.interval()))
                .await
                .is_some()
                && let Some(status) = stop.run_until_cancelled(key_watcher.check()).await
            {
                report_status(status);
            }
        });
    }

    /// Registers `service` under a subdomain of every host.
    pub(super) fn serve_on_subdomains(&self, prefix: &'static str, service: Arc<dyn router::Service>) {
        let subdomain_service = SubdomainService::new(prefix, service, &self.xmpp.server.router);
        let domains = Arc::clone(&self.xmpp.certificate_manager.domains);
        // Host changes trigger the same callback as property changes.
        self.persistence
            .settings
            .subscribe(move |_| subdomain_service.set_hosts(&domains.load()));
    }

    /// Spawns the task that applies property and host changes at runtime.
    pub(super) fn watch_properties(&self, reload_properties: &Arc<Notify>) {
        let Self {
            persistence,
            xmpp,
            background,
            ..
        } = self;
        let (applied_version, receiver) = watch::channel(persistence.properties_version);
        persistence.properties.track_applied_version(receiver);

        let property_watcher = PropertyWatcher {
            changes: persistence.storage.cluster().changes(),
            properties: persistence.properties.clone(),
            settings: persistence.settings.clone(),
            version: persistence.properties_version,
            applied_version,
            reload_properties: Arc::clone(reload_properties),
            domains: Arc::clone(&xmpp.certificate_manager.domains),
            authenticator: xmpp.server.authenticator.clone(),
            router: Arc::clone(&xmpp.server.router),
        };
        background.spawn(|stop| property_watcher.run(background.tasks.clone(), stop));
    }

    /// Starts the scheduled jobs. Except for certificate installation, they start only once this node is active.
    fn start_jobs(&self, admin_services: &Arc<Services>) {
        let Self {
            persistence,
            xmpp,
            node,
            background,
            ..
        } = self;
        let config = &self.configuration.config;
        let subscribe_to_changes = || persistence.storage.cluster().changes();
        let vault = Vault::new(persistence.storage.clone(), persistence.cipher.clone());
        let fence = Arc::clone(node.core.cluster.fence());
        let shared_certificates = SharedCertificates {
            vault: vault.clone(),
            certificates: xmpp.certificate_manager.clone(),
        };
        let acme_job = AcmeJob {
            services: Arc::clone(admin_services),
            vault,
            local: NodeAcme {
                certificates: xmpp.certificate_manager.clone(),
                is_listening: !self.addresses.acme.is_empty(),
            },
            fence: Arc::clone(&fence),
            agree_to_terms: config.acme.agree_to_terms,
            stop: background.stop.clone(),
        };
        let backup_job = BackupJob {
            source: admin_services.clone(),
            manager: admin_services.subsystem::<BackupManager>().clone(),
            last: Arc::clone(&self.last_backup),
        };
        let statistics = Statistics::new(&xmpp.message_counts, &xmpp.server.router, &admin_services.clustering);
        let mut jobs = vec![
            backup_job.job(),
            acme_job.job(subscribe_to_changes()),
            statistics.job(),
            self.url_services.uploads.job(),
            xmpp.server.rooms().job(&xmpp.server.router),
        ];
        jobs.extend(im::jobs(&xmpp.server.router, &xmpp.server.feature_settings));
        jobs.extend(admin_services.jobs());
        jobs.push(certificates::expiry_job(admin_services));
        background.spawn(|stop| statistics.flush_on_shutdown(stop));

        let job_runner = node.job_runner.clone();
        let clustering = admin_services.clustering.clone();
        let BackgroundTasks { stop, tasks } = BackgroundTasks::clone(background);
        let is_leader = move || clustering.is_leader();
        let may_sync_auth_backends = {
            let is_leader = is_leader.clone();
            let stop = stop.clone();
            move || is_leader() && !stop.is_cancelled()
        };
        jobs.extend(admin_services.backends.jobs(tasks.clone(), may_sync_auth_backends));
        // Jobs do not delete expired data while the system clock appears to be wrong. Wake them when it is trusted
        // again, so that they catch up.
        let jobs = jobs
            .into_iter()
            .map(|job| job.woken_by(persistence.storage.clock().trust_restored_events()))
            .collect();

        // Install certificates even if the node cannot join its cluster, since the admin console and the first clients
        // need them.
        job_runner.start(
            vec![shared_certificates.job(subscribe_to_changes())],
            is_leader.clone(),
            &tasks,
            &stop,
        );
        background.spawn_until_stopped(async move {
            fence.wait_until_active().await;
            job_runner.start(jobs, is_leader, &tasks, &stop);
        });
    }

    /// Starts the routing and integration tasks, the scheduled jobs and the tasks that track readiness.
    pub(super) fn start_background_tasks(&self, admin_services: &Arc<Services>, exporter: Exporter) {
        let Self {
            persistence,
            xmpp,
            node,
            background,
            ..
        } = self;
        let storage = || persistence.storage.clone();
        let readiness = || Arc::clone(&self.readiness);

        node.core.spawn_routing_tasks();
        let integrations = || Arc::clone(&xmpp.integrations);
        background.spawn(|stop| integrations().watch_changes(stop));
        background
            .spawn_until_stopped(integrations().serve(Arc::clone(&xmpp.server.router), xmpp.sequencer_table.clone()));
        background.spawn_until_stopped(node.health.clone().watch_integrations(Arc::clone(admin_services)));
        xmpp.integrations.watch_cluster(&xmpp.server.router, &node.core.cluster);
        background.spawn_until_stopped(node.health.clone().watch_clock(storage()));
        let router = Arc::clone(&xmpp.server.router);
        background.spawn_until_stopped(async move { router.forwarder().announce_clock_steps().await });
        self.start_jobs(admin_services);
        background.spawn(|stop| maintenance::watch_database(storage(), exporter, readiness(), stop));
        background.spawn(|stop| maintenance::watch_membership(node.core.cluster.watch(), readiness(), stop));
    }

    /// Starts the monitors behind the health warnings and load metrics. They depend on the real machine's disk, memory
    /// and network, so a simulation omits them.
    pub(super) fn start_machine_monitors(
        &self,
        admin_services: &Arc<Services>,
        limiter: Arc<ConnectionLimiter>,
        logs: &Arc<Logs>,
    ) {
        let Self {
            configuration,
            persistence,
            xmpp,
            node,
            background,
            ..
        } = self;
        let storage = || persistence.storage.clone();

        background.spawn_until_stopped(node.health.clone().run(
            crate::deployment::listeners(&configuration.config),
            xmpp.certificate_manager.clone(),
            StoredState {
                storage: storage(),
                acme: admin_services.subsystem::<Acme>().clone(),
                backup_settings: Arc::clone(&self.backup_settings),
            },
            Arc::clone(&self.last_backup),
        ));
        background.spawn_until_stopped(
            node.health
                .clone()
                .watch_limits(xmpp.server.authenticator.clone(), limiter),
        );
        background.spawn_until_stopped(node.health.clone().watch_for_flooding(Arc::clone(admin_services)));
        background.spawn_until_stopped(node.health.clone().watch_auth_backends(Arc::clone(admin_services)));
        background.spawn_until_stopped(
            node.health
                .clone()
                .watch_self_test(Arc::clone(admin_services), persistence.settings.live()),
        );
        background.spawn_until_stopped(diagnostics::members::collect(
            Arc::clone(&node.core.cluster),
            node.health.clone(),
        ));

        background.spawn_until_stopped(Arc::clone(&node.latency).run(storage(), node.metrics_history.clone()));
        background.spawn(|stop| Arc::clone(&node.metrics).run(node.metrics_history.clone(), stop));
        background.spawn_until_stopped(Arc::clone(logs).reset_expired_levels());
        if persistence.storage.kind().is_shared() {
            background.spawn(|stop| {
                watch_failed_nodes(admin_services.clustering.clone(), node.metrics_history.clone(), stop)
            });
        }
        background.spawn(systemd::feed_watchdog);
    }
}

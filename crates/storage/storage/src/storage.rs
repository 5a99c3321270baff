//! `Storage`, the crate's entry point, which opens the database and exposes one store per kind of data.

use jiff::Timestamp;
use std::sync::Arc;

use crate::db::{Db, args, requirements};
use crate::migrate::SchemaStatus;
use crate::{
    Accounts, Acme, Administrators, ApiTokens, Archives, AuditLog, Backups, Blocking, Blocklist, ClockChecks, Cluster,
    ConsoleSessions, Cutoff, DatabaseKind, Devices, Diagnostics, DismissedWarnings, FailedLogins, Files, Groups,
    HeldMessages, Hosts, Invitations, Log, LogClock, NodeHistory, Options, PendingDeliveries, PrivateXml, Properties,
    Pubsub, PushRegistrations, ReportedWarnings, Reports, Rooms, Roster, SecondFactors, Secrets, ServerClock,
    Statistics, StorageError, StoredCertificates, StrangerPolicies, Tokens, Vcards, log, login_cache::LoginCache,
    migrate,
};

/// Cloneable handle to an open database.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<Inner>,
}

struct Inner {
    db: Db,
    backups: Backups,
    clock: Arc<ServerClock>,
    clock_checks: ClockChecks,
    hosts: Hosts,
    groups: Groups,
    accounts: Accounts,
    failed_logins: FailedLogins,
    files: Files,
    invitations: Invitations,
    administrators: Administrators,
    console_sessions: ConsoleSessions,
    dismissed_warnings: DismissedWarnings,
    reported_warnings: ReportedWarnings,
    self_tests: crate::SelfTests,
    api_tokens: ApiTokens,
    second_factors: SecondFactors,
    acme: Acme,
    stored_certificates: StoredCertificates,
    audit: AuditLog,
    idempotency_keys: crate::IdempotencyKeys,
    integrations: crate::Integrations,
    tokens: Tokens,
    devices: Devices,
    roster: Roster,
    log: Log,
    archives: Archives,
    vcards: Vcards,
    private: PrivateXml,
    blocking: Blocking,
    correspondents: crate::Correspondents,
    traces: crate::Traces,
    hibernation: crate::HibernationStore,
    blocklist: Blocklist,
    pending_deliveries: PendingDeliveries,
    push_registrations: PushRegistrations,
    reports: Reports,
    held: HeldMessages,
    stranger_policies: StrangerPolicies,
    properties: Properties,
    pubsub: Pubsub,
    rooms: Rooms,
    secrets: Secrets,
    node_history: NodeHistory,
    statistics: Statistics,
    cluster: Cluster,
    diagnostics: Diagnostics,
}

impl Storage {
    /// Connects and checks the schema version against this binary. Changes nothing, except that a missing SQLite file
    /// is created.
    #[crate::boxed]
    pub async fn inspect(options: &Options) -> Result<SchemaStatus, StorageError> {
        let db = Db::connect(options).await?;
        let inspection = migrate::inspect(&db).await;
        db.close().await;
        inspection
    }

    /// Connects to every database server in the URL and reports any failover risks. Changes nothing.
    #[crate::boxed]
    pub async fn inspect_standbys(options: &Options) -> Result<Vec<crate::FailoverRisk>, StorageError> {
        let db = Db::connect(options).await?;
        let risks = match db.primary() {
            Some(primary) => primary.probe_standbys(&db).await,
            None => Vec::new(),
        };
        db.close().await;
        Ok(risks)
    }

    /// Applies pending migrations and disconnects. Unlike `open`, this does not record the clock checkpoint and
    /// database epoch, which are used to detect clock jumps and database failovers.
    ///
    /// # Errors
    ///
    /// Fails like [`Storage::open`] if the database is unreachable or its schema is incompatible.
    #[crate::boxed]
    pub async fn migrate(options: &Options) -> Result<(), StorageError> {
        let db = Db::connect(options).await?;
        let outcome = migrate::run(&db, options.clock.now()).await;
        db.close().await;
        outcome
    }

    /// Connects, applies pending migrations (one process at a time) and starts the message log writer.
    #[crate::boxed]
    pub async fn open(options: &Options) -> Result<Self, StorageError> {
        let db = Db::connect(options).await?;
        requirements::warn_unless_durable(&db).await?;
        migrate::run(&db, options.clock.now()).await?;
        db.enforce_epoch().await?;

        let clock = Arc::new(ServerClock::new(Arc::clone(&options.clock)));
        let ids = Arc::new(LogClock::new(clock.clone(), options.node));
        let clock_checks = ClockChecks::open(db.clone(), clock.clone(), Arc::clone(&ids)).await?;
        let log = log::start(db.clone(), Arc::clone(&ids), clock.clone(), options);
        let cluster_db = db.for_cluster();
        let logins = match db.is_shared() {
            true => LoginCache::for_outages(db.clone()),
            false => LoginCache::new(options.cache_logins),
        };

        let inner = Inner {
            backups: Backups::new(db.clone(), options.clone()),
            hosts: Hosts::new(db.clone(), clock.clone(), log.clone(), logins.clone()),
            groups: Groups::new(db.clone(), clock.clone()),
            accounts: Accounts::new(db.clone(), clock.clone(), log.clone(), logins.clone()),
            failed_logins: FailedLogins::new(db.clone()),
            files: Files::new(db.clone(), clock.clone(), log.events.clone()),
            invitations: Invitations::new(db.clone(), clock.clone()),
            administrators: Administrators::new(db.clone(), clock.clone()),
            console_sessions: ConsoleSessions::new(db.clone(), clock.clone()),
            dismissed_warnings: DismissedWarnings::new(db.clone(), clock.clone()),
            reported_warnings: ReportedWarnings::new(db.clone(), clock.clone()),
            self_tests: crate::SelfTests::new(db.clone(), clock.clone()),
            second_factors: SecondFactors::new(db.clone(), clock.clone()),
            api_tokens: ApiTokens::new(db.clone(), clock.clone()),
            acme: Acme::new(db.clone(), clock.clone()),
            stored_certificates: StoredCertificates::new(db.clone(), clock.clone()),
            audit: AuditLog::new(db.clone(), clock.clone(), ids, log.events.clone()),
            idempotency_keys: crate::IdempotencyKeys::new(db.clone(), clock.clone()),
            integrations: crate::Integrations::new(db.clone(), clock.clone()),
            tokens: Tokens::new(db.clone(), clock.clone(), logins.clone()),
            devices: Devices::new(db.clone(), clock.clone(), logins.clone()),
            roster: Roster::new(db.clone()),
            archives: Archives::new(db.clone()),
            vcards: Vcards::new(db.clone()),
            private: PrivateXml::new(db.clone()),
            blocking: Blocking::new(db.clone()),
            traces: crate::Traces::new(db.clone(), clock.clone()),
            correspondents: crate::Correspondents::new(db.clone()),
            hibernation: crate::HibernationStore::new(db.clone(), clock.clone()),
            blocklist: Blocklist::new(db.clone(), clock.clone()),
            pending_deliveries: PendingDeliveries::new(db.clone(), log.clone()),
            push_registrations: PushRegistrations::new(db.clone(), clock.clone()),
            reports: Reports::new(db.clone(), log.events.clone()),
            held: HeldMessages::new(db.clone(), clock.clone()),
            stranger_policies: StrangerPolicies::new(db.clone()),
            properties: Properties::new(db.clone(), clock.clone()),
            rooms: Rooms::new(db.clone(), clock.clone(), log.clone()),
            pubsub: Pubsub::new(db.clone(), clock.clone()),
            clock,
            clock_checks,
            secrets: Secrets::new(db.clone()),
            node_history: NodeHistory::new(db.clone()),
            statistics: Statistics::new(db.clone()),
            diagnostics: Diagnostics::new(db.clone(), cluster_db.clone(), log.clone(), options),
            cluster: Cluster::new(cluster_db, logins),
            log,
            db,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns which database engine is in use.
    #[must_use]
    pub fn kind(&self) -> DatabaseKind {
        self.inner.db.configured_kind()
    }

    /// Returns whether the database server has failed to respond to queries for several seconds.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        self.inner.db.is_unavailable()
    }

    /// Returns whether the database is reachable but queries are waiting for a connection.
    #[must_use]
    pub fn is_congested(&self) -> bool {
        let db = &self.inner.db;
        db.readers.as_ref().unwrap_or(&db.pool).counts().waiting > 0 && !db.is_unavailable()
    }

    /// Runs a trivial query to check that the database responds.
    #[crate::boxed]
    pub async fn check(&self) -> Result<(), StorageError> {
        self.inner.db.row("SELECT 1", args![]).await.map(|_| ())
    }

    /// Flushes the message log, then closes all connections.
    ///
    /// # Errors
    /// Returns [`StorageError::Unavailable`] if the queued messages cannot be written. Those messages have not been
    /// acknowledged to their senders.
    #[crate::boxed]
    pub async fn close(&self) -> Result<(), StorageError> {
        let flushed = self.inner.log.close().await;
        self.inner.cluster.close().await;
        self.inner.db.close().await;
        flushed
    }

    /// Returns the handle for database backups and restores.
    #[must_use]
    pub fn backups(&self) -> &Backups {
        &self.inner.backups
    }

    /// Returns the journal of changes to data that nodes cache.
    #[must_use]
    pub fn journal(&self) -> crate::Journal {
        crate::Journal::new(self.inner.db.clone())
    }

    /// Returns the store for virtual hosts.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        &self.inner.hosts
    }

    /// Returns the store for groups (shared rosters).
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.inner.groups
    }

    /// Returns the store for accounts and their credentials.
    #[must_use]
    pub fn accounts(&self) -> &Accounts {
        &self.inner.accounts
    }

    /// Returns the store for each account's last failed login.
    #[must_use]
    pub fn failed_logins(&self) -> &FailedLogins {
        &self.inner.failed_logins
    }

    /// Returns the store for uploaded files.
    #[must_use]
    pub fn files(&self) -> &Files {
        &self.inner.files
    }

    /// Returns the store for user invitations.
    #[must_use]
    pub fn invitations(&self) -> &Invitations {
        &self.inner.invitations
    }

    /// Returns the store for administrators and their roles.
    #[must_use]
    pub fn administrators(&self) -> &Administrators {
        &self.inner.administrators
    }

    /// Returns the store for admin console sessions.
    #[must_use]
    pub fn console_sessions(&self) -> &ConsoleSessions {
        &self.inner.console_sessions
    }

    /// Returns the store for warnings dismissed in the admin console.
    #[must_use]
    pub fn dismissed_warnings(&self) -> &DismissedWarnings {
        &self.inner.dismissed_warnings
    }

    /// Returns the store for serious warnings already sent to administrators.
    #[must_use]
    pub fn reported_warnings(&self) -> &ReportedWarnings {
        &self.inner.reported_warnings
    }

    /// Returns the store for the latest self-test results.
    #[must_use]
    pub fn self_tests(&self) -> &crate::SelfTests {
        &self.inner.self_tests
    }

    /// Returns the current time according to the storage clock.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.inner.clock.now()
    }

    /// Returns the server's clock, which is checked for jumps and also converts between log IDs and times.
    #[must_use]
    pub fn clock(&self) -> &Arc<ServerClock> {
        &self.inner.clock
    }

    /// Returns the checks that validate [`Storage::clock`].
    #[must_use]
    pub fn clock_checks(&self) -> &ClockChecks {
        &self.inner.clock_checks
    }

    /// Returns the cutoff for deleting data older than `days` days; see [`ServerClock::cutoff`].
    #[must_use]
    pub fn cutoff_days(&self, days: u32) -> Cutoff {
        self.inner.clock.cutoff(crate::days(days))
    }

    /// Returns the time `days` days ago. For deletions, use [`Storage::cutoff_days`] instead.
    #[must_use]
    pub fn days_ago(&self, days: u32) -> Timestamp {
        crate::earlier(self.now(), crate::days(days))
    }

    /// Returns the store for administrators' 2FA enrollments.
    #[must_use]
    pub fn second_factors(&self) -> &SecondFactors {
        &self.inner.second_factors
    }

    /// Returns the store for REST API tokens.
    #[must_use]
    pub fn api_tokens(&self) -> &ApiTokens {
        &self.inner.api_tokens
    }

    /// Returns the store for ACME accounts, orders and challenges.
    #[must_use]
    pub fn acme(&self) -> &Acme {
        &self.inner.acme
    }

    /// Returns the store for certificates shared by all nodes.
    #[must_use]
    pub fn stored_certificates(&self) -> &StoredCertificates {
        &self.inner.stored_certificates
    }

    /// Returns the audit log of administrative actions.
    #[must_use]
    pub fn audit(&self) -> &AuditLog {
        &self.inner.audit
    }

    /// Returns the store for integration events.
    #[must_use]
    pub fn events(&self) -> &crate::Events {
        &self.inner.log.events
    }

    /// Returns the store for webhooks, feeds, hooks and rules.
    #[must_use]
    pub fn integrations(&self) -> &crate::Integrations {
        &self.inner.integrations
    }

    /// Returns the store for idempotency keys of messages sent through the API.
    #[must_use]
    pub fn idempotency_keys(&self) -> &crate::IdempotencyKeys {
        &self.inner.idempotency_keys
    }

    /// Returns the store for client login tokens (XEP-0484).
    #[must_use]
    pub fn tokens(&self) -> &Tokens {
        &self.inner.tokens
    }

    /// Returns the store for devices that have logged in to an account.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.inner.devices
    }

    /// Returns the store for rosters.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.inner.roster
    }

    /// Returns the message log, which holds offline messages and archives.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.inner.log
    }

    /// Returns the store for archive preferences and limits.
    #[must_use]
    pub fn archives(&self) -> &Archives {
        &self.inner.archives
    }

    /// Returns the store for vCards (XEP-0054).
    #[must_use]
    pub fn vcards(&self) -> &Vcards {
        &self.inner.vcards
    }

    /// Returns the store for private XML (XEP-0049).
    #[must_use]
    pub fn private_xml(&self) -> &PrivateXml {
        &self.inner.private
    }

    /// Returns the store for per-user blocklists (XEP-0191).
    #[must_use]
    pub fn blocking(&self) -> &Blocking {
        &self.inner.blocking
    }

    /// Returns the store for the server-wide blocklist and shared blocklists.
    #[must_use]
    pub fn blocklist(&self) -> &Blocklist {
        &self.inner.blocklist
    }

    /// Returns the handle for purging pending deliveries from blocked senders.
    #[must_use]
    pub fn pending_deliveries(&self) -> &PendingDeliveries {
        &self.inner.pending_deliveries
    }

    /// Returns the store for JIDs that users have sent messages to.
    #[must_use]
    pub fn correspondents(&self) -> &crate::Correspondents {
        &self.inner.correspondents
    }

    /// Returns the store for delivery traces.
    #[must_use]
    pub fn traces(&self) -> &crate::Traces {
        &self.inner.traces
    }

    /// Returns the store for hibernated sessions, which outlive their node.
    #[must_use]
    pub fn hibernation(&self) -> &crate::HibernationStore {
        &self.inner.hibernation
    }

    /// Returns the store for push registrations (XEP-0357).
    #[must_use]
    pub fn push_registrations(&self) -> &PushRegistrations {
        &self.inner.push_registrations
    }

    /// Returns the store for spam and abuse reports (XEP-0377).
    #[must_use]
    pub fn reports(&self) -> &Reports {
        &self.inner.reports
    }

    /// Returns the store for messages from strangers (non-contacts) that are being withheld from their recipients.
    #[must_use]
    pub fn held_messages(&self) -> &HeldMessages {
        &self.inner.held
    }

    /// Returns the store for policies on messages from strangers.
    #[must_use]
    pub fn stranger_policies(&self) -> &StrangerPolicies {
        &self.inner.stranger_policies
    }

    /// Returns the store for properties and their change history.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.inner.properties
    }

    /// Returns the store for MUC rooms (XEP-0045).
    #[must_use]
    pub fn rooms(&self) -> &Rooms {
        &self.inner.rooms
    }

    /// Returns the store for PubSub and PEP nodes (XEP-0060).
    #[must_use]
    pub fn pubsub(&self) -> &Pubsub {
        &self.inner.pubsub
    }

    /// Returns the store for deployment-wide random secrets.
    #[must_use]
    pub fn secrets(&self) -> &Secrets {
        &self.inner.secrets
    }

    /// Returns the store for per-node resource usage and traffic history.
    #[must_use]
    pub fn node_history(&self) -> &NodeHistory {
        &self.inner.node_history
    }

    /// Returns the store for daily per-host usage statistics.
    #[must_use]
    pub fn statistics(&self) -> &Statistics {
        &self.inner.statistics
    }

    /// Returns the handle for database diagnostics.
    #[must_use]
    pub fn diagnostics(&self) -> &Diagnostics {
        &self.inner.diagnostics
    }

    /// Returns the store for the node registry and cluster lease.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.inner.cluster
    }
}

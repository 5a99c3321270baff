//! The phases of a test run. Each is one nextest invocation, so tests of different phases never run at the same time.
//!
//! Multi-process clusters have phases of their own for two reasons. Their leases expire in real time, so CPU-bound
//! neighbours cause faults that the test did not inject. And some add network interfaces, which makes a running Chromium
//! abort its requests.

/// Tests that run together.
pub(super) struct Phase {
    pub(super) name: &'static str,
    /// A nextest filterset.
    pub(super) tests: &'static str,
    /// Value of nextest's `--run-ignored`.
    pub(super) ignored: &'static str,
    /// Overrides the nextest profile of the tier.
    pub(super) profile: Option<&'static str>,
    pub(super) environment: &'static [(&'static str, &'static str)],
}

/// Executables behind the Cargo feature `e2e`.
macro_rules! e2e {
    () => {
        "((package(tests) - binary(stories)) | binary(e2e))"
    };
}

/// Tests outside `tests/cluster` that start a multi-process cluster.
macro_rules! other_clusters {
    () => {
        "(package(tests) & (binary(console) | binary(servers) | binary(clients)) \
         & test(/(^|::)(cluster|occupants|sleeping|two_servers)::/))"
    };
}

const STORIES: &str = "binary_id(tests::stories)";
const ON_POSTGRES: &[(&str, &str)] = &[("HEARTH_STORY_DATABASE", "postgres")];
const ON_MYSQL: &[(&str, &str)] = &[("HEARTH_STORY_DATABASE", "mysql")];

/// Every test of a tier, fastest feedback first.
pub(super) const MAIN: &[Phase] = &[
    Phase::new("cargo test", concat!("not ", e2e!())).with(&[(testenv::HERMETIC_VARIABLE, "1")]),
    Phase::new("databases and simulation", concat!("not ", e2e!())).only_ignored(),
    Phase::new("stories on PostgreSQL", STORIES).with(ON_POSTGRES),
    Phase::new("stories on MariaDB", STORIES).with(ON_MYSQL),
    Phase::new(
        "end to end",
        concat!(e2e!(), " - binary_id(tests::cluster) - ", other_clusters!()),
    ),
    Phase::new("clusters with clients", other_clusters!()),
    Phase::new("cluster faults", "binary_id(tests::cluster)"),
];

/// What the full tier repeats on MySQL 8.4 and PostgreSQL 18.
pub(super) const NEWER_DATABASES: &[Phase] = &[
    Phase::new("MySQL 8.4, PostgreSQL 18", "package(testkit)").only_ignored(),
    Phase::new("stories on PostgreSQL 18", STORIES).with(ON_POSTGRES),
    Phase::new("stories on MySQL 8.4", STORIES).with(ON_MYSQL),
    Phase::new(
        "faults on both",
        "binary_id(tests::cluster) & test(/^(pause|paused_writer|database_setup)::/)",
    ),
];

/// What every tier must cover. An unfiltered run fails if a rename or a changed filterset has dropped one of these.
pub(super) const CORE_TESTS: &[&str] = &[
    "tests::cluster switch::enabling_at_one_server_joins_all_and_disabling_separates_them_on_postgresql",
    "tests::cluster kill::three_servers_survive_the_loss_of_any_on_postgresql",
    "tests::console cluster::enabling_clustering_updates_the_pages_of_other_servers_live",
    "tests::kill acknowledged_messages_survive_a_kill_on_postgresql",
    "tests::clients slixmpp::several_devices_of_one_user",
];

impl Phase {
    pub(super) const PICTURES: Self = Self {
        profile: Some("soak"),
        ..Self::new("screenshots", "binary_id(tests::console) & test(/^pictures::/)").only_ignored()
    };

    pub(super) const fn new(name: &'static str, tests: &'static str) -> Self {
        Self {
            name,
            tests,
            ignored: "default",
            profile: None,
            environment: &[],
        }
    }

    const fn only_ignored(self) -> Self {
        Self {
            ignored: "only",
            ..self
        }
    }

    const fn with(self, environment: &'static [(&'static str, &'static str)]) -> Self {
        Self { environment, ..self }
    }
}

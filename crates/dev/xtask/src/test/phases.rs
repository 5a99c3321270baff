//! The phases of a test run. Each is a separate nextest invocation, so phases never overlap.
//!
//! Multi-process cluster tests get their own phases for two reasons. First, their leases expire in real time, so
//! CPU-heavy tests running alongside would cause unintended faults. Second, some add network interfaces, which makes a
//! running Chromium abort its requests.

/// Tests that run together.
pub(super) struct Phase {
    pub(super) name: &'static str,
    /// A nextest filterset.
    pub(super) tests: &'static str,
    /// Value of nextest's `--run-ignored`.
    pub(super) ignored: &'static str,
    /// Overrides the tier's nextest profile.
    pub(super) profile: Option<&'static str>,
    pub(super) environment: &'static [(&'static str, &'static str)],
}

/// Expands to the filterset for the test binaries that are gated by the `e2e` Cargo feature.
macro_rules! e2e {
    () => {
        "((package(tests) - binary(stories)) | binary(e2e))"
    };
}

/// Expands to the filterset for the tests outside `tests/cluster` that start a multi-process cluster.
macro_rules! other_clusters {
    () => {
        "(package(tests) & (binary(console) | binary(servers) | binary(clients)) \
         & test(/(^|::)(cluster|occupants|hibernation|two_servers)::/))"
    };
}

/// Filterset for the scenario tests ("stories"), which are repeated on each kind of database.
const STORIES: &str = "binary_id(tests::stories)";
const ON_POSTGRES: &[(&str, &str)] = &[("HEARTH_STORY_DATABASE", "postgres")];
const ON_MYSQL: &[(&str, &str)] = &[("HEARTH_STORY_DATABASE", "mysql")];

/// The phases of `cargo xtask test`, ordered for fastest feedback.
pub(super) const MAIN: &[Phase] = &[
    Phase::new("cargo test", concat!("not ", e2e!())).with_env(&[(testenv::HERMETIC_ENV, "1")]),
    Phase::new("databases and simulation", concat!("not ", e2e!())).only_ignored(),
    Phase::new("stories on PostgreSQL", STORIES).with_env(ON_POSTGRES),
    Phase::new("stories on MariaDB", STORIES).with_env(ON_MYSQL),
    Phase::new(
        "end to end",
        concat!(e2e!(), " - binary_id(tests::cluster) - ", other_clusters!()),
    ),
    Phase::new("clusters with clients", other_clusters!()),
    Phase::new("cluster faults", "binary_id(tests::cluster)"),
];

/// Phases that `cargo xtask test --full` repeats on MySQL 8.4 and PostgreSQL 18.
pub(super) const NEWER_DATABASES: &[Phase] = &[
    Phase::new("MySQL 8.4, PostgreSQL 18", "package(testkit)").only_ignored(),
    Phase::new("stories on PostgreSQL 18", STORIES).with_env(ON_POSTGRES),
    Phase::new("stories on MySQL 8.4", STORIES).with_env(ON_MYSQL),
    Phase::new(
        "faults on MySQL 8.4 and PostgreSQL 18",
        "binary_id(tests::cluster) & test(/^(pause|paused_writer|database_setup)::/)",
    ),
];

/// Essential tests that every unfiltered run must include. The run fails if a rename or a filterset change accidentally
/// drops one of them.
pub(super) const CORE_TESTS: &[&str] = &[
    "tests::cluster switch::enabling_and_disabling_apply_to_all_nodes_on_postgresql",
    "tests::cluster kill::three_nodes_survive_loss_of_any_on_postgresql",
    "tests::console cluster::enabling_clustering_updates_peer_consoles_live",
    "simulator::seeds seed_replays_exactly",
    "budgets::budgets costs_match_snapshot",
    "tests::kill acked_messages_survive_kill_on_postgresql",
    "tests::clients slixmpp::multiple_devices_per_user",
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

    const fn with_env(self, environment: &'static [(&'static str, &'static str)]) -> Self {
        Self { environment, ..self }
    }
}

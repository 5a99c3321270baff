//! Tests the release artifacts (packages, image, Helm chart, monitoring configuration and workflows) with real tools.
//!
//! These tests are not part of the regular run. `cargo xtask package --test` builds the artifacts, installs the tools
//! and runs the tests, which need root for namespaces and containers.

mod chart;
mod container_clients;
mod containers;
mod deb;
mod machine;
mod monitoring;
mod pod;
mod podman;
mod support;
mod workflows;

// Browser helpers shared with the console tests. Only some of them are used here.
#[allow(dead_code)]
#[path = "../console/chat_client.rs"]
mod chat_client;
#[allow(dead_code)]
#[path = "../console/chromium.rs"]
mod chromium;
#[path = "../console/first_chat.rs"]
mod first_chat;

/// Stand-in for the console tests' `fixture` module, which the shared browser helpers import.
mod fixture {
    pub(crate) const PASSWORD: &str = "Vom Eise befreit sind Strom";
    pub(crate) const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
}

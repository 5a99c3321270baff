//! Tests of what is released: packages, image, chart, monitoring and workflows, each with the real tools.
//!
//! They are not part of the usual test run. `cargo xtask package --test` builds the artefacts, installs the tools and
//! runs them. They need root, for namespaces and containers.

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

// The browser of the console's tests. These tests need only a part of it.
#[allow(dead_code)]
#[path = "../console/chat_client.rs"]
mod chat_client;
#[allow(dead_code)]
#[path = "../console/chromium.rs"]
mod chromium;
#[path = "../console/first_chat.rs"]
mod first_chat;

/// Values that the browser's steps take from the fixture of their tests.
mod fixture {
    pub(crate) const PASSWORD: &str = "Vom Eise befreit sind Strom";
    pub(crate) const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
}

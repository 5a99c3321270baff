//! Tests for the REST API, run against real servers with token-authenticated clients.

mod account_data;
mod bad_input;
pub(crate) mod client;
mod effects;
mod integrations;
mod matrix;
mod member_lists;
mod offboarding;
mod read_your_writes;
mod resources;
mod tokens;

use tests::support::process::DOMAIN;

use crate::fixture::Fixture;
use client::ApiClient;

impl Fixture {
    /// Returns an API client with a new token that belongs to `owner`. `role` holds the CLI arguments that follow
    /// `--role`.
    pub(crate) fn api_client(&self, owner: &str, role: &[&str]) -> ApiClient {
        let name = format!("of-{owner}-{}", role.join("-"));
        let owner = format!("{owner}@{DOMAIN}");
        let arguments = [&["token", "add", &name, "--owner", &owner, "--role"], role].concat();
        let token = self.hearth(&arguments).unwrap();
        ApiClient::new(self.console(), token.trim())
    }

    /// Returns an API client whose token is limited to `scopes`.
    pub(crate) fn bot(&self, scopes: &str) -> ApiClient {
        let name = scopes.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let owner = format!("owner@{DOMAIN}");
        let token = self
            .hearth(&["token", "add", &name, "--owner", &owner, "--scopes", scopes])
            .unwrap();
        ApiClient::new(self.console(), token.trim())
    }

    /// Returns one API client per role, in the column order of the permission matrix.
    pub(crate) fn api_clients(&self) -> [(&'static str, ApiClient); 3] {
        [
            ("owner", self.api_client("owner", &["owner"])),
            ("chief", self.api_client("chief", &["host", "--host", DOMAIN])),
            ("reader", self.api_client("reader", &["read-only"])),
        ]
    }
}

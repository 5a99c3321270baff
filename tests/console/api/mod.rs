//! Tests for the REST API, run against real servers with token-authenticated clients.

mod account_data;
mod bad_input;
mod effects;
mod integrations;
mod leavers;
mod matrix;
pub(crate) mod program;
mod resources;
mod tokens;

use tests::support::process::DOMAIN;

use crate::fixture::Fixture;
use program::Program;

impl Fixture {
    /// Returns an API client with a new token that belongs to `owner`. `role` holds the CLI arguments that follow
    /// `--role`.
    pub(crate) fn program(&self, owner: &str, role: &[&str]) -> Program {
        let name = format!("of-{owner}-{}", role.join("-"));
        let owner = format!("{owner}@{DOMAIN}");
        let arguments = [&["token", "add", &name, "--owner", &owner, "--role"], role].concat();
        let token = self.hearth(&arguments).unwrap();
        Program::new(self.console(), token.trim())
    }

    /// Returns an API client whose token is limited to `scopes`.
    pub(crate) fn bot(&self, scopes: &str) -> Program {
        let (name, owner) = (
            scopes.replace(|it: char| !it.is_ascii_alphanumeric(), "-"),
            format!("owner@{DOMAIN}"),
        );
        let token = self
            .hearth(&["token", "add", &name, "--owner", &owner, "--scopes", scopes])
            .unwrap();
        Program::new(self.console(), token.trim())
    }

    /// Returns one API client per role, in the column order of the permission matrix.
    pub(crate) fn programs(&self) -> [(&'static str, Program); 3] {
        [
            ("owner", self.program("owner", &["owner"])),
            ("chief", self.program("chief", &["host", "--host", DOMAIN])),
            ("reader", self.program("reader", &["read-only"])),
        ]
    }
}

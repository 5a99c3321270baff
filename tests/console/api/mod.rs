//! The REST API of real servers, used by programs with tokens.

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
    /// A program with a token of this role that belongs to this administrator.
    pub(crate) fn program(&self, owner: &str, role: &[&str]) -> Program {
        let name = format!("of-{owner}-{}", role.join("-"));
        let owner = format!("{owner}@{DOMAIN}");
        let arguments = [&["token", "add", &name, "--owner", &owner, "--role"], role].concat();
        let token = self.hearth(&arguments).unwrap();
        Program::new(self.console(), token.trim())
    }

    /// A program with a token that has only these scopes.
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

    /// A program for each role, in the order of the matrix.
    pub(crate) fn programs(&self) -> [(&'static str, Program); 3] {
        [
            ("owner", self.program("owner", &["owner"])),
            ("chief", self.program("chief", &["host", "--host", DOMAIN])),
            ("reader", self.program("reader", &["read-only"])),
        ]
    }
}

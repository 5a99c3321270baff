//! Interop tests with aioxmpp, a Python library that type-checks everything it receives.

use anyhow::Result;
use tests::support::tools;

use crate::test_server::{DEBIAN_PYTHON, Script, Security, TestServer};

#[test]
fn by_starttls() -> Result<()> {
    TestServer::start(Security::StartTls)?.run_script(script("steps.py"))
}

#[test]
fn asks_somebody_who_is_no_contact_and_reads_forms() -> Result<()> {
    TestServer::start(Security::DirectTls)?.run_script(script("queries.py"))
}

fn script(name: &str) -> Script {
    Script {
        program: DEBIAN_PYTHON.into(),
        arguments: vec![tools::source(format!("clients/aioxmpp/{name}"))],
        environment: vec![("PYTHONDONTWRITEBYTECODE", "1".into())],
    }
}

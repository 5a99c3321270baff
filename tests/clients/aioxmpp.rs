//! Interop tests with aioxmpp, a Python library that type-checks everything it receives.

use anyhow::Result;
use tests::support::tools;

use crate::test_server::{DEBIAN_PYTHON, Script, TestServer, TlsMode};

#[test]
fn over_starttls() -> Result<()> {
    TestServer::start(TlsMode::StartTls)?.run_script(script("steps.py"))
}

#[test]
fn queries_non_contact_and_parses_forms() -> Result<()> {
    TestServer::start(TlsMode::DirectTls)?.run_script(script("queries.py"))
}

fn script(name: &str) -> Script {
    Script {
        program: DEBIAN_PYTHON.into(),
        arguments: vec![tools::source(format!("clients/aioxmpp/{name}"))],
        environment: vec![("PYTHONDONTWRITEBYTECODE", "1".into())],
    }
}

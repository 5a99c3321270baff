//! Checks the sources of accounts of the running server.

use cli::{Client, Failure};
use ops::sources::{ListSources, Source, TestSource};
use text::{StaticText, Text, text};

use super::{Finding, Level};

const SUBJECT: StaticText = StaticText("source of accounts");

pub(super) async fn check(server: &mut Client) -> Vec<Finding> {
    let list = server.call(&ListSources::default()).await;
    let mut findings = Vec::new();
    for source in list.map(|list| list.sources).unwrap_or_default() {
        if !source.is_local() {
            findings.push(test(server, source).await);
        }
    }
    findings
}

async fn test(server: &mut Client, Source { host, name, .. }: Source) -> Finding {
    let request = TestSource {
        host: host.clone(),
        name: name.clone(),
        ..TestSource::default()
    };
    let problem = match server.call(&request).await {
        Ok(report) => report.problems.into_iter().next(),
        Err(Failure::Operation(why) | Failure::Usage(why)) => Some(Text::untranslated(why)),
    };
    match problem {
        Some(why) => warning(text!("the source {name} of {host} does not work: {why}"), true),
        None => Finding::ok(SUBJECT, text!("the source {name} of {host} answers")),
    }
}

/// The finding for a source that is away, or was not fully taken over.
pub(crate) fn warning(message: Text, is_away: bool) -> Finding {
    let advice = text!("test the source on the Sources of accounts page, or with hearth source test");
    Finding {
        level: if is_away { Level::Error } else { Level::Warning },
        ..Finding::error(SUBJECT, message, advice)
    }
}

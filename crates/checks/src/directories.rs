//! Checks the directories (LDAP) of the running server.

use cli::{Client, Failure};
use ops::directories::{FoundInDirectory, ListDirectories, TestDirectory};
use text::{StaticText, text};

use super::Finding;

const SUBJECT: StaticText = StaticText("directory");

pub(super) async fn check(server: &mut Client) -> Vec<Finding> {
    let list = server.call(&ListDirectories {}).await;
    let mut findings = Vec::new();
    for directory in list.map(|list| list.directories).unwrap_or_default() {
        let host = directory.host;
        let found = server
            .call(&TestDirectory {
                host: host.clone(),
                ..TestDirectory::default()
            })
            .await;
        findings.push(finding(&host, found));
    }
    findings
}

fn finding(host: &str, found: Result<FoundInDirectory, Failure>) -> Finding {
    let advice = text!("correct it with hearth directory set {host}, and try it with hearth directory test {host}");
    match found {
        Ok(found) if found.people.is_empty() => {
            let message = text!("the directory of {host} answers, but has nobody who may log in");
            Finding::error(SUBJECT, message, advice)
        }
        Ok(found) => {
            let example = &found.people[0];
            Finding::ok(
                SUBJECT,
                text!("the directory of {host} answers; it has {example}, for example"),
            )
        }
        Err(Failure::Operation(why) | Failure::Usage(why)) => Finding::error(SUBJECT, text!("{host}: {why}"), advice),
    }
}

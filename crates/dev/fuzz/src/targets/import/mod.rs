//! Fuzzes `hearth account import` with XEP-0227 (including XInclude), Openfire's export format and JSON Lines.
//!
//! The input describes a directory of files, each introduced by a `=== NAME` line. The first file is imported.
//!
//! Invariants:
//! - Nothing outside the directory is read, even through the `link.xml` symlink inside it.
//! - The existing account `vera@localhost` is not modified.
//! - An imported account's export is well-formed, as is everything its user receives after logging in.

use std::{fs, io::Cursor, os::unix::fs::symlink, path::Path};

use futures_util::TryStreamExt;
use import::{
    accounts::{AccountRecord, ExportAccount, ExportAccounts, ImportAccounts, ImportArchive},
    xep0227::reader::{self, AccountReader, ArchiveFile, ReaderItem},
};
use ops::{Page, Services};
use protocol::{Element, Jid, ns};
use testkit::test_router::jid;

use crate::{
    runtime, script,
    server::{Server, root},
    xml::assert_well_formed,
};

const EXISTING_ACCOUNT: &str = "vera@localhost";
/// Canary string that appears only in the file outside the import directory.
const CANARY: &str = "zq7-secret";
/// Maximum number of imported accounts to log in.
const MAX_LOGINS: u32 = 4;
/// Stanzas that a client sends after login to fetch all of its data.
const LOGIN_STANZAS: [&str; 7] = [
    "<iq type='get' id='a'><query xmlns='jabber:iq:roster'/></iq>",
    "<presence/>",
    "<iq type='get' id='b'><vCard xmlns='vcard-temp'/></iq>",
    "<iq type='get' id='c'><blocklist xmlns='urn:xmpp:blocking'/></iq>",
    "<iq type='set' id='d'><query xmlns='urn:xmpp:mam:2'/></iq>",
    "<iq type='get' id='e'><query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'/></query></iq>",
    "<iq type='get' id='f'><pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='diary'/></pubsub></iq>",
];

/// Returns whether an account was created.
pub(crate) fn run(input: &[u8]) -> bool {
    let files = script::files(input);
    let Some((_, first)) = files.first() else { return false };
    runtime::run(async |time| {
        let server = Server::start(time.open_database().await).await;
        server.account(&jid(EXISTING_ACCOUNT)).await;
        let before = export(&server.operations, EXISTING_ACCOUNT).await;
        if first.trim_ascii_start().starts_with(b"<") {
            import_directory(&server.operations, &files).await;
        } else {
            let lines = first.split(|byte| *byte == b'\n');
            let records: Vec<AccountRecord> = lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
            let result = server
                .operations
                .call(
                    &root(),
                    ImportAccounts {
                        records,
                        ..ImportAccounts::default()
                    },
                )
                .await;
            result.expect("invalid records should be reported in the result, not as an error");
        }
        assert_eq!(export(&server.operations, EXISTING_ACCOUNT).await, before);
        let list = ExportAccounts {
            host: Some("localhost".to_owned()),
            prefix: String::new(),
            page: Page::first(MAX_LOGINS),
        };
        let accounts = server.operations.call(&root(), list).await;
        let accounts = accounts.expect("failed to list accounts").records;
        for account in accounts.iter().filter(|account| account.jid != EXISTING_ACCOUNT) {
            export(&server.operations, &account.jid).await;
            log_in(&server, &account.jid).await;
        }
        accounts.len() > 1
    })
}

async fn import_directory(services: &Services, files: &[(String, Vec<u8>)]) {
    let outside = tempfile::tempdir().expect("failed to create a temporary directory");
    let directory = outside.path().join("export");
    let canary_path = outside.path().join("outside.xml");
    let user = format!("<user xmlns='{}' name='{CANARY}' password='x'/>", ns::PORTABLE);
    fs::create_dir(&directory).expect("failed to create the import directory");
    fs::write(&canary_path, user).expect("failed to write the canary file");
    symlink(&canary_path, directory.join("link.xml")).expect("failed to create the symlink");
    let first = directory.join("first.xml");
    fs::write(&first, &files[0].1).expect("failed to write the import file");
    for (name, content) in &files[1..] {
        if name.chars().all(char::is_alphanumeric) {
            // Ignore errors, since the fuzzed name may be too long.
            let _ = fs::write(directory.join(format!("{name}.xml")), content);
        }
    }
    let input_has_canary = files.iter().any(|(_, content)| script::find(content, "zq7").is_some());
    import_file(services, &first, input_has_canary).await;
}

/// Imports a file the way the CLI does: one account at a time, each with its archive.
async fn import_file(services: &Services, path: &Path, input_has_canary: bool) {
    let source = Box::new(Cursor::new(fs::read(path).expect("failed to read the import file")));
    for item in AccountReader::new(Some(path), source, Some("localhost".to_owned())) {
        let (host, user, archive) = match item {
            ReaderItem::Account {
                host,
                user,
                archive,
                replacement_line,
            } => {
                assert!(replacement_line != Some(0), "line numbers must start at 1");
                (host, user, archive)
            }
            ReaderItem::Problem { location, reason } => {
                assert!(!reason.is_empty(), "{location} was rejected without a reason");
                continue;
            }
        };
        let bare_jid = reader::account_jid(&host, &user);
        let host = Element::new("host", ns::PORTABLE).attr("jid", host).child(user);
        let document = Element::new("server-data", ns::PORTABLE).child(host).to_xml();
        assert!(
            input_has_canary || !document.contains(CANARY),
            "import read a file outside its directory"
        );
        if let Some(archive) = archive {
            import_archive(services, &bare_jid, &document, archive).await;
        }
        let _ = services.call(&root(), import_request(&document, false)).await;
    }
}

async fn import_archive(services: &Services, bare_jid: &str, document: &str, archive: ArchiveFile) {
    let created = services.call(&root(), import_request(document, true)).await;
    if created.is_ok_and(|imported| imported.created == 1) {
        let mut parts = archive.into_chunks().expect("failed to open the temporary file");
        while let Some(part) = parts.next_chunk().expect("failed to read the temporary file") {
            let _ = services
                .call(
                    &root(),
                    ImportArchive {
                        jid: bare_jid.to_owned(),
                        archive: part,
                    },
                )
                .await;
        }
    }
}

fn import_request(document: &str, archives_follow: bool) -> ImportAccounts {
    ImportAccounts {
        document: Some(document.to_owned()),
        archives_follow,
        ..ImportAccounts::default()
    }
}

async fn export(services: &Services, bare_jid: &str) -> String {
    let parts = services
        .call(
            &root(),
            ExportAccount {
                jid: bare_jid.to_owned(),
            },
        )
        .await;
    let document = parts.expect("failed to export the account").try_concat().await;
    let document = String::from_utf8(document.expect("failed to export the archive")).expect("export is not UTF-8");
    assert_well_formed(document.as_bytes());
    document
}

async fn log_in(server: &Server, bare_jid: &str) {
    let full: Jid = format!("{bare_jid}/r")
        .parse()
        .expect("imported account has an invalid JID");
    let Some(mut client) = server.client(&full).await else {
        return;
    };
    for stanza in LOGIN_STANZAS {
        client.send_xml(stanza).await;
        client.receive();
    }
}

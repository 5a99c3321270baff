//! Import of XEP-0227 documents, and of Openfire's own format. The accounts are sent to the server some at a time, so a
//! document can be larger than a request.

use std::{
    io::{self, BufRead},
    path::Path,
    slice,
};

use i18n::Text;
use import::{
    accounts::{ImportAccounts, ImportArchive, ImportResult, OmittedData, RefusedAccount},
    xep0227::reader::{self, AccountReader, ArchiveFile, Found},
};
use protocol::{Element, ns};

use super::{
    Client, Failure,
    transfer::{add_refused, add_result},
};

/// Maximum number of accounts in a request. Each may have a password, whose keys take a moment to derive.
const ACCOUNTS_PER_REQUEST: usize = 25;
/// Maximum size of a request with several accounts, in bytes of XML.
const BYTES_PER_REQUEST: usize = 1024 * 1024;

/// Accounts of the next request.
#[derive(Default)]
struct Batch {
    /// Addresses and documents with one host and account.
    accounts: Vec<(String, String)>,
    bytes: usize,
    /// Whether the accounts stay incomplete, because their message archives follow.
    archives_follow: bool,
}

/// Imports all accounts of a document, and adds the result to `all`. `file` is its name, if it has one. `host` is that
/// of accounts whose document does not name one; without it, such a document is refused.
pub(super) async fn import(
    file: Option<&Path>,
    source: Box<dyn BufRead>,
    host: Option<String>,
    allow_lookalikes: bool,
    client: &mut Client,
    all: &mut ImportResult,
) -> Result<(), Failure> {
    let mut batch = Batch::default();
    for found in AccountReader::new(file, source, host) {
        let (address, xml, archive) = match found {
            Found::Account {
                host,
                user,
                archive,
                replaced_in,
            } => {
                let address = reader::address(&host, &user);
                all.left_out.extend(replaced_in.map(|line| OmittedData {
                    jid: address.clone(),
                    what: Text::untranslated(format!("characters that XML does not allow, in line {line}")),
                }));
                let host = Element::new("host", ns::PORTABLE).attr("jid", host).child(user);
                (address, host.to_xml(), archive)
            }
            Found::Problem { place, why } => {
                add_refused(
                    all,
                    vec![RefusedAccount {
                        jid: place,
                        reason: Text::untranslated(why),
                    }],
                );
                continue;
            }
        };
        if let Some(archive) = archive {
            import_with_archive(address, xml, archive, allow_lookalikes, client, all).await?;
            continue;
        }
        if batch.accounts.len() >= ACCOUNTS_PER_REQUEST || batch.bytes + xml.len() > BYTES_PER_REQUEST {
            std::mem::take(&mut batch).send(allow_lookalikes, client, all).await?;
        }
        batch.bytes += xml.len();
        batch.accounts.push((address, xml));
    }
    batch.send(allow_lookalikes, client, all).await
}

/// Imports an account and its message archive. If this is interrupted, the next import completes the account.
async fn import_with_archive(
    address: String,
    xml: String,
    archive: ArchiveFile,
    allow_lookalikes: bool,
    client: &mut Client,
    all: &mut ImportResult,
) -> Result<(), Failure> {
    let first = Batch {
        archives_follow: true,
        ..Batch::of(address.clone(), xml.clone())
    };
    let mut created = ImportResult::default();
    first.send(allow_lookalikes, client, &mut created).await?;
    if created.created == 0 {
        add_result(all, created);
        return Ok(());
    }
    let completed = async {
        send_archive(&address, archive, client, all).await?;
        let last = Batch::of(address.clone(), xml);
        last.send(allow_lookalikes, client, all).await
    };
    completed.await.map_err(|failure| incomplete(&address, failure))
}

/// Adds the messages of an archive to a new account.
async fn send_archive(
    address: &str,
    archive: ArchiveFile,
    client: &mut Client,
    all: &mut ImportResult,
) -> Result<(), Failure> {
    let unreadable = |error: io::Error| {
        Failure::Operation(format!(
            "the message archive of {address} cannot be read from its temporary file: {error}"
        ))
    };
    let mut parts = archive.into_parts().map_err(unreadable)?;
    while let Some(part) = parts.next_part().map_err(unreadable)? {
        let request = ImportArchive {
            jid: address.to_owned(),
            archive: part,
        };
        match client.try_call(&request).await? {
            Ok(result) => add_result(all, result),
            Err(problem) if problem.status >= 500 => return Err(Failure::Operation(problem.detail)),
            Err(problem) => {
                let omitted = OmittedData {
                    jid: address.to_owned(),
                    what: Text::untranslated(format!("a part of the message archive: {}", problem.detail)),
                };
                add_result(
                    all,
                    ImportResult {
                        left_out: vec![omitted],
                        ..ImportResult::default()
                    },
                );
            }
        }
    }
    Ok(())
}

/// Names the account that lacks data.
fn incomplete(address: &str, failure: Failure) -> Failure {
    let (Failure::Operation(why) | Failure::Usage(why)) = failure;
    Failure::Operation(format!(
        "{why}; {address} is not complete, and stays locked until you import it again"
    ))
}

impl Batch {
    /// A request for a single account.
    fn of(address: String, xml: String) -> Self {
        Self {
            bytes: xml.len(),
            accounts: vec![(address, xml)],
            archives_follow: false,
        }
    }

    /// Sends the accounts in one request. If the server refuses it because of one of them, each gets its own.
    async fn send(self, allow_lookalikes: bool, client: &mut Client, all: &mut ImportResult) -> Result<(), Failure> {
        let options = ImportAccounts {
            allow_lookalikes,
            archives_follow: self.archives_follow,
            ..ImportAccounts::default()
        };
        if self.accounts.len() > 1 {
            let refused = send_accounts(&self.accounts, &options, client, all).await?;
            if refused.is_none() {
                return Ok(());
            }
        }
        for account in &self.accounts {
            let refused = send_accounts(slice::from_ref(account), &options, client, all).await?;
            if let Some(reason) = refused {
                let jid = account.0.clone();
                add_refused(all, vec![RefusedAccount { jid, reason }]);
            }
        }
        Ok(())
    }
}

/// Sends accounts in one request, and adds the result to `all`. Returns the reason if the server refuses the request.
async fn send_accounts(
    accounts: &[(String, String)],
    options: &ImportAccounts,
    client: &mut Client,
    all: &mut ImportResult,
) -> Result<Option<Text>, Failure> {
    let hosts: String = accounts.iter().map(|(_, xml)| xml.as_str()).collect();
    let document = format!("<server-data xmlns='{}'>{hosts}</server-data>", ns::PORTABLE);
    let request = ImportAccounts {
        document: Some(document),
        records: Vec::new(),
        ..*options
    };
    match client.try_call(&request).await? {
        Ok(result) => {
            add_result(all, result);
            Ok(None)
        }
        Err(problem) if problem.status >= 500 => Err(Failure::Operation(problem.detail)),
        Err(problem) => Ok(Some(Text::untranslated(problem.detail))),
    }
}

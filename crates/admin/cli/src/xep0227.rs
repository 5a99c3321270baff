//! Imports XEP-0227 documents and Openfire's own export format. Accounts are sent in batches, so a document can exceed
//! the request size limit.

use std::{
    io::{self, BufRead},
    path::Path,
    slice,
};

use i18n::Text;
use import::{
    accounts::{ImportAccounts, ImportArchive, ImportResult, OmittedData, RejectedAccount},
    xep0227::reader::{self, AccountReader, ArchiveFile, ReaderItem},
};
use protocol::{Element, ns};

use super::{
    Client, Failure,
    transfer::{add_rejected, add_result},
};

/// Maximum accounts per request. Kept low because deriving keys from each password is slow.
const ACCOUNTS_PER_REQUEST: usize = 25;
/// Maximum XML size of a request that contains more than one account.
const BYTES_PER_REQUEST: usize = 1024 * 1024;

/// Accounts queued for the next request.
#[derive(Default)]
struct Batch {
    /// Each account's JID, and a serialized `<host/>` element that contains only that account.
    accounts: Vec<(String, String)>,
    bytes: usize,
    /// Whether to leave the accounts marked incomplete until their message archives have been sent.
    archives_follow: bool,
}

/// Imports every account in a document, accumulating results in `totals`.
///
/// `file` is the document's path, if any. `host` applies to documents that do not name a host; without it, they are
/// rejected.
pub(super) async fn import(
    file: Option<&Path>,
    source: Box<dyn BufRead>,
    host: Option<String>,
    allow_lookalikes: bool,
    client: &mut Client,
    totals: &mut ImportResult,
) -> Result<(), Failure> {
    let mut batch = Batch::default();
    for item in AccountReader::new(file, source, host) {
        let (jid, xml, archive) = match item {
            ReaderItem::Account {
                host,
                user,
                archive,
                replacement_line,
            } => {
                let jid = reader::account_jid(&host, &user);
                totals.omitted.extend(replacement_line.map(|line| OmittedData {
                    jid: jid.clone(),
                    what: Text::untranslated(format!("invalid XML characters in line {line}")),
                }));
                let host = Element::new("host", ns::PORTABLE).attr("jid", host).child(user);
                (jid, host.to_xml(), archive)
            }
            ReaderItem::Problem { location, reason } => {
                add_rejected(
                    totals,
                    vec![RejectedAccount {
                        jid: location,
                        reason: Text::untranslated(reason),
                    }],
                );
                continue;
            }
        };

        if let Some(archive) = archive {
            import_with_archive(jid, xml, archive, allow_lookalikes, client, totals).await?;
            continue;
        }
        if batch.accounts.len() >= ACCOUNTS_PER_REQUEST || batch.bytes + xml.len() > BYTES_PER_REQUEST {
            std::mem::take(&mut batch)
                .send(allow_lookalikes, client, totals)
                .await?;
        }
        batch.bytes += xml.len();
        batch.accounts.push((jid, xml));
    }
    batch.send(allow_lookalikes, client, totals).await
}

/// Imports an account and its message archive in three steps: creates the account marked as incomplete, uploads the
/// archive, and then sends the account again to mark it complete. If this is interrupted, the next import finishes it.
async fn import_with_archive(
    jid: String,
    xml: String,
    archive: ArchiveFile,
    allow_lookalikes: bool,
    client: &mut Client,
    totals: &mut ImportResult,
) -> Result<(), Failure> {
    let first = Batch {
        archives_follow: true,
        ..Batch::single(jid.clone(), xml.clone())
    };
    let mut created = ImportResult::default();
    first.send(allow_lookalikes, client, &mut created).await?;
    if created.created == 0 {
        add_result(totals, created);
        return Ok(());
    }

    let completed = async {
        send_archive(&jid, archive, client, totals).await?;
        let last = Batch::single(jid.clone(), xml);
        last.send(allow_lookalikes, client, totals).await
    };
    completed
        .await
        .map_err(|failure| incomplete_import_error(&jid, failure))
}

/// Uploads a new account's message archive in chunks.
async fn send_archive(
    jid: &str,
    archive: ArchiveFile,
    client: &mut Client,
    totals: &mut ImportResult,
) -> Result<(), Failure> {
    let read_error = |error: io::Error| {
        Failure::Operation(format!(
            "failed to read the temporary file with the message archive for {jid}: {error}"
        ))
    };
    let mut parts = archive.into_chunks().map_err(read_error)?;
    while let Some(part) = parts.next_chunk().map_err(read_error)? {
        let request = ImportArchive {
            jid: jid.to_owned(),
            archive: part,
        };
        match client.try_call(&request).await? {
            Ok(result) => add_result(totals, result),
            Err(problem) if problem.status >= 500 => return Err(Failure::Operation(problem.detail)),
            Err(problem) => {
                let omitted = OmittedData {
                    jid: jid.to_owned(),
                    what: Text::untranslated(format!("part of the message archive: {}", problem.detail)),
                };
                add_result(
                    totals,
                    ImportResult {
                        omitted: vec![omitted],
                        ..ImportResult::default()
                    },
                );
            }
        }
    }
    Ok(())
}

/// Adds context that identifies the partially imported account.
fn incomplete_import_error(jid: &str, failure: Failure) -> Failure {
    let (Failure::Operation(reason) | Failure::Usage(reason)) = failure;
    Failure::Operation(format!(
        "{reason}; {jid} is incomplete and remains locked until you import it again"
    ))
}

impl Batch {
    fn single(jid: String, xml: String) -> Self {
        Self {
            bytes: xml.len(),
            accounts: vec![(jid, xml)],
            archives_follow: false,
        }
    }

    /// Sends the batch in one request. If the server rejects it, retries each account separately to isolate the bad
    /// ones.
    async fn send(self, allow_lookalikes: bool, client: &mut Client, totals: &mut ImportResult) -> Result<(), Failure> {
        let options = ImportAccounts {
            allow_lookalikes,
            archives_follow: self.archives_follow,
            ..ImportAccounts::default()
        };
        if self.accounts.len() > 1 {
            let rejected = send_accounts(&self.accounts, &options, client, totals).await?;
            if rejected.is_none() {
                return Ok(());
            }
        }
        for account in &self.accounts {
            let rejected = send_accounts(slice::from_ref(account), &options, client, totals).await?;
            if let Some(reason) = rejected {
                let jid = account.0.clone();
                add_rejected(totals, vec![RejectedAccount { jid, reason }]);
            }
        }
        Ok(())
    }
}

/// Sends accounts in one request and adds the result to `totals`. Returns the reason if the server rejects the request.
async fn send_accounts(
    accounts: &[(String, String)],
    options: &ImportAccounts,
    client: &mut Client,
    totals: &mut ImportResult,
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
            add_result(totals, result);
            Ok(None)
        }
        Err(problem) if problem.status >= 500 => Err(Failure::Operation(problem.detail)),
        Err(problem) => Ok(Some(Text::untranslated(problem.detail))),
    }
}

//! XEP-0227: Portable Import/Export Format, version 1.1. Exports all data of an account as one document that other
//! servers can read, and imports such documents.
//!
//! | data | in the document | also imported |
//! |---|---|---|
//! | keys | `scram-credentials`; never a password | passwords, and ejabberd's older forms: `keys` |
//! | roster | `query` of `jabber:iq:roster`; open subscription requests as `presence` | |
//! | vCard, private XML | unchanged | the same data, if it is only published: `pep` |
//! | published data (XEP-0163) | `pubsub`: settings and items of each node: `nodes` | |
//! | block list | `blocklist` of XEP-0191 | privacy lists that block addresses |
//! | offline messages | `offline-messages`, each with its time of arrival | |
//! | message archive | `archive`: `archive` | |
//!
//! Users without a password get an account without one. If the host has a directory (LDAP), it must have them.
//!
//! An account is refused only if its keys cannot be used, if the directory does not have it, or if its name, roster or
//! block list cannot be stored. Of all other data, an import leaves out what is not valid or not supported, and notes it.

mod archive;
mod import;
mod incomplete;
mod keys;
mod left_out;
mod nodes;
mod pep;
mod read;
mod write;

use archive::ArchivedMessage;
use futures_util::{StreamExt, stream, stream::BoxStream};
use left_out::Omissions;
use nodes::NodeData;
use protocol::stream::Limits;
use storage::{Credentials, Lock, LogId, RosterItem, StorageError};
use text::StaticText;

use super::{Accounts, Found};
use crate::{Actor, OpsError, audit::AuditAction};

/// An exported document, in parts. Without its end, it is not complete.
pub type PortableStream = BoxStream<'static, Result<String, OpsError>>;

/// Upper limit for a document in bytes, without the message archive of an exported one. More than the default quotas for
/// published data and offline messages of one account.
pub const PORTABLE_MAX_BYTES: usize = 32 * 1024 * 1024;
/// Upper limit for the nesting of a document. Its elements enclose stanzas that are as deep as a stream allows.
pub const PORTABLE_MAX_DEPTH: usize = Limits::server().depth + 16;
/// Upper limit for elements and texts in an imported document.
const NODES_MAX: usize = 1_000_000;
/// Messages read from the database at a time.
const MESSAGES_AT_ONCE: u32 = 200;

/// All data of an account.
#[derive(Debug, Default)]
struct AccountData {
    /// Localpart in prepared form (RFC 7622).
    local: String,
    credentials: Credentials,
    /// Password in plain text; only in imports.
    password: Option<String>,
    /// Whether the document had the name as the password, which is then left out; only in imports.
    has_name_as_password: bool,
    /// Lock of the account; only in imports.
    lock: Option<Lock>,
    contacts: Vec<RosterItem>,
    card: Option<Vec<u8>>,
    blocked: Vec<String>,
    /// Name, namespace and XML.
    private: Vec<(String, String, Vec<u8>)>,
    nodes: Vec<NodeData>,
    /// Bare JID of the sender, and the stanza.
    messages: Vec<(String, Vec<u8>)>,
    /// Message archive; only in imports.
    archive: Vec<ArchivedMessage>,
    /// Notes about data that is not imported.
    left_out: Omissions,
}

impl AccountData {
    /// Whether there is a password, or keys of one.
    fn has_password(&self) -> bool {
        self.password.is_some() || self.credentials != Credentials::default()
    }

    fn has_only_sha_1_keys(&self) -> bool {
        self.password.is_none() && self.credentials.sha1.is_some() && self.credentials.sha256.is_none()
    }
}

impl Accounts {
    /// Exports an account with all its data. Its archive is read while somebody reads the document. Its SCRAM keys allow
    /// an attacker to imitate this server towards the user: protect the document like a password.
    ///
    /// # Errors
    /// If there is no such account, the actor is not an owner, or the document is larger than [`PORTABLE_MAX_BYTES`].
    #[crate::boxed]
    pub async fn export_portable(&self, actor: &Actor, address: &str) -> Result<PortableStream, OpsError> {
        let work = async {
            actor.require_owner()?;
            let found = self.found(actor, address).await?;
            let data = self.load_data(&found).await?;
            let [start, end] = write::document(found.jid.domain(), &data);
            if start.len() > PORTABLE_MAX_BYTES {
                return Err(too_large());
            }
            let archive = archive::export(self.storage.clone(), found.account.id);
            let parts = stream::iter([Ok(start)]).chain(archive).chain(stream::iter([Ok(end)]));
            Ok(parts.boxed())
        };
        self.audit
            .record(actor, AuditAction::new("account.export.portable", address), work)
            .await
    }

    async fn load_data(&self, found: &Found) -> Result<AccountData, OpsError> {
        let (storage, id) = (&self.storage, found.account.id);
        let credentials = storage.accounts().credentials(id).await?;
        let mut data = AccountData {
            local: found.account.localpart.clone(),
            credentials: credentials.ok_or_else(|| OpsError::NoAccount(found.jid.clone()))?,
            contacts: storage.roster().load(id).await?.0,
            card: storage.vcards().get(id).await?,
            blocked: storage.blocking().list(id).await?,
            private: storage.private().all(id).await?,
            ..AccountData::default()
        };
        let (mut after, mut bytes): (Option<LogId>, usize) = (None, 0);
        data.nodes = self.load_nodes(found.jid.as_str(), &mut bytes).await?;
        loop {
            let rows = storage.log().undelivered(id.into(), after, MESSAGES_AT_ONCE).await?;
            let Some(last) = rows.last() else { break };
            after = Some(last.id);
            for row in rows {
                bytes += row.stanza.len();
                if bytes > PORTABLE_MAX_BYTES {
                    return Err(too_large());
                }
                let stanza = write::dated(&row.stanza, row.id.timestamp(), found.jid.domain());
                data.messages.push((row.peer, stanza));
            }
        }
        Ok(data)
    }
}

pub(super) fn too_large() -> OpsError {
    OpsError::Storage(StorageError::TooLarge {
        what: StaticText("the document, in bytes,"),
        limit: PORTABLE_MAX_BYTES,
    })
}

/// Parser limits for an imported document.
fn limits() -> Limits {
    Limits {
        stanza_bytes: PORTABLE_MAX_BYTES * 2,
        nodes: NODES_MAX,
        depth: PORTABLE_MAX_DEPTH,
        ..Limits::server()
    }
}

/// Namespace of the SCRAM keys (§4.3).
const SCRAM: &str = "urn:xmpp:pie:0#scram";

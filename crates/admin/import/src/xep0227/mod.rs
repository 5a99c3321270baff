//! XEP-0227: Portable Import/Export Format, version 1.1. Exports all data of an account as one document that other
//! servers can read, and reads such documents.
//!
//! | data | in the document | also imported |
//! |---|---|---|
//! | keys | `scram-credentials`; never a password | passwords, and ejabberd's older forms: `keys` |
//! | roster | `query` of `jabber:iq:roster`; open subscription requests as `presence` | |
//! | vCard, private XML | unchanged | the same data, if it is only in PEP: `pep` |
//! | PEP nodes (XEP-0163) | `pubsub`: settings and items of each node: `nodes` | |
//! | block list | `blocklist` of XEP-0191 | privacy lists that block addresses |
//! | offline messages | `offline-messages`, each with its time of arrival | |
//! | message archive | `archive`: `archive` | |
//!
//! `lenient` accepts the XML that other servers write. [`reader`] streams the accounts of a document from its files.

mod archive;
mod keys;
mod left_out;
mod lenient;
mod nodes;
mod pep;
mod read;
pub mod reader;
mod write;

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use protocol::{Jid, stream::Limits};
use storage::{AccountId, Credentials, Lock, LogId, RosterItem, Storage, StorageError};

pub use archive::{ArchivedMessage, id_at, read_archive, store_archive};
pub use keys::Keys;
pub use left_out::Omissions;
pub use lenient::{LenientXml, parse_leniently};
pub use nodes::{NodeData, load as load_nodes, store_node};
pub use ops::export::{PORTABLE_MAX_BYTES, too_large};
pub use read::{ParsedAccounts, document as read};

/// Upper limit for the nesting of a document. Its elements enclose stanzas that are as deep as a stream allows.
pub const PORTABLE_MAX_DEPTH: usize = Limits::server().depth + 16;
/// Upper limit for elements and texts in an imported document.
const NODES_MAX: usize = 1_000_000;
/// Messages read from the database at a time.
const MESSAGES_AT_ONCE: u32 = 200;

/// All data of an account.
#[derive(Debug, Default)]
pub struct AccountData {
    /// Localpart in prepared form (RFC 7622).
    pub local: String,
    /// SCRAM keys.
    pub credentials: Credentials,
    /// Password in plain text; only in imports.
    pub password: Option<String>,
    /// Whether the document had the name as the password, which is then left out; only in imports.
    pub has_name_as_password: bool,
    /// Lock of the account; only in imports.
    pub lock: Option<Lock>,
    /// The roster, with open subscription requests.
    pub contacts: Vec<RosterItem>,
    /// The vCard, as XML.
    pub card: Option<Vec<u8>>,
    /// The block list.
    pub blocked: Vec<String>,
    /// Name, namespace and XML.
    pub private: Vec<(String, String, Vec<u8>)>,
    /// PEP nodes.
    pub nodes: Vec<NodeData>,
    /// Bare JID of the sender, and the stanza.
    pub messages: Vec<(String, Vec<u8>)>,
    /// Message archive; only in imports.
    pub archive: Vec<ArchivedMessage>,
    /// Notes about data that is not imported.
    pub left_out: Omissions,
}

impl AccountData {
    /// Whether there is a password, or keys of one.
    #[must_use]
    pub fn has_password(&self) -> bool {
        self.password.is_some() || self.credentials != Credentials::default()
    }

    /// Whether the only keys are those of SCRAM-SHA-1.
    #[must_use]
    pub fn has_only_sha_1_keys(&self) -> bool {
        self.password.is_none() && self.credentials.sha1.is_some() && self.credentials.sha256.is_none()
    }
}

/// The parts of a document, in UTF-8.
pub type Parts = BoxStream<'static, Result<Vec<u8>, StorageError>>;

/// Whether a document has the keys of the account's password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordKeys {
    /// The user can log in at another server with the same password.
    Included,
    /// Nobody can guess the password with the document.
    LeftOut,
}

/// The document of an account; `None` if there is no such account. The archive is read while somebody reads the parts.
///
/// # Errors
/// If the data without the archive is larger than [`PORTABLE_MAX_BYTES`], or the database fails.
#[crate::boxed]
pub async fn export(
    storage: &Storage,
    account: AccountId,
    jid: &Jid,
    keys: PasswordKeys,
) -> Result<Option<Parts>, StorageError> {
    let Some(mut data) = load(storage, account, jid).await? else {
        return Ok(None);
    };
    if keys == PasswordKeys::LeftOut {
        data.credentials = Credentials::default();
    }
    let [start, end] = write::document(jid.domain(), &data);
    if start.len() > PORTABLE_MAX_BYTES {
        return Err(too_large());
    }
    let archive = archive::export(storage.clone(), account);
    let parts = stream::iter([Ok(start)]).chain(archive).chain(stream::iter([Ok(end)]));
    Ok(Some(parts.map_ok(String::into_bytes).boxed()))
}

async fn load(storage: &Storage, id: AccountId, jid: &Jid) -> Result<Option<AccountData>, StorageError> {
    let Some(credentials) = storage.accounts().credentials(id).await? else {
        return Ok(None);
    };
    let mut data = AccountData {
        local: jid.local().unwrap_or_default().to_owned(),
        credentials,
        contacts: storage.roster().load(id).await?.0,
        card: storage.vcards().get(id).await?,
        blocked: storage.blocking().list(id).await?,
        private: storage.private().all(id).await?,
        ..AccountData::default()
    };
    let (mut after, mut bytes): (Option<LogId>, usize) = (None, 0);
    data.nodes = nodes::load(storage, jid.as_str(), &mut bytes).await?;
    loop {
        let rows = storage.log().undelivered(id.into(), after, MESSAGES_AT_ONCE).await?;
        let Some(last) = rows.last() else { break };
        after = Some(last.id);
        for row in rows {
            bytes += row.stanza.len();
            if bytes > PORTABLE_MAX_BYTES {
                return Err(too_large());
            }
            let stanza = write::dated(&row.stanza, storage.clock().time_of(row.id), jid.domain());
            data.messages.push((row.peer, stanza));
        }
    }
    Ok(Some(data))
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

//! XEP-0227: Portable Import/Export Format, version 1.1.
//!
//! Exports all of an account's data as one document that other XMPP servers can read, and parses such documents.
//!
//! | Data | Exported as | Also accepted on import |
//! |---|---|---|
//! | credentials | `scram-credentials`, never a password | passwords and legacy ejabberd formats (see `keys`) |
//! | roster | `jabber:iq:roster` query, plus a `presence` per pending subscription request | |
//! | vCard, private XML | the stored XML | the PEP equivalents, as a fallback (see `pep`) |
//! | PEP nodes (XEP-0163) | `pubsub`, with each node's configuration and items (see `nodes`) | |
//! | blocklist | XEP-0191 `blocklist` | privacy lists that block JIDs |
//! | offline messages | `offline-messages`, stamped with their arrival times | |
//! | message archive | `archive` | |
//!
//! The `lenient` module normalizes the XML that other implementations write. The [`reader`] module reads a large export
//! from disk one account at a time.

mod archive;
mod keys;
mod lenient;
mod nodes;
mod omissions;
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
pub use lenient::{LenientXml, parse_leniently};
pub use nodes::{NodeData, load as load_nodes, store_node};
pub use omissions::Omissions;
pub use ops::export::{DOCUMENT_MAX_BYTES, too_large};
pub use read::{ParsedAccounts, parse_document as read};

/// Maximum nesting depth of a document, which must be able to wrap the deepest stanza that a stream allows.
pub const PORTABLE_MAX_DEPTH: usize = Limits::server().depth + 16;
/// Maximum number of element and text nodes in an imported document.
const MAX_XML_NODES: usize = 1_000_000;
/// Number of offline messages fetched per query.
const MESSAGES_PER_PAGE: u32 = 200;

/// All data that belongs to one account. Fields marked "import only" are left empty by an export.
#[derive(Debug, Default)]
pub struct AccountData {
    /// Localpart in prepared form (RFC 7622).
    pub localpart: String,
    /// SCRAM keys.
    pub credentials: Credentials,
    /// Plaintext password. Import only.
    pub password: Option<String>,
    /// Whether the password was discarded because it equaled the username. Import only.
    pub has_name_as_password: bool,
    /// Account lock. Import only.
    pub lock: Option<Lock>,
    /// The roster, including pending subscription requests.
    pub contacts: Vec<RosterItem>,
    /// The vCard, as XML.
    pub vcard: Option<Vec<u8>>,
    /// Blocked JIDs.
    pub blocked: Vec<String>,
    /// Private XML elements, as `(name, namespace, XML)`.
    pub private: Vec<(String, String, Vec<u8>)>,
    /// PEP nodes.
    pub nodes: Vec<NodeData>,
    /// Offline messages, as `(sender's bare JID, stanza)`.
    pub offline_messages: Vec<(String, Vec<u8>)>,
    /// Message archive. Import only.
    pub archive: Vec<ArchivedMessage>,
    /// Notes on the data that was skipped.
    pub omissions: Omissions,
}

impl AccountData {
    /// Returns whether the account has a password or SCRAM keys.
    #[must_use]
    pub fn has_password(&self) -> bool {
        self.password.is_some() || self.credentials != Credentials::default()
    }

    /// Returns whether SCRAM-SHA-1 keys are the account's only credential.
    #[must_use]
    pub fn has_only_sha_1_keys(&self) -> bool {
        self.password.is_none() && self.credentials.sha1.is_some() && self.credentials.sha256.is_none()
    }
}

/// A document, streamed as UTF-8 chunks.
pub type DocumentStream = BoxStream<'static, Result<Vec<u8>, StorageError>>;

/// Whether an export includes the account's SCRAM keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordKeys {
    /// The user can log in to the destination server with the same password.
    Included,
    /// The document cannot be used to brute-force the password.
    Omitted,
}

/// Exports an account, or returns `None` if it does not exist. The archive is read lazily as the stream is polled.
///
/// # Errors
/// Fails on a database error, or if the data excluding the archive exceeds [`DOCUMENT_MAX_BYTES`].
#[crate::boxed]
pub async fn export(
    storage: &Storage,
    account: AccountId,
    jid: &Jid,
    keys: PasswordKeys,
) -> Result<Option<DocumentStream>, StorageError> {
    let Some(mut data) = load_account(storage, account, jid).await? else {
        return Ok(None);
    };
    if keys == PasswordKeys::Omitted {
        data.credentials = Credentials::default();
    }
    let [start, end] = write::document(jid.domain(), &data);
    if start.len() > DOCUMENT_MAX_BYTES {
        return Err(too_large());
    }
    let archive = archive::export(storage.clone(), account);
    let chunks = stream::iter([Ok(start)]).chain(archive).chain(stream::iter([Ok(end)]));
    Ok(Some(chunks.map_ok(String::into_bytes).boxed()))
}

async fn load_account(storage: &Storage, id: AccountId, jid: &Jid) -> Result<Option<AccountData>, StorageError> {
    let Some(credentials) = storage.accounts().credentials(id).await? else {
        return Ok(None);
    };
    let mut data = AccountData {
        localpart: jid.local().unwrap_or_default().to_owned(),
        credentials,
        contacts: storage.roster().load(id).await?.0,
        vcard: storage.vcards().get(id).await?,
        blocked: storage.blocking().list(id).await?,
        private: storage.private_xml().all(id).await?,
        ..AccountData::default()
    };

    let mut after: Option<LogId> = None;
    let mut bytes: usize = 0;
    data.nodes = nodes::load(storage, jid.as_str(), &mut bytes).await?;
    loop {
        let rows = storage
            .log()
            .undelivered_messages(id.into(), after, MESSAGES_PER_PAGE)
            .await?;
        let Some(last) = rows.last() else { break };
        after = Some(last.id);
        for row in rows {
            bytes += row.stanza.len();
            if bytes > DOCUMENT_MAX_BYTES {
                return Err(too_large());
            }
            let stanza = write::with_delay_stamp(&row.stanza, storage.clock().id_to_time(row.id), jid.domain());
            data.offline_messages.push((row.peer, stanza));
        }
    }
    Ok(Some(data))
}

/// Returns the parser limits for an imported document.
fn parser_limits() -> Limits {
    Limits {
        stanza_bytes: DOCUMENT_MAX_BYTES * 2,
        nodes: MAX_XML_NODES,
        depth: PORTABLE_MAX_DEPTH,
        ..Limits::server()
    }
}

/// Namespace of the SCRAM keys (XEP-0227 §4.3).
const SCRAM_NS: &str = "urn:xmpp:pie:0#scram";

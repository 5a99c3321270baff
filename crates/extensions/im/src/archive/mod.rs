//! XEP-0313: Message Archive Management (MAM). Lets users retrieve the messages their account has sent and received.
//!
//! The archive is backed by the message log, the database table in which the router stores messages. This module
//! decides which messages to archive and dispatches MAM requests to its submodules:
//!
//! - `query`: paginated queries
//! - `search`: full-text search (XEP-0431)
//! - `preferences`: per-user archiving preferences (XEP-0441)
//! - `login`: archive metadata for Bind 2 (XEP-0386)
//! - `retraction`: tombstones for retracted messages (XEP-0424)
//! - `quota`: size quotas, including a separate one for strangers
//! - `rooms`: room archives
//!
//! The older namespaces share all of this. They differ only in how a response is written (see `mam::Version`).

mod login;
mod preferences;
pub(crate) mod query;
pub(crate) mod quota;
pub(crate) mod retraction;
pub(crate) mod rooms;
mod search;

use std::sync::Arc;

use protocol::{
    Condition, Element, ErrorType, Jid, Stanza, StanzaError, ns,
    xep::{
        full_text,
        mam::{self, Version},
        retraction::TOMBSTONES,
        stanza_id,
    },
};
use router::{
    Account, Contact, Context, Disco, Feature, IqPayload, IqResult, IqTarget, Profile, Providers, Request, Session,
    Xep, async_trait, incomplete_page_error, should_archive,
};
use storage::{ArchiveRule, LogDirection, LogId, LogOwner, StoredMessage, TextExtractor};

use query::Archive;
use quota::Quotas;
use retraction::Retractions;
pub use rooms::RoomArchives;

use crate::{ArchiveSettings, LiveSettings};

/// The MAM feature for account archives.
pub(crate) struct Archives {
    settings: LiveSettings,
    quotas: Arc<Quotas>,
    retractions: Arc<Retractions>,
    /// Limits concurrent page reads across both account and room archives.
    reads: base::limits::Budget<String>,
}

impl Archives {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            quotas: Quotas::new(settings),
            retractions: Retractions::new(),
            reads: query::read_budget(),
        })
    }
}

#[async_trait]
impl Feature for Archives {
    fn name(&self) -> &'static str {
        "archive"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[
            Xep(59, "1.0"),
            Xep(297, "1.0"),
            Xep(313, "1.1.3"),
            Xep(424, "0.4.2"),
            Xep(431, "0.2.0"),
            Xep(441, "0.2.0"),
        ]
    }

    fn disco(&self) -> Disco {
        const ALL: &[&str] = &[
            mam::EXTENDED,
            mam::GROUPCHAT_FIELD,
            ns::RETRACT,
            TOMBSTONES,
            ns::FULL_TEXT,
        ];
        Disco {
            is_disabled: !self.settings.load().archive.is_enabled,
            // COMPAT(Smack, 4.2): `isSupportedByServer` queries the host instead of the account.
            host: &Version::NAMESPACES,
            own_account: match self.settings.load().archive.has_full_text {
                true => ALL,
                false => &ALL[..ALL.len() - 1],
            },
            ..Disco::default()
        }
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        const PAYLOADS: &[IqPayload] = &[
            (IqTarget::OwnAccount, "query", Version::V0.namespace()),
            (IqTarget::OwnAccount, "query", Version::V1.namespace()),
            (IqTarget::OwnAccount, "query", Version::V2.namespace()),
            (IqTarget::OwnAccount, "prefs", Version::V0.namespace()),
            (IqTarget::OwnAccount, "prefs", Version::V1.namespace()),
            (IqTarget::OwnAccount, "prefs", Version::V2.namespace()),
            (IqTarget::OwnAccount, "metadata", Version::V2.namespace()),
        ];
        PAYLOADS
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let settings = self.settings.load().archive.clone();
        let (true, Some(account)) = (settings.is_enabled, &request.account) else {
            return Err(Condition::ServiceUnavailable.into());
        };
        let version = Version::of(&request.payload)?;
        match (request.payload.name.as_str(), request.is_set()) {
            ("prefs", true) => preferences::set(request, account).await,
            ("prefs", false) => preferences::get(request, account, settings.default).await,
            ("metadata", false) => metadata(&settings, request, account).await,
            ("query", true) => query(&settings, request, account).await,
            ("query", false) => Ok(Some(mam::query_form(version, settings.has_full_text))),
            _ => Err(Condition::BadRequest.into()),
        }
    }

    async fn on_bind2(&self, cx: &Context, session: &Arc<Session>, request: &Element) -> Option<Element> {
        let settings = self.settings.load().archive.clone();
        match settings.is_enabled && !session.account.is_anonymous {
            true => login::on_bind(&settings, cx, session, request).await,
            false => None,
        }
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.archive = Some(self);
    }
}

impl router::Archive for Archives {
    fn should_archive(&self, account: &Account, message: &Stanza, direction: LogDirection) -> bool {
        let settings = self.settings.load();
        let settings = &settings.archive;
        if !settings.is_enabled || !should_archive(message) {
            return false;
        }
        let other = match direction {
            LogDirection::Received => &message.from,
            LogDirection::Sent => &message.to,
        };
        let other = other.as_ref().unwrap_or(&account.jid);
        let preferences = account.loaded_profile().map(Profile::archive_preferences);
        let preferences = preferences.as_ref().and_then(|preferences| preferences.as_deref());
        let per_jid_override =
            preferences.and_then(|preferences| preferences.explicit_preference(other.as_str(), other.bare_str()));
        let rule = preferences.map_or(settings.default, |preferences| preferences.default);
        per_jid_override.unwrap_or_else(|| match rule {
            ArchiveRule::Always => true,
            ArchiveRule::Never => false,
            ArchiveRule::Roster => is_contact(account, other),
        })
    }

    fn message_archived(&self, cx: &Context, account: &Account, message: &Stanza, row: LogId, is_stranger: bool) {
        let owner = account.id.into();
        self.quotas
            .add(cx, owner, Some(&account.jid), message.size(), is_stranger);
        self.retractions.add(cx, account, message, row);
    }

    fn stranger_recorded(&self, cx: &Context, host: storage::HostId, message: &Stanza) {
        let owner = LogOwner::Host(host);
        self.quotas.add(cx, owner, None, message.size(), true);
    }
}

/// Returns whether `other` is in the account's roster or is the account itself.
fn is_contact(account: &Account, other: &Jid) -> bool {
    let bare = other.bare_str();
    let group_subscription = account.shared_subscription(bare);
    let is_listed = |contact: &Contact| contact.listed;
    bare == account.jid.as_str()
        || group_subscription.to
        || group_subscription.from
        || account
            .loaded_profile()
            .is_some_and(|profile| profile.contacts().get(bare).is_some_and(is_listed))
}

/// Creates a reader for an account or room archive. The callback converts a row to the message sent to clients.
fn archive_reader<'a>(
    settings: &ArchiveSettings,
    owner: LogOwner,
    row_to_message: &'a (dyn Fn(&StoredMessage) -> Option<Stanza> + Send + Sync),
) -> Archive<'a> {
    Archive {
        owner,
        last_message: None,
        max_page_size: settings.max_page_size,
        extract_text: settings
            .has_full_text
            .then_some(full_text::searchable_text as TextExtractor),
        row_to_message,
    }
}

/// Returns the maximum page size for `session`, capped at a quarter of its inbox capacity.
fn max_page_size(settings: &ArchiveSettings, session: &Session) -> u32 {
    let space = u32::try_from(session.inbox.capacity() / 4).unwrap_or(u32::MAX);
    settings.max_page_size.min(space)
}

/// Sends the client a page of its archive, after waiting for its inbox to drain enough to hold the results.
async fn query(settings: &ArchiveSettings, request: &Request, account: &Account) -> IqResult {
    let Some(session) = &request.sender_session else {
        return Err(Condition::ServiceUnavailable.into());
    };
    let permit = session.inbox.reserve_response(request.stanza.size()).await;
    let _permit = permit.ok_or_else(slow_client_error)?;

    let row_to_message = |row: &StoredMessage| {
        read_message(account, row).inspect(|message| request.cx.tracer().trace_fetched(session, message, row.id))
    };
    let mut archive = archive_reader(settings, account.id.into(), &row_to_message);
    archive.max_page_size = max_page_size(settings, session);
    let page = archive.query(&request.cx, &account.jid, &request.payload).await?;
    if session.has_moved() {
        return Ok(leave_to_retransmission(request));
    }
    // Offline delivery has not started for this session, so remember which undelivered messages it has already read.
    if !session.accepts_messages() {
        session.record_archive_reads(page.undelivered);
    }

    let send = |stanza: Stanza| {
        let stanza = stanza.from(account.jid.clone()).to(session.jid.clone());
        request.cx.try_send_to_session(session, stanza)
    };
    if !page.fin.version.ends_with_message() {
        return match page.results.into_iter().all(send) {
            true => Ok(Some(page.fin.to_element())),
            false => Err(incomplete_page_error()),
        };
    }

    request.mark_response_sent();
    let is_acknowledged = request.cx.try_send_to_session(session, request.stanza.result(None));
    let is_sent = is_acknowledged && page.results.into_iter().all(send);
    send(final_message(&page.fin, is_sent));
    Ok(None)
}

/// Builds the message that ends a `urn:xmpp:mam:0` page, which is an error unless every result was sent.
fn final_message(fin: &mam::Fin, is_sent: bool) -> Stanza {
    match is_sent {
        true => fin.to_message(),
        false => fin.to_error_message(&incomplete_page_error()),
    }
}

/// Returns the IDs and timestamps of the archive's first and last messages (XEP-0313 §5).
async fn metadata(settings: &ArchiveSettings, request: &Request, account: &Account) -> IqResult {
    let ends = archive_reader(settings, account.id.into(), &|_| None)
        .ends(&request.cx, Some(request.from()))
        .await
        .map_err(|error| request.cx.unavailable("reading an archive", &error))?;
    if request
        .sender_session
        .as_ref()
        .is_some_and(|session| session.has_moved())
    {
        return Ok(leave_to_retransmission(request));
    }
    Ok(Some(Archive::metadata(&request.cx, ends)))
}

/// Suppresses the response to a read whose session has moved to another node.
///
/// The read no longer waited for peers to route to that session, so its result could leave a gap. The request has not
/// been acknowledged, and the client resends it to the new node (XEP-0198 §5).
fn leave_to_retransmission(request: &Request) -> Option<Element> {
    request.mark_response_sent();
    None
}

/// Returns the error for a client that sends queries faster than it reads the results.
fn slow_client_error() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "the client must read pending stanzas first",
    )
    .with_type(ErrorType::Wait)
}

/// Parses a stored message. The archive ID is omitted because the enclosing `<result/>` carries it.
fn read_message(account: &Account, row: &StoredMessage) -> Option<Stanza> {
    let mut message = Stanza::parse(&row.stanza)
        .inspect_err(|error| tracing::error!(target: "archive", id = %row.id, ?error, "failed to parse stored message"))
        .ok()?;
    // An imported message may still carry a stanza ID from the account's previous server.
    stanza_id::strip(&mut message, &account.jid);
    Some(message)
}

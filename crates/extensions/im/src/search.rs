//! XEP-0055: Jabber Search. Lets local users find each other by username or by the names in their vCards.
//!
//! Search is available at both the host's own JID and `search.<host>`. Clients written for Openfire look only for the
//! separate service, and expect its short search form.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{
    Condition, Element, IqType, Jid, Kind, StanzaError, ns,
    xep::{
        disco::{Identity, Info, Item, Items},
        search::{Search as SearchRequest, UserFields, search_form, short_search_form},
    },
};
use pubsub::Pubsub;
use router::{
    Context, Disco, Feature, IqPayload, IqResult, IqTarget, Registration, Request, RoutingState, Service, Session,
    Trust, Xep, async_trait,
};
use storage::{UserSearchQuery, UserSearchResult, WithoutVcard};

use crate::{LiveSettings, contact::audience::may_read_vcard};

/// Maximum number of users in a response.
const MAX_RESULTS: u32 = 50;

/// Maximum number of matches whose visibility is checked per search.
const MAX_CHECKED_MATCHES: usize = 200;

/// Rate limit cost of one search, in bytes.
const SEARCH_COST: usize = 16 * 1024;

/// Prefix added to a host's domain to form the service's domain.
const PREFIX: &str = "search.";

/// Display name shown in service discovery.
const NAME: &str = "User search";

/// Handles searches addressed to a host, and registers each host's search service.
pub(crate) struct Search {
    directory: Arc<UserDirectory>,
    /// The service's registrations, keyed by domain.
    registrations: Mutex<HashMap<String, Registration>>,
}

impl Search {
    pub(crate) fn new(settings: &LiveSettings, pubsub: &Arc<Pubsub>) -> Arc<Self> {
        let directory = UserDirectory {
            settings: settings.clone(),
            pubsub: pubsub.clone(),
        };
        Arc::new(Self {
            directory: Arc::new(directory),
            registrations: Mutex::default(),
        })
    }

    fn is_enabled(&self) -> bool {
        self.directory.settings.load().search.is_enabled
    }
}

#[async_trait]
impl Feature for Search {
    fn name(&self) -> &'static str {
        "search"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(55, "1.3")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::Host, "query", ns::SEARCH)]
    }

    fn disco(&self) -> Disco {
        Disco {
            is_disabled: !self.is_enabled(),
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        if !self.is_enabled() {
            return Err(Condition::ServiceUnavailable.into());
        }
        let host = request.stanza.to.as_ref().map_or("", Jid::domain);
        let searcher = Searcher::authorize(&request.cx, request.from(), request.sender_session.as_deref(), host)?;
        Ok(Some(match request.is_set() {
            true => self.directory.search(&searcher, &request.payload).await?,
            false => search_form(),
        }))
    }

    async fn settings_changed(&self, cx: &Context) {
        let mut registrations = self.registrations.lock();
        let domains: Vec<String> = if self.is_enabled() {
            let hosts = cx.hosts().list().into_iter();
            hosts.map(|host| format!("{PREFIX}{host}")).collect()
        } else {
            Vec::new()
        };

        // An external component may claim `search.<host>`, which displaces this service. Drop the displaced
        // registrations, and register any domain that is free again.
        let services: HashMap<_, _> = cx.services().into_iter().collect();
        let is_ours = |domain: &String| services.get(domain).is_some_and(|service| service.is_fallback());
        registrations.retain(|domain, _| domains.contains(domain) && is_ours(domain));
        for domain in domains.iter().filter(|domain| !services.contains_key(*domain)) {
            let registration = cx.register(domain, self.directory.clone()).ok();
            registrations.extend(registration.map(|registration| (domain.clone(), registration)));
        }
    }
}

/// The search service, shared by all hosts.
struct UserDirectory {
    settings: LiveSettings,
    /// Checks access to the PEP nodes that vCards mirror.
    pubsub: Arc<Pubsub>,
}

#[async_trait]
impl Service for UserDirectory {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let is_get = match flow.stanza.kind {
            Kind::Iq(kind) if kind.is_request() => kind == IqType::Get,
            // Drop unsolicited IQ responses (RFC 6120 §8.2.3) and ignore presence.
            Kind::Iq(_) | Kind::Presence(_) => return Ok(()),
            Kind::Message(_) => return Err(Condition::ServiceUnavailable.into()),
        };
        let stanza = &flow.stanza;
        let (Some(from), Some(to), Some(payload)) = (&stanza.from, &stanza.to, stanza.children.first()) else {
            return Err(Condition::BadRequest.into());
        };
        let host = to
            .as_str()
            .strip_prefix(PREFIX)
            .filter(|host| cx.hosts().contains(host));
        let host = host.ok_or(Condition::ServiceUnavailable)?;

        let response = match (payload.name(), payload.ns()) {
            ("query", ns::DISCO_INFO | ns::DISCO_ITEMS) if payload.attr("node").is_some() => {
                return Err(Condition::ItemNotFound.into());
            }
            ("query", ns::DISCO_INFO) if is_get => info(),
            ("query", ns::DISCO_ITEMS) if is_get => Items::default().to_element(),
            ("query", ns::SEARCH) => {
                let searcher = Searcher::authorize(cx, from, flow.sender_session.map(Arc::as_ref), host)?;
                match is_get {
                    true => short_search_form(),
                    false => self.search(&searcher, &payload.to_element()).await?,
                }
            }
            _ => return Err(Condition::ServiceUnavailable.into()),
        };
        cx.send(stanza.result(Some(&response))).await;
        Ok(())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        if domain.strip_prefix(PREFIX) != Some(host) {
            return None;
        }
        Some(Item {
            jid: Jid::from_parts(None, domain, None).ok()?,
            node: None,
            name: Some(NAME.to_owned()),
        })
    }

    fn is_fallback(&self) -> bool {
        true
    }

    fn needs_certificate(&self) -> bool {
        false
    }
}

impl UserDirectory {
    /// Runs a search and returns the matching users that are visible to `searcher`.
    async fn search(&self, searcher: &Searcher<'_>, payload: &Element) -> Result<Element, StanzaError> {
        let request = SearchRequest::parse(payload)?;
        let cx = searcher.cx;
        let host = cx.hosts().id(searcher.host).ok_or(Condition::ServiceUnavailable)?;
        if let Some(session) = searcher.session {
            session.add_cost(SEARCH_COST);
        }

        let query = searcher.query(&request).await?;
        let vcards = cx.storage().vcards();
        let mut found = Vec::<(Jid, UserFields)>::new();
        let mut checked = 0;
        let mut last = None;
        while found.len() < MAX_RESULTS as usize && checked < MAX_CHECKED_MATCHES {
            let page = vcards.search(host, &query, last, MAX_RESULTS).await;
            let page = page.map_err(|error| cx.unavailable("searching for users", &error))?;
            last = page.last().map(|user| user.account);
            let is_last_page = page.len() < MAX_RESULTS as usize;
            checked += page.len();
            for user in page {
                if let Some(jid) = self.visible_jid(searcher, &user).await? {
                    found.push((jid, user.names));
                }
            }
            if is_last_page {
                break;
            }
        }
        found.truncate(MAX_RESULTS as usize);
        Ok(request.results(&found))
    }

    /// Returns the user's JID if `searcher` is allowed to read their vCard, whether or not they have one.
    async fn visible_jid(&self, searcher: &Searcher<'_>, user: &UserSearchResult) -> Result<Option<Jid>, StanzaError> {
        let Searcher { cx, jid: reader, .. } = *searcher;
        let unavailable = |error| cx.unavailable("looking up an account", &error);
        let Ok(jid) = Jid::from_parts(Some(&user.localpart), searcher.host, None) else {
            return Ok(None);
        };
        let Some(account) = cx.find_account(&jid).await.map_err(unavailable)? else {
            return Ok(None);
        };
        let profile = account.profile(cx.storage()).await.map_err(unavailable)?;
        let audience = self.settings.load().vcard.audience;
        let is_shown = !profile.blocked().matches(reader) && may_read_vcard(&account, audience, reader);
        Ok((is_shown && self.pubsub.may_read_profile(cx, reader, &account).await?).then_some(jid))
    }
}

/// A requester who is authorized to search a host's accounts.
struct Searcher<'a> {
    cx: &'a Context,
    jid: &'a Jid,
    /// `None` for a component or a sender that an administrator has marked as trusted.
    session: Option<&'a Session>,
    host: &'a str,
}

impl<'a> Searcher<'a> {
    /// Authorizes a requester, rejecting guests and untrusted remote users.
    fn authorize(
        cx: &'a Context,
        jid: &'a Jid,
        session: Option<&'a Session>,
        host: &'a str,
    ) -> Result<Self, StanzaError> {
        let may_search = match session {
            Some(session) => !session.account.is_anonymous,
            // Exclude rooms, which relay their occupants' requests.
            None => cx.trust_policy().trust_for_server(jid) == Trust::Trusted && !cx.trust_policy().is_relay(jid),
        };
        let rejection =
            || StanzaError::with_text(Condition::Forbidden, "only registered users of this server may search");
        may_search
            .then_some(Self { cx, jid, session, host })
            .ok_or_else(rejection)
    }

    /// Builds the database query for a search request.
    async fn query(&self, request: &SearchRequest) -> Result<UserSearchQuery, StanzaError> {
        let [localpart, name, email] = request.any_of.clone();
        // Users sometimes enter a complete JID instead of a username.
        let domain = format!("@{}", self.host);
        let localpart = localpart.map(|text| text.to_lowercase().trim_end_matches(&domain).to_owned());
        let mut texts = localpart.iter().chain(&request.all_of);
        let exact_name = texts.find(|text| !text.is_empty()).cloned();
        // Users without a vCard have not published anything, so a spammer must not be able to list them just by
        // registering. New accounts find them only by exact username, and users of other hosts not at all.
        let without_vcard = match self.session.map(|session| &session.account) {
            Some(account) if account.jid.domain() != self.host => WithoutVcard::Hidden,
            Some(account) if self.is_new_account(account).await? => WithoutVcard::Named(exact_name.unwrap_or_default()),
            _ => WithoutVcard::Shown,
        };
        Ok(UserSearchQuery {
            names: request.all_of.clone(),
            any_of: [localpart, name, email],
            without_vcard,
        })
    }

    async fn is_new_account(&self, account: &router::Account) -> Result<bool, StanzaError> {
        let is_new = self.cx.is_new_account(account).await;
        is_new.map_err(|error| self.cx.unavailable("looking up an account", &error))
    }
}

fn info() -> Element {
    let info = Info {
        identities: vec![Identity::new("directory", "user", NAME)],
        features: [ns::DISCO_INFO, ns::DISCO_ITEMS, ns::SEARCH]
            .map(str::to_owned)
            .to_vec(),
        ..Info::default()
    };
    info.to_element()
}

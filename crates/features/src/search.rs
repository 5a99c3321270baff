//! XEP-0055: Jabber Search. Users of this server find each other by the names in their vCards.

use std::sync::Arc;

use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::search::{Names, Search as Wanted, search_form},
};
use pubsub::Pubsub;
use router::{Answer, Feature, IqPayload, Request, Session, To, Xep, async_trait};
use storage::FoundPerson;

use crate::{LiveSettings, contact::audience::may_read_vcard};

/// People in one answer.
const RESULTS_MAX: u32 = 50;

/// People whose names match and of whom it is checked whether the searcher may see them.
const CHECKED_MAX: usize = 200;

/// Cost of one search against the sender's rate limit, in bytes.
const SEARCH_COST: usize = 16 * 1024;

/// Answers searches at the server's address.
pub(crate) struct Search {
    settings: LiveSettings,
    /// The nodes of which vCards are copies.
    pubsub: Arc<Pubsub>,
}

impl Search {
    pub(crate) fn new(settings: &LiveSettings, pubsub: &Arc<Pubsub>) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            pubsub: pubsub.clone(),
        })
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

    fn answers(&self) -> &'static [IqPayload] {
        &[(To::Host, "query", ns::SEARCH)]
    }

    fn is_announced(&self) -> bool {
        self.settings.load().search.is_enabled
    }

    async fn answer(&self, request: &Request) -> Answer {
        if !self.is_announced() {
            return Err(Condition::ServiceUnavailable.into());
        }
        let Some(searcher) = request.sender.as_ref().filter(|sender| !sender.account.is_anonymous) else {
            return Err(StanzaError::with_text(
                Condition::Forbidden,
                "only users with an account here may search",
            ));
        };
        if !request.is_set() {
            return Ok(Some(search_form()));
        }
        let wanted = Wanted::parse(&request.payload)?;
        let found = self.find(request, searcher, &wanted.texts).await?;
        Ok(Some(wanted.results(&found)))
    }
}

impl Search {
    /// Finds people whom the searcher may see.
    async fn find(
        &self,
        request: &Request,
        searcher: &Session,
        texts: &Names,
    ) -> Result<Vec<(Jid, Names)>, StanzaError> {
        let cx = &request.cx;
        let domain = request.stanza.to.as_ref().map_or("", Jid::domain);
        let Some(host) = cx.hosts().id(domain) else {
            return Ok(Vec::new());
        };
        searcher.add_cost(SEARCH_COST);
        let vcards = cx.storage().vcards();
        let (mut found, mut checked, mut last) = (Vec::new(), 0, None);
        while found.len() < RESULTS_MAX as usize && checked < CHECKED_MAX {
            let page = vcards.search(host, texts, last, RESULTS_MAX).await;
            let page = page.map_err(|error| cx.unavailable("searching for people", &error))?;
            last = page.last().map(|person| person.account);
            if last.is_none() {
                break;
            }
            checked += page.len();
            for person in page {
                if let Some(jid) = self.shown_to(request, searcher, &person, domain).await? {
                    found.push((jid, person.names));
                }
            }
        }
        found.truncate(RESULTS_MAX as usize);
        Ok(found)
    }

    /// Address of a person, if the searcher may read the vCard.
    async fn shown_to(
        &self,
        request: &Request,
        searcher: &Session,
        person: &FoundPerson,
        domain: &str,
    ) -> Result<Option<Jid>, StanzaError> {
        let cx = &request.cx;
        let unavailable = |error| cx.unavailable("looking up an account", &error);
        let Ok(jid) = Jid::from_parts(Some(&person.localpart), domain, None) else {
            return Ok(None);
        };
        let Some(account) = cx.find_account(&jid).await.map_err(unavailable)? else {
            return Ok(None);
        };
        let profile = account.profile(cx.storage()).await.map_err(unavailable)?;
        let audience = self.settings.load().vcard.audience;
        let is_shown = !profile.blocked().matches(&searcher.jid) && may_read_vcard(&account, audience, &searcher.jid);
        Ok((is_shown && self.pubsub.shows_names(request, &account).await?).then_some(jid))
    }
}

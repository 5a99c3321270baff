//! Decisions. Rules come before hooks. Those of owners come before those of a host's administrators, and each of these
//! lists can refuse.

use std::{
    cell::OnceCell,
    pin::Pin,
    sync::{Arc, OnceLock, atomic::Ordering},
};

use auth::{Attempt, Refusal, Screening};
use foldhash::HashMap;
use protocol::{
    Child, Condition, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    xep::http_upload,
};
use router::{Policy, Router, Session, Trust, async_trait, content_of, is_news};

use crate::{
    Action, Effect, HookFile, HookQuestion, Integrations,
    hook::Hook,
    loaded::Counts,
    table::{Case, Party, Set, Table},
    texts, words,
};

/// All rules, or all hooks.
pub(crate) struct Lists<T> {
    pub(crate) of_owners: Table<T>,
    /// Those that the administrators of a host have set.
    pub(crate) of_hosts: HashMap<String, Table<T>>,
}

/// A rule that is applied.
pub(crate) struct Rule {
    /// `None` if it only counts.
    pub(crate) effect: Option<Effect>,
    pub(crate) text: String,
    pub(crate) counts: Arc<Counts>,
}

/// The rules of one list that mask something.
type Masks<'a> = Vec<(&'a Table<Rule>, Set)>;

impl<T> Default for Lists<T> {
    fn default() -> Self {
        let (of_owners, of_hosts) = Default::default();
        Self { of_owners, of_hosts }
    }
}

impl<T> Lists<T> {
    fn may_have(&self, action: Action) -> bool {
        self.of_owners.has(action) || !self.of_hosts.is_empty()
    }

    fn of(&self, case: &Case<'_>) -> impl Iterator<Item = &Table<T>> + use<'_, T> {
        let other = case.to.map(|to| to.host).filter(|host| *host != case.from.host);
        let of_hosts = [Some(case.from.host), other].map(|host| self.of_hosts.get(host?));
        std::iter::once(&self.of_owners).chain(of_hosts.into_iter().flatten())
    }
}

impl Lists<Rule> {
    /// Applies the rules. `is_counted` is false for what nobody has written, such as a typing notification.
    fn apply(
        &self,
        case: &Case<'_>,
        texts: impl Fn() -> Vec<String>,
        is_counted: impl Fn() -> bool,
    ) -> Result<Masks<'_>, Refusal> {
        let (known, mut masks) = (OnceCell::new(), Vec::new());
        for table in self.of(case) {
            let mut masking = Set::default();
            for (entry, rule) in table.matching(case, || known.get_or_init(&texts)) {
                if is_counted() {
                    rule.counts.add_hit();
                }
                match rule.effect {
                    Some(Effect::Refuse) => return Err(refusal(&rule.text)),
                    Some(Effect::Allow) => break,
                    Some(Effect::Mask) => masking.insert(entry),
                    None => {}
                }
            }
            masks.extend((!masking.is_empty()).then_some((table, masking)));
        }
        Ok(masks)
    }
}

impl Lists<Hook> {
    fn matching(&self, case: &Case<'_>, texts: impl Fn() -> Vec<String>) -> Vec<&Hook> {
        let known = OnceLock::new();
        let hooks = self
            .of(case)
            .flat_map(|table| table.matching(case, || known.get_or_init(&texts)));
        hooks.map(|(_, hook)| hook).collect()
    }
}

impl Integrations {
    /// The case of a stanza, if `lists` may have something for it.
    fn case_of<'a, T>(lists: &Lists<T>, router: &Router, stanza: &'a Stanza) -> Option<Case<'a>> {
        let (from, to) = stanza.from.as_ref().zip(stanza.to.as_ref())?;
        let action = action_of(router, stanza, to).filter(|action| lists.may_have(*action))?;
        // Notes to oneself are private, and the copies of a multicast are decided one by one.
        let is_to_other = from.bare_str() != to.bare_str() && !is_host(router, to);
        is_to_other.then(|| case_between(router, action, from, to))
    }

    /// Decides about a case without a stanza, whose only text is `name`.
    async fn decide(
        &self,
        case: Case<'_>,
        name: &str,
        question: impl FnOnce() -> HookQuestion,
        origin: &str,
    ) -> Result<(), Refusal> {
        let (loaded, texts) = (self.loaded.load_full(), || vec![name.to_owned()]);
        loaded.rules.apply(&case, texts, || true)?;
        let question = question();
        for hook in loaded.hooks.matching(&case, texts) {
            hook.ask(&question, origin).await?;
        }
        Ok(())
    }

    pub(crate) fn has_policy(&self) -> bool {
        self.has_policy.load(Ordering::Acquire)
    }
}

#[async_trait]
impl Policy for Integrations {
    fn apply_rules(&self, router: &Router, stanza: &mut Stanza) -> Result<(), StanzaError> {
        if !self.has_policy() {
            return Ok(());
        }
        let loaded = self.loaded.load();
        let Some(case) = Self::case_of(&loaded.rules, router, stanza) else {
            return Ok(());
        };
        match loaded
            .rules
            .apply(&case, || texts_of(case.action, stanza), || is_written(stanza))
        {
            Ok(masks) => {
                for (table, masking) in masks {
                    texts::rewrite(stanza, |text| masked(text, table, masking));
                }
            }
            // Its recipient waits for it, but not for the text that it repeats.
            Err(_) if stanza.kind.is_error() => stanza.children.retain(|child| child.is("error", ns::CLIENT)),
            Err(refusal) => return Err(stanza_error(refusal)),
        }
        Ok(())
    }

    fn has_hooks(&self, router: &Router, stanza: &Stanza) -> bool {
        if !self.has_policy() {
            return false;
        }
        let hooks = &self.loaded.load().hooks;
        // The copies of a multicast may have hooks.
        let is_multicast =
            || stanza.has("addresses", ns::ADDRESSES) && stanza.to.as_ref().is_some_and(|to| is_host(router, to));
        match Self::case_of(hooks, router, stanza) {
            Some(case) => is_written(stanza) && !hooks.matching(&case, || texts_of(case.action, stanza)).is_empty(),
            None => is_multicast(),
        }
    }

    async fn ask_hooks(
        &self,
        router: &Router,
        stanza: &mut Stanza,
        client: Option<&Session>,
    ) -> Result<(), StanzaError> {
        let (loaded, original) = (self.loaded.load_full(), stanza.clone());
        let Some(case) = Self::case_of(&loaded.hooks, router, &original) else {
            return Ok(());
        };
        let origin = origin_of(router, case.from.jid);
        for hook in loaded.hooks.matching(&case, || texts_of(case.action, &original)) {
            let question = HookQuestion {
                ip: client
                    .map(|it| it.address().ip().to_canonical())
                    .filter(|ip| !ip.is_unspecified()),
                software: client.and_then(|it| it.client.software.as_deref()).map(str::to_owned),
                file: file_of(stanza),
                content: (case.action == Action::Message).then(|| content_of(stanza)),
                ..question(&case)
            };
            let body = hook.ask(&question, origin).await.map_err(stanza_error)?;
            if let Some(body) = body.filter(|_| case.action == Action::Message) {
                texts::replace_body(stanza, &body);
            }
        }
        Ok(())
    }

    fn check_passed_on(&self, router: &Router, stanza: &Stanza, to: &Jid) -> Result<(), StanzaError> {
        let is_message = self.has_policy() && action_of(router, stanza, to) == Some(Action::Message);
        let Some(from) = stanza.from.as_ref().filter(|_| is_message) else {
            return Ok(());
        };
        let (loaded, case) = (self.loaded.load(), case_between(router, Action::Message, from, to));
        match loaded.rules.apply(&case, || texts::of(stanza), || is_written(stanza)) {
            Ok(masks) if masks.is_empty() => Ok(()),
            Ok(_) => Err(stanza_error(refusal(""))),
            Err(refusal) => Err(stanza_error(refusal)),
        }
    }

    fn check_occupant(&self, router: &Router, user: &Jid, occupant: &Jid) -> Result<(), StanzaError> {
        let (loaded, case) = (
            self.loaded.load(),
            case_between(router, Action::RoomEntry, user, occupant),
        );
        let nickname = || Vec::from_iter(occupant.resource().map(str::to_owned));
        loaded
            .rules
            .apply(&case, nickname, || true)
            .map(drop)
            .map_err(stanza_error)
    }

    async fn check_new_room(&self, router: &Router, creator: &Jid, room: &Jid) -> Result<(), StanzaError> {
        let case = case_between(router, Action::RoomCreation, creator, room);
        let ip = router
            .directory()
            .find(creator)
            .map(|session| session.address().ip().to_canonical());
        let question = || HookQuestion { ip, ..question(&case) };
        let decided = self.decide(
            case,
            room.local().unwrap_or_default(),
            question,
            origin_of(router, creator),
        );
        decided.await.map_err(stanza_error)
    }
}

impl Screening for Integrations {
    fn screen<'a>(&'a self, attempt: Attempt<'a>) -> Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send + 'a>> {
        if !self.has_policy() {
            return Box::pin(std::future::ready(Ok(())));
        }
        Box::pin(async move {
            let (jid, ip) = (attempt.jid, attempt.address.to_canonical());
            let case = Case {
                action: attempt.mechanism.map_or(Action::Registration, |_| Action::Login),
                from: Party {
                    jid,
                    host: jid.domain(),
                    is_local: true,
                },
                to: None,
                ip: Some(ip),
            };
            let question = || HookQuestion {
                software: attempt.software.map(str::to_owned),
                mechanism: attempt.mechanism,
                ..question(&case)
            };
            // Anybody can invent the name of a guest or of a new account.
            let origin = match attempt.mechanism {
                None | Some("ANONYMOUS") => transport::client_network(ip).to_string(),
                Some(_) => jid.to_string(),
            };
            self.decide(case, jid.local().unwrap_or_default(), question, &origin)
                .await
        })
    }
}

fn action_of(router: &Router, stanza: &Stanza, to: &Jid) -> Option<Action> {
    // A call or the offer of a file needs no message before it.
    let is_offer = |payload: &Child| match payload.name() {
        "jingle" => payload
            .attr("action")
            .is_some_and(|action| action == "session-initiate"),
        name => name == "si",
    };
    match stanza.kind {
        Kind::Message(MessageType::Error) => stanza.has("body", ns::CLIENT).then_some(Action::Message),
        Kind::Message(_) => Some(Action::Message),
        Kind::Presence(PresenceType::Subscribe) => Some(Action::ContactRequest),
        Kind::Presence(PresenceType::Available) if stanza.has("x", ns::MUC) => Some(Action::RoomEntry),
        Kind::Iq(IqType::Set) if stanza.children.iter().any(is_offer) => Some(Action::Message),
        Kind::Iq(IqType::Get) if stanza.has("request", ns::HTTP_UPLOAD) && router.services().is_local(to.domain()) => {
            Some(Action::Upload)
        }
        _ => None,
    }
}

/// Whether somebody has caused a stanza on purpose. Typing notifications, receipts and errors are no hits of a rule, and no
/// hook is asked about them.
fn is_written(stanza: &Stanza) -> bool {
    !matches!(stanza.kind, Kind::Message(_)) || is_news(stanza)
}

fn is_host(router: &Router, address: &Jid) -> bool {
    address.local().is_none() && router.hosts().contains(address.domain())
}

fn case_between<'a>(router: &Router, action: Action, from: &'a Jid, to: &'a Jid) -> Case<'a> {
    let party = |jid: &'a Jid| {
        let host = router.host_of(jid);
        let is_local = !host.is_empty() || router.services().is_local(jid.domain());
        Party { jid, host, is_local }
    };
    let (from, to) = (party(from), Some(party(to)));
    Case {
        action,
        from,
        to,
        ip: None,
    }
}

/// The party that has a share of a hook. The users of a gateway have one each.
fn origin_of<'a>(router: &Router, sender: &'a Jid) -> &'a str {
    match router.trust_of_server(sender) {
        Trust::Trusted => sender.bare_str(),
        _ => router.origin(sender),
    }
}

/// The texts in which words and links are looked for.
fn texts_of(action: Action, stanza: &Stanza) -> Vec<String> {
    match action {
        Action::Upload => Vec::from_iter(file_of(stanza).map(|file| file.name)),
        Action::RoomEntry => Vec::from_iter(stanza.to.as_ref().and_then(Jid::resource).map(str::to_owned)),
        _ => texts::of(stanza),
    }
}

fn file_of(stanza: &Stanza) -> Option<HookFile> {
    let request = stanza.find("request", ns::HTTP_UPLOAD)?.to_element();
    let request = http_upload::Request::parse(&request).ok()?;
    Some(HookFile {
        name: request.filename,
        media_type: request.content_type,
        bytes: request.size,
    })
}

fn question(case: &Case<'_>) -> HookQuestion {
    HookQuestion {
        action: case.action,
        from: case.from.jid.to_string(),
        to: case
            .to
            .filter(|_| case.action != Action::Upload)
            .map(|to| to.jid.to_string()),
        ip: case.ip,
        software: None,
        mechanism: None,
        file: None,
        content: None,
    }
}

/// A text with an asterisk for each character that these rules mask, so that references to its parts stay right
/// (XEP-0426). `None` if there is none.
fn masked(text: &str, table: &Table<Rule>, rules: Set) -> Option<String> {
    let mut is_masked = vec![false; text.len()];
    table.find_in(text, rules, |_, bytes| is_masked[bytes].fill(true));
    words::widen(text, &mut is_masked);
    let shown = |(position, character): (usize, char)| if is_masked[position] { '*' } else { character };
    is_masked
        .contains(&true)
        .then(|| text.char_indices().map(shown).collect())
}

/// A refusal with the text of an administrator or of a program. It may be empty.
pub(crate) fn refusal(text: &str) -> Refusal {
    monitoring::POLICY_REFUSALS.increment();
    let text = if text.is_empty() {
        "the rules of this server do not allow this"
    } else {
        text
    };
    Refusal {
        text: text.to_owned(),
        is_temporary: false,
    }
}

fn stanza_error(refusal: Refusal) -> StanzaError {
    let kind = if refusal.is_temporary {
        ErrorType::Wait
    } else {
        ErrorType::Cancel
    };
    StanzaError::with_text(Condition::PolicyViolation, refusal.text).of_type(kind)
}

//! Decides whether an action, such as a login or a message, is allowed.
//!
//! Rules are evaluated locally and run first. Policy hooks then ask external services over HTTP. Both are grouped into
//! tables by who configured them: the table of the server's owners is consulted before those of the host
//! administrators, and any table can reject the action.

use std::{
    borrow::Cow,
    cell::OnceCell,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
};

use auth::{LoginAttempt, PolicyRejection, Screening};
use base::hash::HashMap;
use protocol::{
    Child, Condition, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    xep::http_upload,
};
use router::{
    ContentBarrier, Policy, Router, Session, StanzaView, Trust, async_trait, extract_content, replace_body,
    rewrite_texts,
};

use crate::{
    Action, Effect, HookFile, HookRequest, Integrations,
    hook::Hook,
    loaded::Counters,
    table::{Attempt, EntrySet, Party, Table},
    words,
};

/// All rules or all hooks, grouped by who configured them.
pub(crate) struct Tables<T> {
    /// Entries configured by the server's owners.
    pub(crate) owners: Table<T>,
    /// Entries configured by host administrators.
    pub(crate) by_host: HashMap<String, Table<T>>,
}

/// An active rule.
pub(crate) struct Rule {
    /// `None` for a count-only rule, which records how often it matches (its hits) but has no effect.
    pub(crate) effect: Option<Effect>,
    /// Explanation shown to a rejected user.
    pub(crate) text: String,
    pub(crate) counters: Arc<Counters>,
}

/// The matching rules that replace words or links with asterisks, grouped by table.
type Masks<'a> = Vec<(&'a Table<Rule>, EntrySet)>;

impl<T> Default for Tables<T> {
    fn default() -> Self {
        let (owners, by_host) = Default::default();
        Self { owners, by_host }
    }
}

impl<T> Tables<T> {
    fn may_match(&self, action: Action) -> bool {
        self.owners.has_action(action) || !self.by_host.is_empty()
    }

    /// Returns the tables that apply to `attempt`, in evaluation order.
    fn applicable_to(&self, attempt: &Attempt<'_>) -> impl Iterator<Item = &Table<T>> + use<'_, T> {
        let other = attempt.to.map(|to| to.host).filter(|host| *host != attempt.from.host);
        let host_tables = [Some(attempt.from.host), other].map(|host| self.by_host.get(host?));
        std::iter::once(&self.owners).chain(host_tables.into_iter().flatten())
    }
}

impl Tables<Rule> {
    /// Applies the rules to `attempt`, and returns the masking rules that matched or a rejection.
    ///
    /// `texts` supplies the strings to search for words and links, and is only called if needed. `is_counted` returns
    /// `false` for automatic stanzas such as chat states, which do not count as hits.
    fn apply<'t>(
        &self,
        attempt: &Attempt<'_>,
        texts: impl Fn() -> Cow<'t, [String]>,
        is_counted: impl Fn() -> bool,
    ) -> Result<Masks<'_>, PolicyRejection> {
        let cached_texts = OnceCell::new();
        let mut masks = Vec::new();
        for table in self.applicable_to(attempt) {
            let mut masking = EntrySet::default();
            for (entry, rule) in table.matching(attempt, || cached_texts.get_or_init(&texts)) {
                if is_counted() {
                    rule.counters.add_hit();
                }
                match rule.effect {
                    Some(Effect::Reject) => return Err(policy_rejection(&rule.text)),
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

impl Tables<Hook> {
    fn matching<'t>(&self, attempt: &Attempt<'_>, texts: impl Fn() -> Cow<'t, [String]>) -> Vec<&Hook> {
        let cached_texts = OnceCell::new();
        let hooks = self
            .applicable_to(attempt)
            .flat_map(|table| table.matching(attempt, || cached_texts.get_or_init(&texts)));
        hooks.map(|(_, hook)| hook).collect()
    }

    /// Returns the hook calls to make for a stanza, in order.
    ///
    /// `addressed` describes the stanza as it was sent. If a room will pass it on, for example as an invitation,
    /// `relayed` has one attempt per final recipient. A hook that matches a final recipient is called for that user
    /// instead of the room, so it sees each delivery once.
    fn calls_for<'c>(
        &self,
        addressed: Attempt<'c>,
        relayed: &[Attempt<'c>],
        view: &StanzaView<'_>,
    ) -> Vec<(&Hook, Attempt<'c>)> {
        let mut calls = Vec::new();
        for attempt in relayed {
            for hook in self.matching(attempt, || searchable_texts(attempt.action, view)) {
                calls.push((hook, *attempt));
            }
        }
        for hook in self.matching(&addressed, || searchable_texts(addressed.action, view)) {
            if !calls.iter().any(|(called, _)| std::ptr::eq(*called, hook)) {
                calls.push((hook, addressed));
            }
        }
        calls
    }
}

impl Integrations {
    /// Describes the action that a stanza attempts, or returns `None` if no entry in `tables` can apply to it.
    fn stanza_attempt<'a, T>(tables: &Tables<T>, router: &Router, view: &'a StanzaView<'_>) -> Option<Attempt<'a>> {
        let (from, to) = view.author().zip(view.recipient())?;
        let action = classify_action(router, view, to).filter(|action| tables.may_match(*action))?;
        // Notes to self are private, and multicast copies are evaluated individually.
        let is_to_other = from.bare_str() != to.bare_str() && !is_host(router, to);
        is_to_other.then(|| attempt_between(router, action, from, to))
    }

    /// Evaluates an attempt that has no stanza. Word conditions are matched against `name`.
    async fn evaluate(
        &self,
        attempt: Attempt<'_>,
        name: &str,
        request: impl FnOnce() -> HookRequest,
        origin: &str,
    ) -> Result<(), PolicyRejection> {
        let snapshot = self.snapshot.load_full();
        let texts = || Cow::from(vec![name.to_owned()]);
        snapshot.rules.apply(&attempt, texts, || true)?;
        let request = request();
        for hook in snapshot.hooks.matching(&attempt, texts) {
            hook.call(&request, origin).await?;
        }
        Ok(())
    }

    pub(crate) fn has_policy(&self) -> bool {
        self.has_policy.load(Ordering::Acquire)
    }
}

#[async_trait]
impl Policy for Integrations {
    fn apply_rules(&self, router: &Router, view: &StanzaView<'_>) -> Result<Option<Stanza>, StanzaError> {
        if !self.has_policy() {
            return Ok(None);
        }
        let snapshot = self.snapshot.load();
        let Some(attempt) = Self::stanza_attempt(&snapshot.rules, router, view) else {
            return Ok(None);
        };
        let masks = snapshot.rules.apply(
            &attempt,
            || searchable_texts(attempt.action, view),
            || is_user_initiated(view),
        );
        let mut rewritten = None;
        for (table, masking) in masks.map_err(stanza_error)? {
            let stanza = rewritten.get_or_insert_with(|| view.stanza().clone());
            rewrite_texts(stanza, |text| mask_matches(text, table, masking));
        }
        Ok(rewritten)
    }

    fn has_hooks(&self, router: &Router, view: &StanzaView<'_>) -> bool {
        if !self.has_policy() {
            return false;
        }
        let hooks = &self.snapshot.load().hooks;
        let stanza = view.stanza();
        let Some(attempt) = Self::stanza_attempt(hooks, router, view) else {
            // Hooks may match the individual copies of a multicast.
            return stanza.has("addresses", ns::ADDRESSES) && view.recipient().is_some_and(|to| is_host(router, to));
        };
        // If a room will relay this message, its final recipient is not known yet, so any hook for this sender may
        // match. Checking the owners' table is enough, because only owners can configure message hooks.
        let may_match_later = attempt.action == Action::Message
            && stanza.kind != Kind::Message(MessageType::Groupchat)
            && view.recipient().is_some_and(|to| router.trust_policy().is_relay(to))
            && hooks.owners.matches_sender(&attempt);
        (may_match_later
            || !hooks
                .matching(&attempt, || searchable_texts(attempt.action, view))
                .is_empty())
            && is_user_initiated(view)
    }

    async fn call_hooks(
        &self,
        router: &Router,
        view: &StanzaView<'_>,
        relayed_to: &[Jid],
        client: Option<&Session>,
    ) -> Result<Option<Stanza>, StanzaError> {
        let snapshot = self.snapshot.load_full();
        let (Some(addressed), true) = (
            Self::stanza_attempt(&snapshot.hooks, router, view),
            is_user_initiated(view),
        ) else {
            return Ok(None);
        };
        let author = addressed.from.jid;
        let mut relayed = Vec::new();
        for to in relayed_to {
            relayed.push(attempt_between(router, addressed.action, author, to));
        }

        let origin = quota_key(router, author);
        let mut rewritten: Option<Stanza> = None;
        for (hook, attempt) in snapshot.hooks.calls_for(addressed, &relayed, view) {
            let stanza = rewritten.as_ref().unwrap_or(view.stanza());
            let request = HookRequest {
                ip: client
                    .map(|session| session.address().ip().to_canonical())
                    .filter(|ip| !ip.is_unspecified()),
                software: client
                    .and_then(|session| session.client.software.as_deref())
                    .map(str::to_owned),
                file: parse_upload(stanza),
                content: (attempt.action == Action::Message).then(|| extract_content(stanza)),
                ..hook_request(&attempt)
            };
            let body = hook.call(&request, origin).await.map_err(stanza_error)?;
            if let (Some(body), Action::Message) = (body, attempt.action) {
                replace_body(rewritten.get_or_insert_with(|| view.stanza().clone()), &body);
            }
        }
        Ok(rewritten)
    }

    fn check_relayed(&self, router: &Router, view: &StanzaView<'_>) -> Result<(), StanzaError> {
        let Some((from, to)) = view.author().zip(view.recipient()) else {
            return Ok(());
        };
        if !self.has_policy() || classify_action(router, view, to) != Some(Action::Message) {
            return Ok(());
        }
        let snapshot = self.snapshot.load();
        let attempt = attempt_between(router, Action::Message, from, to);
        match snapshot.rules.apply(
            &attempt,
            || searchable_texts(attempt.action, view),
            || is_user_initiated(view),
        ) {
            Ok(masks) if masks.is_empty() => Ok(()),
            Ok(_) => Err(stanza_error(policy_rejection(""))),
            Err(rejection) => Err(stanza_error(rejection)),
        }
    }

    fn check_occupant(&self, router: &Router, user: &Jid, occupant: &Jid) -> Result<(), StanzaError> {
        let snapshot = self.snapshot.load();
        let attempt = attempt_between(router, Action::RoomJoin, user, occupant);
        let nickname = || Cow::from(Vec::from_iter(occupant.resource().map(str::to_owned)));
        snapshot
            .rules
            .apply(&attempt, nickname, || true)
            .map(drop)
            .map_err(stanza_error)
    }

    async fn check_new_room(&self, router: &Router, creator: &Jid, room: &Jid) -> Result<(), StanzaError> {
        let attempt = attempt_between(router, Action::RoomCreation, creator, room);
        let ip = router
            .directory()
            .find(creator)
            .map(|session| session.address().ip().to_canonical());
        let build_request = || HookRequest {
            ip,
            ..hook_request(&attempt)
        };
        let evaluation = self.evaluate(
            attempt,
            room.local().unwrap_or_default(),
            build_request,
            quota_key(router, creator),
        );
        evaluation.await.map_err(stanza_error)
    }
}

#[async_trait]
impl Screening for Integrations {
    async fn screen_login(&self, login: LoginAttempt<'_>) -> Result<(), PolicyRejection> {
        if !self.has_policy() {
            return Ok(());
        }
        let snapshot = self.snapshot.load_full();
        let attempt = client_attempt(Action::Login, login.jid, login.address);
        let hooks = login_hooks(&snapshot.rules, &snapshot.hooks, &attempt, &login)?;
        let request = HookRequest {
            software: login.software.map(str::to_owned),
            mechanism: login.mechanism,
            entry_point: Some(login.entry_point),
            ..hook_request(&attempt)
        };
        // Anyone can obtain a fresh guest JID, so guests are keyed by network instead.
        let origin = match login.mechanism {
            Some("ANONYMOUS") => transport::client_network(login.address).to_string(),
            _ => login.jid.to_string(),
        };
        for hook in hooks {
            hook.call(&request, &origin).await?;
        }
        Ok(())
    }

    async fn screen_registration(&self, jid: &Jid, address: IpAddr) -> Result<(), PolicyRejection> {
        if !self.has_policy() {
            return Ok(());
        }
        let attempt = client_attempt(Action::Registration, jid, address);
        let origin = transport::client_network(address).to_string();
        self.evaluate(
            attempt,
            jid.local().unwrap_or_default(),
            || hook_request(&attempt),
            &origin,
        )
        .await
    }
}

/// Applies the rules to a login and returns the hooks that must also approve it.
fn login_hooks<'a>(
    rules: &Tables<Rule>,
    hooks: &'a Tables<Hook>,
    attempt: &Attempt<'_>,
    login: &LoginAttempt<'_>,
) -> Result<Vec<&'a Hook>, PolicyRejection> {
    let name = [login.jid.local().unwrap_or_default().to_owned()];
    // Administrative logins are subject only to the owners' table, which comes first.
    let table_count = if login.is_admin_login { 1 } else { usize::MAX };
    for table in rules.applicable_to(attempt).take(table_count) {
        for (_, rule) in table.matching(attempt, || name.as_slice()) {
            // Requests authenticated by cookie or token count as hits only when rejected.
            if login.calls_hooks || matches!(rule.effect, Some(Effect::Reject)) {
                rule.counters.add_hit();
            }
            match rule.effect {
                Some(Effect::Reject) => return Err(policy_rejection(&rule.text)),
                Some(Effect::Allow) => break,
                Some(Effect::Mask) | None => {}
            }
        }
    }

    let mut matching = Vec::new();
    if login.calls_hooks {
        for table in hooks.applicable_to(attempt).take(table_count) {
            matching.extend(table.matching(attempt, || name.as_slice()).map(|(_, hook)| hook));
        }
    }
    Ok(matching)
}

fn client_attempt(action: Action, jid: &Jid, address: IpAddr) -> Attempt<'_> {
    Attempt {
        action,
        from: Party {
            jid,
            host: jid.domain(),
            is_local: true,
        },
        to: None,
        ip: Some(address.to_canonical()),
    }
}

fn classify_action(router: &Router, view: &StanzaView<'_>, to: &Jid) -> Option<Action> {
    let stanza = view.stanza();
    // Calls and file offers can arrive without a preceding message, so treat them as messages.
    let is_offer = |payload: &Child| match payload.name() {
        "jingle" => payload
            .attr("action")
            .is_some_and(|action| action == "session-initiate"),
        name => name == "si",
    };
    match stanza.kind {
        Kind::Message(_) => Some(Action::Message),
        Kind::Presence(PresenceType::Subscribe) => Some(Action::ContactRequest),
        Kind::Presence(PresenceType::Subscribed | PresenceType::Unsubscribe | PresenceType::Unsubscribed) => {
            stanza.has("status", ns::CLIENT).then_some(Action::Message)
        }
        Kind::Presence(PresenceType::Available) if stanza.has("x", ns::MUC) => Some(Action::RoomJoin),
        Kind::Iq(IqType::Set) if stanza.children.iter().any(is_offer) => Some(Action::Message),
        Kind::Iq(IqType::Get)
            if stanza.children.iter().any(http_upload::is_request) && router.services().is_local(to.domain()) =>
        {
            Some(Action::Upload)
        }
        _ => None,
    }
}

/// Returns whether a user sent the stanza deliberately. Chat states, receipts and errors without text neither count as
/// rule hits nor trigger hooks.
fn is_user_initiated(view: &StanzaView<'_>) -> bool {
    !matches!(view.stanza().kind, Kind::Message(_)) || view.meets_threshold(ContentBarrier::Policy)
}

fn is_host(router: &Router, jid: &Jid) -> bool {
    jid.local().is_none() && router.hosts().contains(jid.domain())
}

fn attempt_between<'a>(router: &Router, action: Action, from: &'a Jid, to: &'a Jid) -> Attempt<'a> {
    let party = |jid: &'a Jid| {
        let host = router.message_events().owning_host(jid);
        let is_local = !host.is_empty() || router.services().is_local(jid.domain());
        Party { jid, host, is_local }
    };
    let from = party(from);
    let to = Some(party(to));
    Attempt {
        action,
        from,
        to,
        ip: None,
    }
}

/// Returns the key for a sender's quota of in-flight hook requests. Trusted senders are keyed by bare JID, so that the
/// users of a gateway do not share one quota.
fn quota_key<'a>(router: &Router, sender: &'a Jid) -> &'a str {
    match router.trust_policy().trust_for_server(sender) {
        Trust::Trusted => sender.bare_str(),
        _ => router.trust_policy().origin(sender),
    }
}

/// Returns the strings to search for words and links.
fn searchable_texts<'v>(action: Action, view: &'v StanzaView<'_>) -> Cow<'v, [String]> {
    match action {
        Action::Upload => Vec::from_iter(parse_upload(view.stanza()).map(|file| file.name)).into(),
        Action::RoomJoin => Vec::from_iter(view.recipient().and_then(Jid::resource).map(str::to_owned)).into(),
        _ => view.texts().into(),
    }
}

fn parse_upload(stanza: &Stanza) -> Option<HookFile> {
    let request = stanza.children.iter().find(|child| http_upload::is_request(child))?;
    let request = http_upload::Request::parse(&request.to_element()).ok()?;
    Some(HookFile {
        name: request.filename,
        media_type: request.content_type,
        bytes: request.size,
    })
}

fn hook_request(attempt: &Attempt<'_>) -> HookRequest {
    HookRequest {
        action: attempt.action,
        from: attempt.from.jid.to_string(),
        to: match attempt.to {
            Some(to) if attempt.action != Action::Upload => Some(to.jid.to_string()),
            _ => None,
        },
        ip: attempt.ip,
        software: None,
        mechanism: None,
        entry_point: None,
        file: None,
        content: None,
    }
}

/// Replaces each character matched by `rules` with an asterisk, preserving character offsets (XEP-0426). Returns `None`
/// if nothing matched.
fn mask_matches(text: &str, table: &Table<Rule>, rules: EntrySet) -> Option<String> {
    let mut is_masked = vec![false; text.len()];
    table.find_in(text, rules, |_, bytes| is_masked[bytes].fill(true));
    words::expand_to_whole_words(text, &mut is_masked);
    let shown = |(position, character): (usize, char)| if is_masked[position] { '*' } else { character };
    is_masked
        .contains(&true)
        .then(|| text.char_indices().map(shown).collect())
}

/// Builds a rejection with the explanation from a rule or hook, or a generic one if `text` is empty.
pub(crate) fn policy_rejection(text: &str) -> PolicyRejection {
    base::metrics::POLICY_REJECTIONS.increment();
    let text = if text.is_empty() {
        "this server's rules do not allow this"
    } else {
        text
    };
    PolicyRejection {
        text: text.to_owned(),
        is_temporary: false,
    }
}

fn stanza_error(rejection: PolicyRejection) -> StanzaError {
    let kind = if rejection.is_temporary {
        ErrorType::Wait
    } else {
        ErrorType::Cancel
    };
    StanzaError::with_text(Condition::PolicyViolation, rejection.text).with_type(kind)
}

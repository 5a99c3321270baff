//! Stricter limits for new accounts and guests (anonymous logins), both of which are cheap for spammers to obtain.
//!
//! A self-registered account counts as new for its first few days. Guests get a fresh JID at every login, so all guests
//! from one IP address share a quota. Usage is counted in the database and is therefore cluster-wide. Established
//! accounts incur no overhead.

use std::{sync::Arc, time::Duration};

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Element, ErrorType, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use router::{
    Account, Accounts, ContentBarrier, Core, Hosts, NewAccountLimits, Router, RoutingState, Services, Session,
    StanzaView, TrustPolicy, Verdict, database_stanza_error, should_store, with_database_timeout,
};
use storage::{NewAccountCharge, Storage, StorageError};

use crate::SenderStats;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = storage::days(1);
const ROOMS_PER_DAY: u32 = 3;
const UPLOAD_BYTES_PER_DAY: u32 = 100 * 1024 * 1024;
/// Maximum number of already admitted recipients to cache per account. The rest are looked up in the database.
const MAX_CACHED_RECIPIENTS: usize = 256;
/// Bytes charged against the client's rate limit for each database query.
const QUERY_COST: usize = 2048;

pub(crate) const RECIPIENTS: Limit = Limit {
    name: "young_recipients",
    subject: "New non-contact recipients per hour",
    unit: Unit::Count,
    bounds: &[(
        "new account, or all guests from one IP address",
        Bound::Property("registration.new_account_max_recipients"),
    )],
    when_exceeded: "The stanza is rejected unless the recipient wrote first. Receipts are counted separately.",
};

pub(crate) const ROOMS: Limit = Limit {
    name: "young_rooms",
    subject: "Rooms created per day",
    unit: Unit::Count,
    bounds: &[("new account", Bound::Fixed(ROOMS_PER_DAY as usize))],
    when_exceeded: "The room is not created.",
};

pub(crate) const UPLOADS: Limit = Limit {
    name: "young_uploads",
    subject: "Uploads per day",
    unit: Unit::Bytes,
    bounds: &[("new account", Bound::Fixed(UPLOAD_BYTES_PER_DAY as usize))],
    when_exceeded: "The upload is rejected.",
};

/// Enforces quotas for new accounts and guests.
pub struct NewAccountQuotas {
    storage: Storage,
    hosts: Arc<Hosts>,
    services: Arc<Services>,
    accounts: Arc<Accounts>,
    trust_policy: Arc<TrustPolicy>,
    senders: Arc<SenderStats>,
}

impl NewAccountQuotas {
    pub(crate) fn new(core: &Core, senders: &Arc<SenderStats>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            trust_policy: core.trust_policy.clone(),
            senders: senders.clone(),
        }
    }

    /// Routing stage that limits how many new recipients a new account or guest may write to per hour.
    pub fn limit_recipients<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let Some(sender) = flow.sender_session else {
            return Verdict::Continue;
        };
        let Some(limits) = self.accounts.new_account_limits(&sender.account) else {
            return Verdict::Continue;
        };
        Verdict::wait(async move {
            self.count_new_recipients(sender, &limits, &flow.stanza).await?;
            Ok(true)
        })
    }

    /// Charges a stanza's first-time, non-contact recipients against the quota.
    ///
    /// Only a presence subscription, which needs the other party's consent, makes a recipient a contact here. A plain
    /// roster entry does not, because a spammer could add anyone to their own roster.
    ///
    /// # Errors
    /// Returns `policy-violation` if the quota is exceeded.
    async fn count_new_recipients(
        &self,
        sender: &Session,
        limits: &NewAccountLimits,
        stanza: &Stanza,
    ) -> Result<(), StanzaError> {
        let account = &sender.account;
        let is_contact = |bare: &str| {
            bare == account.jid.as_str() || account.can_see_presence(bare) || account.shares_presence_with(bare)
        };
        let is_service = |to: &Jid| to.local().is_none() && self.services.is_local(to.domain());
        let is_auto_reply = is_automatic(stanza);
        // A recipient that was admitted only for an automatic reply must be charged again for a real message.
        let is_already_admitted = |to: &Jid| {
            (limits.counted_recipients.lock().get(to.as_str()))
                .is_some_and(|auto_replies_only| is_auto_reply || !auto_replies_only)
        };

        let recipients = self.recipients(stanza);
        for to in &recipients {
            if is_contact(to.bare_str()) || is_service(to) || is_already_admitted(to) {
                continue;
            }
            sender.add_cost(QUERY_COST);
            let within_quota = with_database_timeout(self.count_recipient(sender, limits, to, is_auto_reply)).await;
            if !within_quota.map_err(|error| database_stanza_error("counting a new recipient", &error))? {
                let account_kind = if account.is_anonymous { "guests" } else { "new accounts" };
                let max = limits.recipients_per_hour;
                let text = format!("{account_kind} can write to at most {max} new addresses per hour; try again later");
                return Err(self.reject(account, &RECIPIENTS, text));
            }
        }
        Ok(())
    }

    /// Charges one recipient against the quota, returning `false` if it is exhausted.
    ///
    /// Automatic replies are counted separately, so that strangers cannot drain an account's quota by writing to it.
    async fn count_recipient(
        &self,
        sender: &Session,
        limits: &NewAccountLimits,
        to: &Jid,
        is_auto_reply: bool,
    ) -> Result<bool, StorageError> {
        let account = &sender.account;
        let quota = match limits.guest_ip {
            Some(client) => format!("{} guests {client}", RECIPIENTS.name),
            None => quota_key(account, &RECIPIENTS),
        };
        let quota = if is_auto_reply {
            format!("{quota} answers")
        } else {
            quota
        };
        let charge = NewAccountCharge {
            quota: &quota,
            target: to.as_str(),
            amount: 1,
            max: limits.recipients_per_hour.into(),
            period: HOUR,
        };
        if self.recipient_wrote_first(sender, to).await?
            || self.storage.accounts().charge_new_account_quota(&charge).await?
        {
            let mut known = limits.counted_recipients.lock();
            if known.len() >= MAX_CACHED_RECIPIENTS {
                known.clear();
            }
            known.insert(to.as_str().into(), is_auto_reply);
            return Ok(true);
        }
        // An administrator may have lifted the limits since login.
        let is_lifted = !account.is_anonymous && !self.accounts.is_new_account(account).await?;
        if is_lifted {
            account.set_new_account_limits(None);
        }
        Ok(is_lifted)
    }

    /// Returns whether `to` started the conversation, meaning that the sender's archive contains a message from them.
    /// Always returns `false` for a room, because its occupants share a bare JID and a message from one would vouch for
    /// all.
    async fn recipient_wrote_first(&self, sender: &Session, to: &Jid) -> Result<bool, StorageError> {
        let is_room = self.trust_policy.is_relay(to)
            || sender
                .directed_recipients()
                .iter()
                .any(|room| room.bare_str() == to.bare_str());
        if is_room || sender.account.is_anonymous {
            return Ok(false);
        }
        let log = self.storage.log();
        log.has_received_from(sender.account.id.into(), to.bare_str()).await
    }

    /// Returns the JIDs that will see the stanza or a notification it triggers.
    fn recipients(&self, stanza: &Stanza) -> Vec<Jid> {
        let Some(to) = &stanza.to else {
            return indirect_recipients(stanza);
        };
        let direct = match stanza.kind {
            Kind::Message(_)
                if is_automatic(stanza) && !should_store(stanza) && !StanzaView::new(stanza).is_visible() =>
            {
                None
            }
            // Keep the full JID so that each room occupant counts separately. Any remote domain may host rooms.
            Kind::Message(_) if !self.hosts.contains(to.domain()) => Some(to.clone()),
            Kind::Message(_) | Kind::Presence(PresenceType::Available | PresenceType::Subscribe) => Some(to.to_bare()),
            Kind::Presence(_) | Kind::Iq(_) => None,
        };
        direct.into_iter().chain(indirect_recipients(stanza)).collect()
    }

    /// Charges `amount` against a new account's daily quota. Returns `false` if the total would exceed `max`.
    async fn charge_daily_quota(
        &self,
        account: &Account,
        limit: &Limit,
        amount: u64,
        max: u32,
    ) -> Result<bool, StanzaError> {
        let charge = NewAccountCharge {
            quota: &quota_key(account, limit),
            target: &base::random::hex_id(),
            amount: i64::try_from(amount).unwrap_or(i64::MAX),
            max: max.into(),
            period: DAY,
        };
        let accounts = self.storage.accounts();
        let within_quota = async {
            Ok(!self.accounts.is_new_account(account).await? || accounts.charge_new_account_quota(&charge).await?)
        };
        let within_quota = with_database_timeout(within_quota).await;
        within_quota.map_err(|error| database_stanza_error("checking new-account limits", &error))
    }

    fn reject(&self, account: &Account, limit: &'static Limit, text: String) -> StanzaError {
        limit.count_rejection();
        self.senders.record_violation(&account.jid, limit);
        StanzaError::with_text(Condition::PolicyViolation, text).with_type(ErrorType::Wait)
    }

    /// Counts a room that an account is about to create.
    ///
    /// # Errors
    /// Returns `policy-violation` if a new account has reached its daily room quota.
    pub(crate) async fn charge_room(&self, account: &Account) -> Result<(), StanzaError> {
        if self.charge_daily_quota(account, &ROOMS, 1, ROOMS_PER_DAY).await? {
            return Ok(());
        }
        let text = format!("new accounts can create at most {ROOMS_PER_DAY} rooms per day; try again tomorrow");
        Err(self.reject(account, &ROOMS, text))
    }

    /// Counts a file of size `bytes` that an account is about to upload.
    ///
    /// # Errors
    /// Returns `policy-violation` if a new account would exceed its daily upload quota.
    pub async fn charge_upload(&self, account: &Account, bytes: u64) -> Result<(), StanzaError> {
        if self
            .charge_daily_quota(account, &UPLOADS, bytes, UPLOAD_BYTES_PER_DAY)
            .await?
        {
            return Ok(());
        }
        let mebibytes = UPLOAD_BYTES_PER_DAY >> 20;
        let text = format!(
            "new accounts can upload at most {mebibytes} MiB per day; send a smaller file or try again tomorrow"
        );
        Err(self.reject(account, &UPLOADS, text))
    }
}

fn quota_key(account: &Account, limit: &Limit) -> String {
    format!("{} account {}", limit.name, account.id.get())
}

/// Returns whether the stanza is a message that clients send automatically, such as a receipt or a bounce.
fn is_automatic(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Error) => true,
        Kind::Message(_) => !StanzaView::new(stanza).meets_threshold(ContentBarrier::NewAccountQuota),
        Kind::Presence(_) | Kind::Iq(_) => false,
    }
}

/// Returns the JIDs that a room or PubSub node will notify as a result of `stanza`: invitees (XEP-0045 §7.8.2), new
/// members (§9.3) and new subscribers (XEP-0060 §8.8.2).
fn indirect_recipients(stanza: &Stanza) -> Vec<Jid> {
    let namespaces: &[&str] = match stanza.kind {
        Kind::Message(_) => &[ns::MUC_USER],
        Kind::Iq(IqType::Set) => &[ns::MUC_ADMIN, ns::PUBSUB_OWNER],
        Kind::Iq(_) | Kind::Presence(_) => &[],
    };
    let notified_jid = |element: &Element| {
        let target = match element.name.as_str() {
            "invite" | "decline" => element.get("to"),
            // Bans and removals are not counted, because they are how a room owner fends off abuse.
            "item" if !matches!(element.get("affiliation"), Some("outcast" | "none")) => element.get("jid"),
            "subscription" if element.get("subscription") != Some("none") => element.get("jid"),
            _ => None,
        };
        target?.parse::<Jid>().ok().map(|jid| jid.to_bare())
    };
    let mut recipients = Vec::new();
    for child in stanza.children.iter().filter(|child| namespaces.contains(&child.ns())) {
        for element in child.to_element().elements() {
            recipients.extend([element].into_iter().chain(element.elements()).filter_map(notified_jid));
        }
    }
    recipients
}

//! Room creation: permissions, quotas and reserved room JIDs (XEP-0045 §10.1.1).

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, StanzaError, xep::muc::Affiliation};
use router::Context;
use storage::{HostId, Role, RoomId, RoomService};

use crate::{
    affiliations::{AffiliationEntry, Affiliations},
    config::Config,
    persist::{self, LoadedRoom},
    room::no_such_room,
    room_events,
    service::Shared,
    settings::{CreationPolicy, Settings},
    state::RoomState,
    trust_level::is_limited_by_domain,
};

pub(crate) const ROOMS_PER_CREATOR: Limit = Limit {
    name: "muc_created",
    subject: "Rooms per creator",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Property("muc.rooms_per_creator"))],
    when_exceeded: "The room is not created. Administrators and trusted senders are exempt.",
};

/// A room that has just been inserted into the database.
pub(crate) struct NewRoom {
    pub(crate) id: RoomId,
    pub(crate) state: RoomState,
}

/// Creates a room owned by `creator`. The room is locked until it is configured.
///
/// # Errors
/// Returns `not-allowed` if the user may not create rooms, `gone` if the room JID is reserved, and
/// `resource-constraint` if the user has created too many rooms.
pub(crate) async fn create(cx: &Context, shared: &Shared, jid: &Jid, creator: &Jid) -> Result<NewRoom, StanzaError> {
    let settings = shared.settings.load_full();
    let service = shared.service_at(cx, jid.domain()).ok_or_else(no_such_room)?;
    let (is_admin, reservation) = tokio::join!(
        is_administrator(cx, service.host, creator),
        check_reservation(cx, service.clone(), jid, creator, &settings),
    );
    let is_admin = is_admin?;
    let account = cx.find_account(&creator.to_bare()).await;
    let account = account.map_err(|error| cx.unavailable("looking up an account", &error))?;
    // Guests get a new JID at each login and would evade any quota, so they do not count as local users.
    let account = account.filter(|account| !account.is_anonymous);
    let additional_services = cx.hosts().room_services();
    let may_create = match settings.creation {
        _ if additional_services
            .get(jid.domain())
            .is_some_and(|(_, config)| config.is_restricted) =>
        {
            false
        }
        CreationPolicy::Everybody => true,
        CreationPolicy::LocalUsers => account.is_some(),
        CreationPolicy::Administrators => is_admin,
    };
    if !may_create && !is_admin && !is_allowlisted(creator, &settings) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "you may not create rooms here",
        ));
    }

    reservation?;
    cx.check_new_room(creator, jid).await?;
    let is_trusted = cx.trust_policy().is_allowlisted(creator) || cx.trust_policy().is_component(creator);
    if is_admin || is_trusted {
        return insert(cx, service, jid, creator, &settings).await;
    }

    check_quota(cx, creator, 1, &settings).await?;
    if let Some(account) = &account {
        cx.count_room_creation(account).await?;
    }
    let new_room = insert(cx, service, jid, creator, &settings).await?;
    // Check again, since the user may have created other rooms concurrently.
    if let Err(error) = check_quota(cx, creator, 0, &settings).await {
        roll_back(cx, &new_room).await;
        return Err(error);
    }
    Ok(new_room)
}

async fn roll_back(cx: &Context, new_room: &NewRoom) {
    let event = room_events::room_destroyed(cx, &new_room.state.jid);
    if let Err(error) = cx
        .storage()
        .rooms()
        .with_events(event)
        .destroy(new_room.id, false, None)
        .await
    {
        // The periodic cleanup deletes empty temporary rooms.
        tracing::warn!(
            target: "muc", room = %new_room.state.jid, %error,
            "failed to delete new room; it will be cleaned up later"
        );
    }
}

/// Returns whether `user` or the user's domain may create rooms regardless of the creation policy.
fn is_allowlisted(user: &Jid, settings: &Settings) -> bool {
    let matches_user = |listed: &Jid| match listed.local() {
        Some(_) => *listed == user.to_bare(),
        None => listed.domain() == user.domain(),
    };
    let mut listed = settings.creators.iter().filter_map(|listed| listed.parse::<Jid>().ok());
    listed.any(|listed| matches_user(&listed))
}

/// Creates a room for `owner` at a server administrator's request, bypassing the quota and any JID reservation.
///
/// # Errors
/// Returns `conflict` if the room exists.
pub(crate) async fn create_for(cx: &Context, shared: &Shared, jid: &Jid, owner: &Jid) -> Result<NewRoom, StanzaError> {
    let settings = shared.settings.load_full();
    let service = shared.service_at(cx, jid.domain()).ok_or_else(no_such_room)?;
    insert(cx, service, jid, owner, &settings).await
}

/// Inserts a locked room into the database.
async fn insert(
    cx: &Context,
    service: RoomService,
    jid: &Jid,
    owner: &Jid,
    settings: &Settings,
) -> Result<NewRoom, StanzaError> {
    let mut affiliations = Affiliations::default();
    affiliations.set(owner, AffiliationEntry::new(Affiliation::Owner));
    let config = Config::from_defaults(&settings.defaults);
    let mut state = RoomState::new(jid.clone(), config, affiliations);
    state.is_locked = true;

    let name = jid.local().unwrap_or_default();
    let rooms = cx
        .storage()
        .rooms()
        .with_events(room_events::room_created(cx, jid, owner));
    let created = rooms
        .create(service, name, owner.bare_str(), &persist::stored_config(&state))
        .await;
    let created = created.map_err(|error| cx.unavailable("creating a room", &error))?;
    let id = created.ok_or_else(|| StanzaError::with_text(Condition::Conflict, "the room already exists"))?;
    Ok(NewRoom { id, state })
}

/// Returns whether `user` administers the whole server or `host`.
pub(crate) async fn is_administrator(cx: &Context, host: HostId, user: &Jid) -> Result<bool, StanzaError> {
    let account = cx.find_account(&user.to_bare()).await;
    let account = account.map_err(|error| cx.unavailable("looking up an account", &error))?;
    let Some(account) = account.filter(|account| !account.is_anonymous) else {
        return Ok(false);
    };
    let role = cx.storage().administrators().role(account.id).await;
    let role = role.map_err(|error| cx.unavailable("looking up an administrator", &error))?;
    Ok(match role {
        Some(Role::Owner) => true,
        Some(Role::Host(administered)) => administered == host,
        Some(Role::ReadOnly) | None => false,
    })
}

/// Checks that the room JID is available to `creator`. A destroyed room's JID stays reserved for its former owners for
/// a while, so that a stranger cannot impersonate a room that users trust.
async fn check_reservation(
    cx: &Context,
    service: RoomService,
    jid: &Jid,
    creator: &Jid,
    settings: &Settings,
) -> Result<(), StanzaError> {
    let found = persist::load_without_messages(cx.storage(), service, jid).await;
    let found = found.map_err(|error| cx.unavailable("looking up a room", &error))?;
    let Some(LoadedRoom {
        state,
        destroyed: Some(destroyed),
        ..
    }) = found
    else {
        return Ok(());
    };

    let reserved_until = storage::later(destroyed.at, storage::days(settings.reserved_days));
    let has_expired = cx.storage().clock().content_time() >= reserved_until;
    if has_expired || state.affiliations.effective(creator) == Affiliation::Owner {
        return Ok(());
    }
    let text = match destroyed.alternate {
        Some(alternate) => format!("this room was destroyed; go to {alternate} instead"),
        None => "this room was destroyed".to_owned(),
    };
    Err(StanzaError::with_text(Condition::Gone, text))
}

/// Checks that `creator` would be within quota after creating `additional` rooms. Rooms that have since changed owner still
/// count; otherwise the quota could be evaded by giving rooms away.
async fn check_quota(cx: &Context, creator: &Jid, additional: u64, settings: &Settings) -> Result<(), StanzaError> {
    let rooms = cx.storage().rooms();
    // Count remote creators by domain, because a remote server can make up any number of JIDs.
    let created = match is_limited_by_domain(cx, creator) && !is_allowlisted(creator, settings) {
        true => rooms.count_created_by_domain(cx.trust_policy().origin(creator)).await,
        false => rooms.count_created(creator.bare_str()).await,
    };
    let created = created.map_err(|error| cx.unavailable("counting rooms", &error))?;
    if created + additional <= u64::from(settings.rooms_per_creator) {
        return Ok(());
    }
    ROOMS_PER_CREATOR.count_rejection();
    cx.record_limit_hit(creator, &ROOMS_PER_CREATOR);
    Err(StanzaError::with_text(
        Condition::ResourceConstraint,
        "you have created too many rooms; one must be destroyed before you can create another",
    ))
}

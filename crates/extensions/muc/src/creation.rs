//! Room creation: permissions, quotas and reserved room JIDs (XEP-0045 §10.1.1).

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, StanzaError, xep::muc::Affiliation};
use router::Context;
use storage::{HostId, Role, RoomNumber, RoomService};

use crate::{
    affiliations::{Affiliated, Affiliations},
    config::Config,
    persist::{self, Loaded},
    room::no_such_room,
    room_events,
    service::Shared,
    settings::{Creation, Settings},
    standing::counts_by_domain,
    state::RoomState,
};

pub(crate) const CREATED: Limit = Limit {
    name: "muc_created",
    subject: "Rooms per creator",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Property("muc.rooms_per_creator"))],
    excess: "The room is not created.",
};

/// A room that has just been inserted into the database.
pub(crate) struct Created {
    pub(crate) number: RoomNumber,
    pub(crate) state: RoomState,
}

/// Creates a room owned by `creator`. The room is locked until it is configured.
///
/// # Errors
/// Returns `not-allowed` if the user may not create rooms, `gone` if the room JID is reserved, and
/// `resource-constraint` if the user has created too many rooms.
pub(crate) async fn create(
    cx: &Context,
    shared: &Shared,
    address: &Jid,
    creator: &Jid,
) -> Result<Created, StanzaError> {
    let settings = shared.settings.load_full();
    let service = shared.service_at(cx, address.domain()).ok_or_else(no_such_room)?;
    let is_admin = is_administrator(cx, service.host, creator).await?;
    let account = cx.find_account(&creator.to_bare()).await;
    let account = account.map_err(|error| cx.unavailable("looking up an account", &error))?;
    // Guests get a new JID at each login and would evade any quota, so they do not count as local users.
    let account = account.filter(|account| !account.is_anonymous);
    let further = cx.hosts().room_services();
    let may_create = match settings.creation {
        _ if further
            .get(address.domain())
            .is_some_and(|(_, config)| config.is_restricted) =>
        {
            false
        }
        Creation::Everybody => true,
        Creation::LocalUsers => account.is_some(),
        Creation::Administrators => is_admin,
    };
    if !may_create && !is_admin && !is_listed(creator, &settings) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "you may not create rooms here",
        ));
    }

    check_address(cx, service.clone(), address, creator, &settings).await?;
    cx.check_new_room(creator, address).await?;
    if is_admin {
        return add(cx, service, address, creator, &settings).await;
    }

    check_quota(cx, creator, 1, &settings).await?;
    if let Some(account) = &account {
        cx.count_room_if_young(account).await?;
    }
    let created = add(cx, service, address, creator, &settings).await?;
    // Check again, since the user may have created other rooms concurrently.
    if let Err(error) = check_quota(cx, creator, 0, &settings).await {
        take_back(cx, &created).await;
        return Err(error);
    }
    Ok(created)
}

async fn take_back(cx: &Context, created: &Created) {
    let event = room_events::destroyed(cx, &created.state.address);
    if let Err(error) = cx
        .storage()
        .rooms()
        .publishing(event)
        .destroy(created.number, false, None)
        .await
    {
        // The periodic cleanup deletes empty temporary rooms.
        tracing::warn!(
            target: "muc", room = %created.state.address, %error,
            "failed to delete new room; it will be cleaned up later"
        );
    }
}

/// Returns whether `user` or the user's domain may create rooms regardless of the creation policy.
fn is_listed(user: &Jid, settings: &Settings) -> bool {
    let is_of = |listed: &Jid| match listed.local() {
        Some(_) => *listed == user.to_bare(),
        None => listed.domain() == user.domain(),
    };
    let mut listed = settings.creators.iter().filter_map(|listed| listed.parse::<Jid>().ok());
    listed.any(|listed| is_of(&listed))
}

/// Creates a room for `owner` at a server administrator's request, bypassing the quota and any JID reservation.
///
/// # Errors
/// Returns `conflict` if the room exists.
pub(crate) async fn create_for(
    cx: &Context,
    shared: &Shared,
    address: &Jid,
    owner: &Jid,
) -> Result<Created, StanzaError> {
    let settings = shared.settings.load_full();
    let service = shared.service_at(cx, address.domain()).ok_or_else(no_such_room)?;
    add(cx, service, address, owner, &settings).await
}

/// Inserts a locked room into the database.
async fn add(
    cx: &Context,
    service: RoomService,
    address: &Jid,
    owner: &Jid,
    settings: &Settings,
) -> Result<Created, StanzaError> {
    let mut affiliations = Affiliations::default();
    affiliations.set(owner, Affiliated::new(Affiliation::Owner));
    let config = Config::of_new_room(&settings.defaults);
    let mut state = RoomState::new(address.clone(), config, affiliations);
    state.is_locked = true;

    let name = address.local().unwrap_or_default();
    let rooms = cx
        .storage()
        .rooms()
        .publishing(room_events::created(cx, address, owner));
    let created = rooms
        .create(service, name, owner.bare_str(), &persist::stored_config(&state))
        .await;
    let created = created.map_err(|error| cx.unavailable("creating a room", &error))?;
    let number = created.ok_or_else(|| StanzaError::with_text(Condition::Conflict, "the room already exists"))?;
    Ok(Created { number, state })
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
async fn check_address(
    cx: &Context,
    service: RoomService,
    address: &Jid,
    creator: &Jid,
    settings: &Settings,
) -> Result<(), StanzaError> {
    let found = persist::load_without_messages(cx.storage(), service, address).await;
    let found = found.map_err(|error| cx.unavailable("looking up a room", &error))?;
    let Some(Loaded {
        state,
        destroyed: Some(destroyed),
        ..
    }) = found
    else {
        return Ok(());
    };

    let reserved_until = storage::later(destroyed.at, storage::days(settings.reserved_days));
    let is_over = cx.storage().clock().content_time() >= reserved_until;
    if is_over || state.affiliations.of(creator) == Affiliation::Owner {
        return Ok(());
    }
    let text = match destroyed.alternate {
        Some(alternate) => format!("this room was destroyed; go to {alternate} instead"),
        None => "this room was destroyed".to_owned(),
    };
    Err(StanzaError::with_text(Condition::Gone, text))
}

/// Checks that `creator` would be within quota after creating `more` rooms. Rooms that have since changed owner still
/// count; otherwise the quota could be evaded by giving rooms away.
async fn check_quota(cx: &Context, creator: &Jid, more: u64, settings: &Settings) -> Result<(), StanzaError> {
    let rooms = cx.storage().rooms();
    // Count remote creators by domain, because a remote server can make up any number of JIDs.
    let created = match counts_by_domain(cx, creator) && !is_listed(creator, settings) {
        true => rooms.count_created_at(cx.trust_policy().origin(creator)).await,
        false => rooms.count_created(creator.bare_str()).await,
    };
    let created = created.map_err(|error| cx.unavailable("counting rooms", &error))?;
    if created + more <= u64::from(settings.rooms_per_creator) {
        return Ok(());
    }
    CREATED.count_refusal();
    cx.note_excess(creator, &CREATED);
    Err(StanzaError::with_text(
        Condition::ResourceConstraint,
        "you have created too many rooms; one must be destroyed before you can create another",
    ))
}

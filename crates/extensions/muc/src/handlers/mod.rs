//! Request handlers, one module per room feature. [`handle`] dispatches to them.

mod admission;
mod availability;
pub(crate) mod avatar;
mod configuration;
mod destruction;
mod hats;
mod history;
mod information;
mod invitations;
mod join;
mod leave;
mod lists;
mod membership;
mod messages;
mod moderated;
mod nicknames;
mod password;
mod posts;
mod private_messages;
mod queries;
mod registration;
mod retraction;
mod roles;
mod slots;
mod slow_mode;
mod subject;

use protocol::{
    Condition, StanzaError,
    xep::muc::{REGISTER_FORM, REQUEST_FORM},
};

pub(crate) use history::needs_older_history;
pub(crate) use leave::remove_session;
pub(crate) use membership::{change_groups, remove_blocked};
pub(crate) use retraction::{announce as announce_retraction, moderate};
pub(crate) use slots::{OCCUPANT_SLOTS, StrangerSlots};
pub(crate) use slow_mode::Cooldowns;

use crate::{
    policy_hooks,
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room_request::{Reply, RoomRequest},
};

/// Dispatches a parsed request to its handler.
///
/// # Errors
/// Returns the stanza error to bounce to the sender.
pub(crate) fn handle(request: &mut RoomRequest<'_>, parsed: Request) -> Result<Reply, StanzaError> {
    match parsed {
        Request::Ignore | Request::Bounce => {}
        Request::Rejection(nick) => private_messages::forward_rejection(request, &nick),
        Request::Presence(parsed) => handle_presence(request, parsed)?,
        Request::Message(parsed) => handle_message(request, parsed)?,
        Request::Iq(parsed) => return handle_iq(request, parsed),
    }
    Ok(Reply::Done)
}

fn handle_presence(request: &mut RoomRequest<'_>, parsed: PresenceRequest) -> Result<(), StanzaError> {
    match parsed {
        PresenceRequest::Join(join) => join::handle(request, &join),
        PresenceRequest::Update(nick) => availability::update(request, nick.as_ref()),
        PresenceRequest::Leave => {
            leave::leave(request);
            Ok(())
        }
    }
}

fn handle_message(request: &mut RoomRequest<'_>, parsed: MessageRequest) -> Result<(), StanzaError> {
    match parsed {
        MessageRequest::Groupchat => messages::send_groupchat(request, &[]),
        MessageRequest::Post(nick) => posts::post(request, nick.as_ref()),
        MessageRequest::Retract(id) => retraction::retract(request, &id),
        MessageRequest::ChangeSubject => subject::change(request),
        MessageRequest::Private(nick) => private_messages::send(request, &nick),
        MessageRequest::Invite(invitations) => invitations::invite(request, &invitations),
        MessageRequest::Decline(response) => invitations::decline(request, &response),
        MessageRequest::SubmitForm(form) => match form.form_type() {
            Some(REQUEST_FORM) => moderated::submit(request, &form),
            Some(REGISTER_FORM) => registration::handle_decision(request, &form),
            _ => Err(Condition::BadRequest.into()),
        },
    }
}

fn handle_iq(request: &mut RoomRequest<'_>, parsed: IqRequest) -> Result<Reply, StanzaError> {
    match parsed {
        IqRequest::ToOccupant(nick) => return queries::forward_request(request, &nick),
        IqRequest::ResponseToOccupant(nick) => {
            queries::forward_response(request, &nick);
            return Ok(Reply::Forwarded);
        }
        IqRequest::Ping => {}
        IqRequest::Info(node) => return information::info(request, node.as_deref()),
        IqRequest::Items(node) => return information::items(request, node.as_deref()),
        IqRequest::RunCommand(command) => return hats::run(request, &command),
        IqRequest::ReadList(items) => return lists::read(request, &items),
        IqRequest::ChangeLists(items) => membership::change_lists(request, &items)?,
        IqRequest::ReadConfiguration => return configuration::read(request),
        IqRequest::Configure(form) => configuration::configure(request, &form)?,
        IqRequest::CancelConfiguration => configuration::cancel(request)?,
        IqRequest::Destroy(destruction) => destruction::handle(request, &destruction)?,
        IqRequest::ReadRegistration => return registration::read(request),
        IqRequest::Register(form) => registration::register(request, &form)?,
        IqRequest::Unregister => registration::unregister(request)?,
        IqRequest::ReadAvatar => return avatar::read(request),
        IqRequest::SetAvatar(vcard) => avatar::set(request, vcard)?,
        IqRequest::Moderate { message, reason } => moderate(request, message, reason.as_deref())?,
        IqRequest::Create { form, .. } => configuration::create(request, &form)?,
        IqRequest::EvictMessages(before) => history::evict_before(request, before),
        IqRequest::SetSubject(text) => subject::set(request, &text),
        IqRequest::Resolve { sender, nick } => return policy_hooks::resolve(request.room, &sender, &nick),
        // The room task exits after this request, and its successor loads the room from the database.
        IqRequest::Reload => {}
        // The room task hands these to the archive before dispatching.
        IqRequest::QueryArchive => return Err(Condition::ServiceUnavailable.into()),
    }
    Ok(Reply::Done)
}

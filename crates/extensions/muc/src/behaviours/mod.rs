//! Request handlers, one module per room feature. [`handle`] dispatches to them.

mod admission;
mod availability;
pub(crate) mod avatar;
mod configuration;
mod destruction;
mod enter;
mod hats;
mod history;
mod information;
mod invitations;
mod leave;
mod lists;
mod membership;
mod messages;
mod moderated;
mod nicknames;
mod password;
mod places;
mod posts;
mod private_messages;
mod queries;
mod registration;
mod retraction;
mod roles;
mod slow_mode;
mod subject;

use protocol::{
    Condition, StanzaError,
    xep::muc::{REGISTER_FORM, REQUEST_FORM},
};

pub(crate) use history::needs_older;
pub(crate) use leave::remove_session;
pub(crate) use membership::{change_groups, remove_blocked};
pub(crate) use places::{PLACES, Strangers};
pub(crate) use retraction::moderate;
pub(crate) use slow_mode::Pauses;

use crate::{
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room_request::{Answer, RoomRequest},
    screening,
};

/// Dispatches a parsed request to its handler.
///
/// # Errors
/// Returns the stanza error to bounce to the sender.
pub(crate) fn handle(request: &mut RoomRequest<'_>, parsed: Request) -> Result<Answer, StanzaError> {
    match parsed {
        Request::Ignore | Request::Undelivered => {}
        Request::Refusal(nick) => private_messages::return_refusal(request, &nick),
        Request::Presence(parsed) => presence(request, parsed)?,
        Request::Message(parsed) => message(request, parsed)?,
        Request::Iq(parsed) => return iq(request, parsed),
    }
    Ok(Answer::Done)
}

fn presence(request: &mut RoomRequest<'_>, parsed: PresenceRequest) -> Result<(), StanzaError> {
    match parsed {
        PresenceRequest::Join(join) => enter::enter(request, &join),
        PresenceRequest::Update(nick) => availability::update(request, &nick),
        PresenceRequest::Leave => {
            leave::leave(request);
            Ok(())
        }
    }
}

fn message(request: &mut RoomRequest<'_>, parsed: MessageRequest) -> Result<(), StanzaError> {
    match parsed {
        MessageRequest::Speak => messages::speak(request, &[]),
        MessageRequest::Post(nick) => posts::post(request, nick.as_ref()),
        MessageRequest::Retract(id) => retraction::retract(request, &id),
        MessageRequest::ChangeSubject => subject::change(request),
        MessageRequest::WritePrivately(nick) => private_messages::send(request, &nick),
        MessageRequest::Invite(invitations) => invitations::invite(request, &invitations),
        MessageRequest::Decline(answer) => invitations::decline(request, &answer),
        MessageRequest::SubmitForm(form) => match form.form_type() {
            Some(REQUEST_FORM) => moderated::submit(request, &form),
            Some(REGISTER_FORM) => registration::decide(request, &form),
            _ => Err(Condition::BadRequest.into()),
        },
    }
}

fn iq(request: &mut RoomRequest<'_>, parsed: IqRequest) -> Result<Answer, StanzaError> {
    match parsed {
        IqRequest::ToOccupant(nick) => return queries::ask(request, &nick),
        IqRequest::AnswerToOccupant(nick) => {
            queries::answer(request, &nick);
            return Ok(Answer::Forwarded);
        }
        IqRequest::Ping => {}
        IqRequest::Info(node) => return information::info(request, node.as_deref()),
        IqRequest::Items(node) => return information::items(request, node.as_deref()),
        IqRequest::RunCommand(command) => return hats::run(request, &command),
        IqRequest::ReadList(item) => return lists::read(request, &item),
        IqRequest::ChangeLists(items) => membership::change_lists(request, &items)?,
        IqRequest::ReadConfiguration => return configuration::read(request),
        IqRequest::Configure(form) => configuration::configure(request, &form)?,
        IqRequest::CancelConfiguration => configuration::cancel(request)?,
        IqRequest::Destroy(destruction) => destruction::request(request, &destruction)?,
        IqRequest::ReadRegistration => return registration::read(request),
        IqRequest::Register(form) => registration::register(request, &form)?,
        IqRequest::Unregister => registration::unregister(request)?,
        IqRequest::ReadAvatar => return avatar::read(request),
        IqRequest::SetAvatar(vcard) => avatar::set(request, vcard)?,
        IqRequest::Moderate { message, reason } => moderate(request, message, reason.as_deref())?,
        IqRequest::Create { form, .. } => configuration::create(request, &form)?,
        IqRequest::ForgetMessages(before) => history::forget(request, before),
        IqRequest::SetSubject(text) => subject::set(request, &text),
        IqRequest::Resolve { sender, nick } => return screening::resolve(request.room, &sender, &nick),
        // The room task exits after this request, and its successor loads the room from the database.
        IqRequest::Reload => {}
        // The room task hands these to the archive before dispatching.
        IqRequest::QueryArchive => return Err(Condition::ServiceUnavailable.into()),
    }
    Ok(Answer::Done)
}

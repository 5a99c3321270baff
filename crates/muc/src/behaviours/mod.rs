//! Behaviours of rooms, one file for each. [`handle`] finds the right one for a request.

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
pub(crate) use leave::remove_device;
pub(crate) use membership::{change_groups, remove_blocked};
pub(crate) use places::{PLACES, Strangers};
pub(crate) use retraction::moderate;
pub(crate) use slow_mode::Pauses;

use crate::{
    act::{Act, Answer},
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
};

/// Handles a request.
///
/// # Errors
/// The error for the sender.
pub(crate) fn handle(act: &mut Act<'_>, request: Request) -> Result<Answer, StanzaError> {
    match request {
        Request::Ignore | Request::Undelivered => {}
        Request::Refusal(nick) => private_messages::return_refusal(act, &nick),
        Request::Presence(request) => presence(act, request)?,
        Request::Message(request) => message(act, request)?,
        Request::Iq(request) => return iq(act, request),
    }
    Ok(Answer::Done)
}

fn presence(act: &mut Act<'_>, request: PresenceRequest) -> Result<(), StanzaError> {
    match request {
        PresenceRequest::Join(join) => enter::enter(act, &join),
        PresenceRequest::Update(nick) => availability::update(act, &nick),
        PresenceRequest::Leave => {
            leave::leave(act);
            Ok(())
        }
    }
}

fn message(act: &mut Act<'_>, request: MessageRequest) -> Result<(), StanzaError> {
    match request {
        MessageRequest::Speak => messages::speak(act, &[]),
        MessageRequest::Retract(id) => retraction::retract(act, &id),
        MessageRequest::ChangeSubject => subject::change(act),
        MessageRequest::WritePrivately(nick) => private_messages::send(act, &nick),
        MessageRequest::Invite(invitations) => invitations::invite(act, &invitations),
        MessageRequest::Decline(answer) => invitations::decline(act, &answer),
        MessageRequest::SubmitForm(form) => match form.form_type() {
            Some(REQUEST_FORM) => moderated::submit(act, &form),
            Some(REGISTER_FORM) => registration::decide(act, &form),
            _ => Err(Condition::BadRequest.into()),
        },
    }
}

fn iq(act: &mut Act<'_>, request: IqRequest) -> Result<Answer, StanzaError> {
    match request {
        IqRequest::ToOccupant(nick) => return queries::ask(act, &nick),
        IqRequest::AnswerToOccupant(nick) => {
            queries::answer(act, &nick);
            return Ok(Answer::Forwarded);
        }
        IqRequest::Ping => {}
        IqRequest::Info(node) => return information::info(act, node.as_deref()),
        IqRequest::Items(node) => return information::items(act, node.as_deref()),
        IqRequest::RunCommand(command) => return hats::run(act, &command),
        IqRequest::ReadList(item) => return lists::read(act, &item),
        IqRequest::ChangeLists(items) => membership::change_lists(act, &items)?,
        IqRequest::ReadConfiguration => return configuration::read(act),
        IqRequest::Configure(form) => configuration::configure(act, &form)?,
        IqRequest::CancelConfiguration => configuration::cancel(act)?,
        IqRequest::Destroy(destruction) => destruction::request(act, &destruction)?,
        IqRequest::ReadRegistration => return registration::read(act),
        IqRequest::Register(form) => registration::register(act, &form)?,
        IqRequest::Unregister => registration::unregister(act)?,
        IqRequest::ReadAvatar => return avatar::read(act),
        IqRequest::SetAvatar(vcard) => avatar::set(act, vcard)?,
        IqRequest::Moderate { message, reason } => moderate(act, message, reason.as_deref())?,
        IqRequest::Create { form, .. } => configuration::create(act, &form)?,
        IqRequest::ForgetMessages(before) => history::forget(act, before),
        // The task of the room passes these on.
        IqRequest::QueryArchive => return Err(Condition::ServiceUnavailable.into()),
    }
    Ok(Answer::Done)
}

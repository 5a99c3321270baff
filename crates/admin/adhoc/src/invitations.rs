//! Invitation commands (XEP-0401). Any user can invite a contact; only administrators can create account invitations.

use i18n::text;
use ops::{
    Actor, OpsError,
    invitations::{CreateInvitation, CreatedInvitation, InviteContact},
};
use protocol::{
    ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        datetime,
    },
};

use super::{Caller, fields::last_form, table::Report};

type SubmittedForms = Vec<Form>;

/// Validity period of an account invitation.
const VALIDITY_DAYS: u32 = 7;

/// Creates a contact invitation (§5.1).
pub(super) async fn invite(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    let links = caller.call(InviteContact).await?;
    Ok(report(links))
}

/// Builds the account invitation form (§5.4).
pub(super) async fn create_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let name = Field::new("username", FieldKind::TextSingle).label("Username (leave empty to let the invitee choose)");
    let contact = Field::new("roster-subscription", FieldKind::Boolean).label("Add the new user as a contact");
    Ok(Form::new(FormKind::Form)
        .title("Invite a new user")
        .field(name)
        .field(contact))
}

/// Creates a single-use account invitation (§5.4).
pub(super) async fn create(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let form = last_form(&forms)?;
    let request = CreateInvitation {
        host: caller.host.clone(),
        name: form.get("username").unwrap_or_default().to_owned(),
        contact: match form.get_bool("roster-subscription") {
            Some(true) => contact(&caller)?,
            _ => String::new(),
        },
        groups: Vec::new(),
        uses: Some(1),
        days: Some(VALIDITY_DAYS),
        ..CreateInvitation::default()
    };
    let links = caller.call(request).await?;
    Ok(report(links))
}

/// Returns the caller's JID for the new user's roster. Both accounts must be on the same host.
fn contact(caller: &Caller) -> Result<String, OpsError> {
    match &caller.actor {
        Actor::Account { jid, .. } if jid.domain() == caller.host => Ok(jid.to_string()),
        _ => Err(OpsError::InvalidInput(text!(
            "you can add the new user as a contact only on your own host"
        ))),
    }
}

fn report(links: CreatedInvitation) -> Report {
    let field = |name: &str, label: &str| Field::new(name, FieldKind::TextSingle).label(label);
    let form = Form::with_form_type(FormKind::Result, ns::INVITATION)
        .title("Invitation")
        .field(field("uri", "Link for chat apps").values_from(links.uri))
        .field(field("landing-url", "Link to share").value(links.page))
        .field(field("expire", "Valid until").value(datetime::format(links.expires_at)));
    Report::form(form)
}

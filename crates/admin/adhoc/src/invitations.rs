//! XEP-0401: links for new contacts, which every user can make, and for new accounts, which need an administrator.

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

use super::{Caller, fields::last, table::Report};

type Filled = Vec<Form>;

/// Days until an invitation for a new account expires.
const DAYS: u32 = 7;

/// §5.1.
pub(super) async fn invite(caller: Caller, _: Filled) -> Result<Report, OpsError> {
    let links = caller.call(InviteContact).await?;
    Ok(report(links))
}

/// §5.4.
pub(super) async fn ask_new(_: Caller, _: Filled) -> Result<Form, OpsError> {
    let name = Field::new("username", FieldKind::TextSingle).label("Name. Empty: the invited person chooses it");
    let contact = Field::new("roster-subscription", FieldKind::Boolean).label("Become a contact of the new user");
    Ok(Form::new(FormKind::Form)
        .title("Invite a new user")
        .field(name)
        .field(contact))
}

/// §5.4.
pub(super) async fn make(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let form = last(&filled)?;
    let new = CreateInvitation {
        host: caller.host.clone(),
        name: form.get("username").unwrap_or_default().to_owned(),
        contact: match form.get_bool("roster-subscription") {
            Some(true) => contact(&caller)?,
            _ => String::new(),
        },
        groups: Vec::new(),
        uses: Some(1),
        days: Some(DAYS),
        ..CreateInvitation::default()
    };
    let links = caller.call(new).await?;
    Ok(report(links))
}

/// Address of the caller, who becomes a contact of the new user.
fn contact(caller: &Caller) -> Result<String, OpsError> {
    match &caller.actor {
        Actor::Account { jid, .. } if jid.domain() == caller.host => Ok(jid.to_string()),
        _ => Err(OpsError::Field(text!(
            "you can only become a contact of new users on your own host"
        ))),
    }
}

fn report(links: CreatedInvitation) -> Report {
    let field = |name: &str, label: &str| Field::new(name, FieldKind::TextSingle).label(label);
    let form = Form::of_type(FormKind::Result, ns::INVITATION)
        .title("Invitation")
        .field(field("uri", "Address for chat apps").values_from(links.uri))
        .field(field("landing-url", "Link to send").value(links.page))
        .field(field("expire", "Valid until").value(datetime::format(links.expires_at)));
    Report::form(form)
}

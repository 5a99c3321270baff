//! Command to show a user's roster (XEP-0133 §4.8).

use i18n::text;
use ops::{
    MAX_PAGE_SIZE, OpsError, Page,
    accounts::{Contact, ContactPage, ListContacts},
};
use protocol::{
    Element, ns,
    xep::{
        commands::Note,
        data_forms::{Field, FieldKind, Form},
    },
};

use super::{
    Caller,
    fields::{accounts_field, empty_form, result_form, submitted_accounts},
    table::Report,
};

pub(super) async fn account_form(_: Caller, _: Vec<Form>) -> Result<Form, OpsError> {
    Ok(empty_form("User roster").field(accounts_field("JID")))
}

/// Returns the roster embedded in the form, as the XEP specifies. Few clients render that element, so the roster is
/// repeated in a text field.
pub(super) async fn show(caller: Caller, forms: Vec<Form>) -> Result<Report, OpsError> {
    let jids = submitted_accounts(&forms)?;
    let [jid] = jids.as_slice() else {
        return Err(OpsError::InvalidInput(text!("enter exactly one JID")));
    };
    let request = ListContacts {
        jid: jid.clone(),
        text: String::new(),
        page: Page::first(MAX_PAGE_SIZE),
    };
    let ContactPage { mut contacts, next } = caller.call(request).await?;
    contacts.retain(|contact| contact.is_listed);

    let form = result_form()
        .field(Field::new("accountjids", FieldKind::JidMulti).label("JID").value(jid))
        .field(
            Field::new("contacts", FieldKind::TextMulti)
                .label("Contacts")
                .values_from(contacts.iter().map(format_contact)),
        );
    let roster = Element::new("query", ns::ROSTER).children_from(contacts.iter().map(roster_item));
    let note = next.map(|_| Note::info(format!("Showing only the first {} contacts.", contacts.len())));
    Ok(Report {
        notes: note.into_iter().collect(),
        form: Some(Form {
            extensions: vec![roster],
            ..form
        }),
    })
}

fn format_contact(contact: &Contact) -> String {
    let name = match contact.name.as_str() {
        "" => String::new(),
        name => format!(" ({name})"),
    };
    format!("{}{name}: {}", contact.jid, contact.subscription)
}

fn roster_item(contact: &Contact) -> Element {
    let groups = contact.groups.iter().chain(&contact.shared_by);
    Element::new("item", ns::ROSTER)
        .attr("jid", &contact.jid)
        .maybe_attr("name", (!contact.name.is_empty()).then_some(&contact.name))
        .attr("subscription", &contact.subscription)
        .children_from(groups.map(|group| Element::new("group", ns::ROSTER).text(group)))
}

//! XEP-0157: Contact Addresses for XMPP Services, in the server's disco#info.

use std::sync::Arc;

use protocol::{
    Element, ns,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};
use router::{Disco, Feature, Xep};

use crate::{LiveSettings, settings::ContactSettings};

/// Advertises the configured contact addresses.
pub(crate) struct ContactAddresses {
    settings: LiveSettings,
}

impl ContactAddresses {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }
}

impl Feature for ContactAddresses {
    fn name(&self) -> &'static str {
        "contact_addresses"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(157, "1.1.1")]
    }

    fn disco(&self) -> Disco {
        Disco {
            host_form: form(&self.settings.load().contacts),
            ..Disco::default()
        }
    }
}

/// Builds the server information form, or returns `None` if no contact addresses are configured.
fn form(contacts: &ContactSettings) -> Option<Element> {
    let fields = [
        ("abuse-addresses", &contacts.abuse),
        ("admin-addresses", &contacts.admin),
        ("feedback-addresses", &contacts.feedback),
        ("sales-addresses", &contacts.sales),
        ("security-addresses", &contacts.security),
        ("status-addresses", &contacts.status),
        ("support-addresses", &contacts.support),
    ];
    let mut configured = fields
        .into_iter()
        .filter(|(_, addresses)| !addresses.is_empty())
        .peekable();
    configured.peek()?;
    let form = configured.fold(
        Form::with_form_type(FormKind::Result, ns::SERVER_INFO),
        |form, (var, addresses)| form.field(Field::new(var, FieldKind::ListMulti).values_from(addresses)),
    );
    Some(form.to_element())
}

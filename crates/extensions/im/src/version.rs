//! XEP-0092: Software Version, and XEP-0232: Software Information, which adds the same data to the host's disco#info.

use std::sync::Arc;

use protocol::{
    Element, ns,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};
use router::{Disco, Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};

use crate::{LiveSettings, errors, host_info::SOFTWARE};

/// Reports the software's name and, unless an administrator has hidden it, its version.
pub(crate) struct Version {
    settings: LiveSettings,
}

impl Version {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }

    /// Returns the version, or `None` if it is hidden.
    fn public_version(&self) -> Option<&'static str> {
        let is_shown = self.settings.load().version.is_shown;
        is_shown.then_some(env!("CARGO_PKG_VERSION"))
    }

    fn form(&self) -> Option<Element> {
        let field = |var: &str, text: &str| Field::new(var, FieldKind::TextSingle).value(text);
        let form = Form::with_form_type(FormKind::Result, ns::SOFTWARE_INFO).field(field("software", SOFTWARE));
        let version = self.public_version().map(|version| field("software_version", version));
        Some(version.into_iter().fold(form, Form::field).to_element())
    }
}

#[async_trait]
impl Feature for Version {
    fn name(&self) -> &'static str {
        "version"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(92, "1.1"), Xep(232, "0.3")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::Host, "query", ns::VERSION)]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        if request.is_set() {
            return Err(errors::wrong_type());
        }
        let child = |name: &str, text: &str| Element::new(name, ns::VERSION).text(text);
        Ok(Some(
            Element::new("query", ns::VERSION)
                .child(child("name", SOFTWARE))
                .child(child("version", self.public_version().unwrap_or_default())),
        ))
    }

    fn disco(&self) -> Disco {
        Disco {
            host_form: self.form(),
            ..Disco::default()
        }
    }
}

//! XEP-0455: Service Outage Status. Advertises where clients can find outage information when they cannot connect.

use std::sync::Arc;

use protocol::{
    Element, ns,
    xep::data_forms::{Field, FieldKind, Form, FormKind},
};
use router::{Disco, Feature, Xep};

use crate::LiveSettings;

/// Adds the configured status URLs to the host's disco#info.
pub(crate) struct OutageStatus {
    settings: LiveSettings,
}

impl OutageStatus {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }

    fn form(&self) -> Option<Element> {
        let settings = self.settings.load();
        let files = &settings.outage_status.files;
        if files.is_empty() {
            return None;
        }
        let field = Field::new("external-status-addresses", FieldKind::ListMulti).values_from(files);
        let form = Form::with_form_type(FormKind::Result, ns::OUTAGE_STATUS).field(field);
        Some(form.to_element())
    }
}

impl Feature for OutageStatus {
    fn name(&self) -> &'static str {
        "outage_status"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(455, "0.4.0")]
    }

    fn disco(&self) -> Disco {
        Disco {
            host_form: self.form(),
            ..Disco::default()
        }
    }
}

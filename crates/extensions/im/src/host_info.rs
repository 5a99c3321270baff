//! A host's disco#info, which is returned on request (XEP-0030) and hashed for the stream features (XEP-0115).

use protocol::xep::{
    data_forms::Form,
    disco::{Identity, Info},
};
use router::Features;

/// Human-readable software name.
pub(crate) const SOFTWARE: &str = "Hearth";

/// URI that identifies this software in entity capabilities.
pub(crate) const CAPS_NODE: &str = "urn:hearth:server";

/// Builds a host's disco#info from everything the features advertise.
pub(crate) fn host_info(features: &Features) -> Info {
    let forms = features.disco().filter_map(|disco| disco.host_form);
    Info {
        node: None,
        identities: vec![Identity::new("server", "im", SOFTWARE)],
        features: feature_vars(&features.host_features()),
        forms: forms.filter_map(|form| Form::parse(&form)).collect(),
    }
}

/// Builds an unnamed identity.
pub(crate) fn identity(category: &str, kind: &str) -> Identity {
    Identity {
        category: category.to_owned(),
        kind: kind.to_owned(),
        lang: None,
        name: None,
    }
}

/// Converts feature names to the owned strings that `Info` needs.
pub(crate) fn feature_vars(features: &[&str]) -> Vec<String> {
    features.iter().map(|&var| var.to_owned()).collect()
}

//! The disco#info of a host: sent on request (XEP-0030), and hashed in the stream features (XEP-0115).

use protocol::xep::{
    data_forms::Form,
    disco::{Identity, Info},
};
use router::Features;

/// Name of this software for people.
pub(crate) const SOFTWARE: &str = "Hearth";

/// Name of this software in entity capabilities.
pub(crate) const NODE: &str = "urn:hearth:server";

/// Everything that the features announce for a host.
pub(crate) fn host_info(features: &Features) -> Info {
    let forms = features.disco().filter_map(|disco| disco.host_form);
    Info {
        node: None,
        identities: vec![Identity::new("server", "im", SOFTWARE)],
        features: vars(&features.host_features()),
        forms: forms.filter_map(|form| Form::parse(&form)).collect(),
    }
}

/// Identity without a name.
pub(crate) fn identity(category: &str, kind: &str) -> Identity {
    Identity {
        category: category.to_owned(),
        kind: kind.to_owned(),
        lang: None,
        name: None,
    }
}

/// Features as owned strings, for `Info`.
pub(crate) fn vars(features: &[&str]) -> Vec<String> {
    features.iter().map(|&var| var.to_owned()).collect()
}

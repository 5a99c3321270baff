//! Entity capabilities (XEP-0115, XEP-0390): feature hashes advertised in presence.

use protocol::{
    Stanza, ns,
    xep::{
        caps2,
        disco::{Caps, Info},
    },
};

/// Maximum length of the client-supplied disco node, including the hash.
const MAX_NODE_BYTES: usize = 512;

/// Hash of a client's features.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Capabilities {
    method: HashMethod,
    hash: String,
    /// The disco node to query for the feature list.
    node: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum HashMethod {
    /// XEP-0390 with SHA-256.
    Sha256,
    /// XEP-0115 with SHA-1.
    Sha1,
    /// A hash that this server cannot verify.
    Other,
}

impl Capabilities {
    /// Extracts the capabilities from a presence stanza, preferring XEP-0390.
    pub(crate) fn from_presence(presence: &Stanza) -> Option<Self> {
        let parse_xep0390 = || {
            let hash = caps2::find_sha256(&presence.find("c", ns::CAPS2)?.to_element())?;
            Some(Self {
                method: HashMethod::Sha256,
                node: caps2::node(&hash),
                hash,
            })
        };
        let parse_xep0115 = || {
            let caps = Caps::parse(&presence.find("c", ns::CAPS)?.to_element())?;
            Some(Self {
                method: match caps.hash.as_deref() {
                    Some("sha-1") => HashMethod::Sha1,
                    _ => HashMethod::Other,
                },
                node: format!("{}#{}", caps.node, caps.ver),
                hash: caps.ver,
            })
        };
        let found = parse_xep0390().or_else(parse_xep0115)?;
        (found.node.len() <= MAX_NODE_BYTES).then_some(found)
    }

    pub(crate) fn node(&self) -> &str {
        &self.node
    }

    /// Returns the heap size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.hash.len() + self.node.len()
    }

    /// Returns whether `info` matches the hash. Only then can it be trusted for other clients with the same hash.
    pub(crate) fn verify(&self, info: &Info) -> bool {
        match self.method {
            HashMethod::Sha256 => caps2::hash(info).as_ref() == Some(&self.hash),
            // The hash input is delimited by "<", so a value containing one could pass for two values.
            HashMethod::Sha1 => !has_separator(info) && info.verification_string().as_ref() == Some(&self.hash),
            HashMethod::Other => false,
        }
    }
}

fn has_separator(info: &Info) -> bool {
    let features = info.features.iter();
    let identities = info.identities.iter().flat_map(|identity| {
        let optional = [identity.lang.as_ref(), identity.name.as_ref()].into_iter().flatten();
        [&identity.category, &identity.kind].into_iter().chain(optional)
    });
    let forms = info.forms.iter().flat_map(|form| &form.fields);
    let fields = forms.flat_map(|field| field.var.iter().chain(&field.values));
    features.chain(identities).chain(fields).any(|text| text.contains('<'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{PresenceType, xep::disco::Identity};

    use super::*;

    fn info(features: &[&str]) -> Info {
        Info {
            identities: vec![Identity::new("client", "pc", "Test")],
            features: features.iter().map(|&feature| feature.to_owned()).collect(),
            ..Info::default()
        }
    }

    fn xep0115_presence(hash: Option<&str>, ver: String) -> Stanza {
        let caps = Caps {
            hash: hash.map(str::to_owned),
            node: "https://client.example".to_owned(),
            ver,
        };
        Stanza::presence(PresenceType::Available).child(&caps.to_element())
    }

    #[test]
    fn hash_is_verified_against_features() {
        let ours = info(&["a", "b"]);
        let others = info(&["a", "c"]);
        let ver = ours.verification_string().unwrap();
        let sha1 = Capabilities::from_presence(&xep0115_presence(Some("sha-1"), ver.clone())).unwrap();
        assert!(sha1.verify(&ours) && !sha1.verify(&others));
        assert_eq!(sha1.node(), format!("https://client.example#{ver}"));
        // The legacy format has no hash.
        let legacy = Capabilities::from_presence(&xep0115_presence(None, ver)).unwrap();
        assert!(!legacy.verify(&ours));
        assert_eq!(
            Capabilities::from_presence(&Stanza::presence(PresenceType::Available)),
            None
        );
        assert_eq!(
            Capabilities::from_presence(&xep0115_presence(Some("sha-1"), "v".repeat(600))),
            None
        );
    }

    /// The feature lists `["a<b"]` and `["a", "b"]` have the same SHA-1 hash and must not be confused.
    #[test]
    fn features_containing_separator_fail_verification() {
        let one = info(&["a<b"]);
        let two = info(&["a", "b"]);
        assert_eq!(one.verification_string(), two.verification_string());
        let caps =
            Capabilities::from_presence(&xep0115_presence(Some("sha-1"), two.verification_string().unwrap())).unwrap();
        assert!(caps.verify(&two) && !caps.verify(&one));
    }
}

//! Stream features offered at each stage of negotiation (RFC 6120 §4.3.2).

use std::time::Duration;

use protocol::{Element, ns, stream::Limits};
use stream::features;

use super::Negotiation;
use crate::bound_stream::BoundStream;

impl Negotiation {
    /// Writes the stream features for the current state.
    pub(super) fn write_features(&mut self) {
        let features = if self.authenticated.is_some() {
            self.features_after_authentication()
        } else {
            self.features_before_authentication()
        };
        self.write_with_limits(features);
    }

    /// Writes the features that remain available after the client has bound a resource during SASL2 (XEP-0388 §2.6.1).
    ///
    /// Advertising those already in use would cause clients to bind a second resource or enable stream management
    /// again.
    pub(super) fn write_features_after_bind(&mut self, bound: &BoundStream) {
        let mut features = self.features_after_authentication();
        features.retain(|feature| match feature.ns.as_str() {
            ns::BIND | ns::SESSION => false,
            ns::STREAM_MANAGEMENT => bound.stream_management.is_none(),
            _ => true,
        });
        self.write_with_limits(features);
    }

    fn write_with_limits(&mut self, mut features: Vec<Element>) {
        features.push(self.limits());
        self.connection().write_features(&features::all(features));
    }

    fn features_before_authentication(&self) -> Vec<Element> {
        let is_tls_missing = self.must_start_tls();
        let mut features = Vec::new();
        if self.can_start_tls() {
            features.push(features::starttls(is_tls_missing));
        }
        if !is_tls_missing {
            features.extend(self.sasl_features());
            features.extend(self.registration_features());
        }
        features
    }

    fn features_after_authentication(&self) -> Vec<Element> {
        let mut features = vec![
            Element::new("bind", ns::BIND),
            Element::new("session", ns::SESSION).child(Element::new("optional", ns::SESSION)),
            Element::new("sm", ns::STREAM_MANAGEMENT),
            Element::new("csi", ns::CLIENT_STATE),
        ];
        let host = self.host().domain();
        features.extend(self.server.router.features().stream_features(host));
        features
    }

    /// Builds the feature that advertises the stanza size and idle limits (XEP-0478).
    fn limits(&self) -> Element {
        let settings = &self.settings;
        let limits = match self.authenticated {
            Some(_) => settings.limits,
            None => Limits::before_authentication(),
        };
        let max_idle = Duration::from_secs(settings.idle_timeout_secs + settings.ping_timeout_secs);
        features::limits(limits.stanza_bytes, max_idle)
    }
}

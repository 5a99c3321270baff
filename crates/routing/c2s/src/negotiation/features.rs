//! Stream features in each state of a stream (RFC 6120 §4.3.2).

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

    /// Writes the features of a stream whose resource was bound by its login: those that are not in use yet (XEP-0388
    /// §2.6.1). Otherwise clients would bind a second resource, or try to enable stream management again.
    pub(super) fn write_features_after_bind(&mut self, bound: &BoundStream) {
        let mut features = self.features_after_authentication();
        features.retain(|feature| match feature.ns.as_str() {
            ns::BIND | ns::SESSION => false,
            ns::STREAM_MANAGEMENT => bound.management.is_none(),
            _ => true,
        });
        self.write_with_limits(features);
    }

    fn write_with_limits(&mut self, mut features: Vec<Element>) {
        features.push(self.limits());
        self.connection().write_features(&features::all(features));
    }

    fn features_before_authentication(&self) -> Vec<Element> {
        let is_tls_missing = self.settings.is_tls_required && !self.peer.is_encrypted();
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

    /// XEP-0478: the limits of the parser and the timers.
    fn limits(&self) -> Element {
        let settings = &self.settings;
        let limits = match self.authenticated {
            Some(_) => settings.limits,
            None => Limits::before_authentication(),
        };
        let max_silence = Duration::from_secs(settings.idle_timeout_secs + settings.ping_timeout_secs);
        features::limits(limits.stanza_bytes, max_silence)
    }
}

//! The feature registry, with indexes for dispatching filters and IQs.

use std::{any::Any, sync::Arc};

use protocol::Element;

use crate::{
    Disco, Feature, FilterResult, IqResult, IqTarget, Phase, Providers, Request, RoutingState, Side, feature::IqPayload,
};

/// All installed features, in call order.
pub struct Features {
    all: Vec<Arc<dyn Feature>>,
    /// The filters for each side, sorted by phase.
    filters: [Vec<(Phase, Arc<dyn Feature>)>; 2],
    iq_handlers: Vec<(IqPayload, Arc<dyn Feature>)>,
    providers: Providers,
}

impl Features {
    /// Builds the registry, and lets each feature claim the tasks, such as offline storage, that the
    /// router delegates to exactly one feature.
    ///
    /// # Panics
    /// Panics if two features handle the same IQ payload.
    #[must_use]
    pub fn new(all: Vec<Arc<dyn Feature>>) -> Self {
        let mut providers = Providers::default();
        all.iter()
            .for_each(|feature| Arc::clone(feature).connect(&mut providers));
        Self {
            filters: [Side::Sending, Side::Receiving].map(|side| filters(&all, side)),
            iq_handlers: iq_handlers(&all),
            providers,
            all,
        }
    }

    /// Iterates over the features in call order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn Feature>> {
        self.all.iter()
    }

    /// Returns a host's disco#info features, sorted.
    #[must_use]
    pub fn host_features(&self) -> Vec<&'static str> {
        self.advertised_features(&[IqTarget::Host], |disco| [disco.host, &[]])
    }

    /// Returns an account's disco#info features, sorted. Owner-only features are included if `is_own` is set.
    #[must_use]
    pub fn account_features(&self, is_own: bool) -> Vec<&'static str> {
        match is_own {
            true => self.advertised_features(&[IqTarget::OwnAccount, IqTarget::AnyAccount], |disco| {
                [disco.account, disco.own_account]
            }),
            false => self.advertised_features(&[IqTarget::AnyAccount], |disco| [disco.account, &[]]),
        }
    }

    /// Returns the service discovery entries of all enabled features.
    pub fn disco(&self) -> impl Iterator<Item = Disco> {
        self.all
            .iter()
            .map(|feature| feature.disco())
            .filter(|disco| !disco.is_disabled)
    }

    /// Collects the IQ namespaces handled for the recipients in `to`, plus the disco features selected by `extra_features`.
    fn advertised_features(
        &self,
        to: &[IqTarget],
        extra_features: fn(&Disco) -> [&'static [&'static str]; 2],
    ) -> Vec<&'static str> {
        let mut namespaces: Vec<&str> = Vec::new();
        for feature in &self.all {
            let disco = feature.disco();
            if disco.is_disabled {
                continue;
            }
            namespaces.extend(extra_features(&disco).into_iter().flatten());
            let payloads = feature
                .iq_payloads()
                .iter()
                .filter(|(recipient, _, _)| to.contains(recipient));
            namespaces.extend(payloads.map(|(_, _, ns)| *ns));
        }
        namespaces.sort_unstable();
        namespaces.dedup();
        namespaces
    }

    /// Returns the stream features that `host` offers after authentication.
    #[must_use]
    pub fn stream_features(&self, host: &str) -> Vec<Element> {
        let features = self.all.iter();
        features
            .filter_map(|feature| feature.stream_feature(self, host))
            .collect()
    }

    /// Returns the features that a client can request inline during resource binding (XEP-0386).
    pub fn inline_features(&self) -> impl Iterator<Item = &'static str> {
        self.disco().flat_map(|disco| disco.inline.iter().copied())
    }

    /// Handles a request for a disco node, or returns `None` if no feature owns the node.
    pub async fn handle_disco_node(&self, node: &str, request: &Request) -> Option<IqResult> {
        for feature in &self.all {
            if let Some(response) = feature.handle_disco_node(node, request).await {
                return Some(response);
            }
        }
        None
    }

    /// Runs the filters for one side, stopping at the first that drops or rejects the stanza.
    pub(crate) fn filter(&self, side: Side, flow: &mut RoutingState<'_>) -> FilterResult {
        for (phase, feature) in &self.filters[side as usize] {
            match feature.filter(side, *phase, flow) {
                FilterResult::Continue => {}
                other => return other,
            }
        }
        FilterResult::Continue
    }

    /// Runs [`Feature::recheck`], stopping at the first feature that drops or rejects the message.
    pub(crate) fn recheck(&self, flow: &RoutingState<'_>) -> FilterResult {
        self.filters[Side::Receiving as usize]
            .iter()
            .map(|(_, feature)| feature.recheck(flow))
            .find(|result| !result.is_continue())
            .unwrap_or(FilterResult::Continue)
    }

    /// Returns the feature that handles this IQ payload.
    pub(crate) fn iq_handler(&self, to: IqTarget, name: &str, ns: &str) -> Option<&Arc<dyn Feature>> {
        let mut handlers = self.iq_handlers.iter();
        let found =
            handlers.find(|((recipient, own_name, own_ns), _)| *recipient == to && *own_name == name && *own_ns == ns);
        found.map(|(_, feature)| feature)
    }

    /// Returns the provider of each delegated task.
    pub fn providers(&self) -> &Providers {
        &self.providers
    }

    /// Looks up a feature by type.
    #[must_use]
    pub fn find<F: Feature>(&self) -> Option<&F> {
        self.all
            .iter()
            .find_map(|feature| (&**feature as &dyn Any).downcast_ref())
    }

    /// Looks up a feature by name.
    pub(crate) fn find_by_name(&self, name: &str) -> Option<&Arc<dyn Feature>> {
        self.all.iter().find(|feature| feature.name() == name)
    }
}

/// Collects the filters for one side, ordered by phase and then by feature order.
fn filters(all: &[Arc<dyn Feature>], side: Side) -> Vec<(Phase, Arc<dyn Feature>)> {
    let registrations = all
        .iter()
        .flat_map(|feature| feature.filters().iter().map(move |position| (position, feature)));
    let mut filters: Vec<_> = registrations
        .filter(|((filter_side, _), _)| *filter_side == side)
        .map(|((_, phase), feature)| (*phase, feature.clone()))
        .collect();
    filters.sort_by_key(|(phase, _)| *phase);
    filters
}

/// Builds the IQ dispatch table, panicking if two features claim the same payload.
fn iq_handlers(all: &[Arc<dyn Feature>]) -> Vec<(IqPayload, Arc<dyn Feature>)> {
    let mut table: Vec<(IqPayload, Arc<dyn Feature>)> = Vec::new();
    for feature in all {
        for payload in feature.iq_payloads() {
            if let Some((_, other)) = table.iter().find(|(registered, _)| registered == payload) {
                panic!("{} and {} both handle {payload:?}", other.name(), feature.name());
            }
            table.push((*payload, feature.clone()));
        }
    }
    table
}

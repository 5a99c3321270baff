//! The table of features, indexed by what they react to.

use std::{any::Any, sync::Arc};

use protocol::Element;

use crate::{Answer, Disco, Feature, FilterResult, Flow, Phase, Ports, Request, Side, To, feature::IqPayload};

/// All features of this server, in the order in which they are called.
pub struct Features {
    all: Vec<Arc<dyn Feature>>,
    /// Filters of each side, sorted by phase.
    filters: [Vec<(Phase, Arc<dyn Feature>)>; 2],
    answers: Vec<(IqPayload, Arc<dyn Feature>)>,
    ports: Ports,
}

impl Features {
    /// Indexes these features.
    ///
    /// # Panics
    /// If two features answer the same payload.
    #[must_use]
    pub fn new(all: Vec<Arc<dyn Feature>>) -> Self {
        let mut ports = Ports::default();
        all.iter().for_each(|feature| Arc::clone(feature).connect(&mut ports));
        Self {
            filters: [Side::Sending, Side::Receiving].map(|side| filters(&all, side)),
            answers: answers(&all),
            ports,
            all,
        }
    }

    /// Every feature, in the order of the table.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn Feature>> {
        self.all.iter()
    }

    /// Features of the server for disco#info, sorted.
    #[must_use]
    pub fn host_features(&self) -> Vec<&'static str> {
        self.announced(&[To::Host], |disco| [disco.host, &[]])
    }

    /// Features of an account for disco#info, sorted. Only its own clients see what it answers to nobody else.
    #[must_use]
    pub fn account_features(&self, is_own: bool) -> Vec<&'static str> {
        match is_own {
            true => self.announced(&[To::OwnAccount, To::AnyAccount], |disco| {
                [disco.account, disco.own_account]
            }),
            false => self.announced(&[To::AnyAccount], |disco| [disco.account, &[]]),
        }
    }

    /// What the features that are switched on add to service discovery.
    pub fn disco(&self) -> impl Iterator<Item = Disco> {
        self.all
            .iter()
            .map(|feature| feature.disco())
            .filter(|disco| !disco.is_off)
    }

    /// Namespaces of the payloads that are answered to these recipients, and `others`.
    fn announced(&self, to: &[To], others: fn(&Disco) -> [&'static [&'static str]; 2]) -> Vec<&'static str> {
        let mut announced: Vec<&str> = Vec::new();
        for feature in &self.all {
            let disco = feature.disco();
            if disco.is_off {
                continue;
            }
            announced.extend(others(&disco).into_iter().flatten());
            let answers = feature.answers().iter().filter(|(at, _, _)| to.contains(at));
            announced.extend(answers.map(|(_, _, ns)| *ns));
        }
        announced.sort_unstable();
        announced.dedup();
        announced
    }

    /// Stream features of a host that are offered after authentication.
    #[must_use]
    pub fn stream_features(&self, host: &str) -> Vec<Element> {
        let features = self.all.iter();
        features
            .filter_map(|feature| feature.stream_feature(self, host))
            .collect()
    }

    /// Features that a client can request together with its resource (XEP-0386).
    pub fn inline_features(&self) -> impl Iterator<Item = &'static str> {
        self.disco().flat_map(|disco| disco.inline.iter().copied())
    }

    /// Answers a disco request for a node of the server; `None` if no feature has this node.
    pub async fn answer_node(&self, node: &str, request: &Request) -> Option<Answer> {
        for feature in &self.all {
            if let Some(answer) = feature.answer_node(node, request).await {
                return Some(answer);
            }
        }
        None
    }

    /// Runs the filters of one side.
    pub(crate) fn filter(&self, side: Side, flow: &mut Flow<'_>) -> FilterResult {
        for (phase, feature) in &self.filters[side as usize] {
            match feature.filter(side, *phase, flow) {
                FilterResult::Continue => {}
                other => return other,
            }
        }
        FilterResult::Continue
    }

    /// The feature that answers this payload.
    pub(crate) fn answering(&self, to: To, name: &str, ns: &str) -> Option<&Arc<dyn Feature>> {
        let mut answers = self.answers.iter();
        let found = answers.find(|((at, own_name, own_ns), _)| *at == to && *own_name == name && *own_ns == ns);
        found.map(|(_, feature)| feature)
    }

    /// The features behind the ports.
    pub fn ports(&self) -> &Ports {
        &self.ports
    }

    /// The feature of this type.
    #[must_use]
    pub fn find<F: Feature>(&self) -> Option<&F> {
        self.all
            .iter()
            .find_map(|feature| (&**feature as &dyn Any).downcast_ref())
    }

    /// The feature with this name.
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<dyn Feature>> {
        self.all.iter().find(|feature| feature.name() == name)
    }
}

/// Filters of one side, sorted by phase; within a phase in the order of the table.
fn filters(all: &[Arc<dyn Feature>], side: Side) -> Vec<(Phase, Arc<dyn Feature>)> {
    let places = all
        .iter()
        .flat_map(|feature| feature.filters().iter().map(move |place| (place, feature)));
    let mut filters: Vec<_> = places
        .filter(|((at, _), _)| *at == side)
        .map(|((_, phase), feature)| (*phase, feature.clone()))
        .collect();
    filters.sort_by_key(|(phase, _)| *phase);
    filters
}

/// Table of the features by payload. No two features have the same one.
fn answers(all: &[Arc<dyn Feature>]) -> Vec<(IqPayload, Arc<dyn Feature>)> {
    let mut table: Vec<(IqPayload, Arc<dyn Feature>)> = Vec::new();
    for feature in all {
        for payload in feature.answers() {
            if let Some((_, other)) = table.iter().find(|(known, _)| known == payload) {
                panic!("{} and {} both handle {payload:?}", other.name(), feature.name());
            }
            table.push((*payload, feature.clone()));
        }
    }
    table
}

//! `/certificates`: every host's certificate, on this node or on a peer.

use askama::Template;
use certificates::{AcmeOverview, AcmeState, ListRevocations, ReadCertificates, ShowAcme};
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    certificates::{CertificateSource, HostCertificate, RevocationListInfo, Severity},
    cluster::{FindNode, ListNodes, Node, NodeState, ShowCluster},
};

use crate::{
    error_page::render_html,
    fields::{encode_segment, with_query},
    format,
    frame::PageLayout,
    language::{filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/certificates", ReadCertificates::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "certificates.html")]
struct Page {
    layout: PageLayout,
    selected_node: SelectedNode,
    rows: Vec<Row>,
    /// The ACME directory URL, if ACME is enabled.
    acme_directory_url: Option<String>,
    /// The console's hostnames, each paired with whether a certificate covers it.
    console_names: Vec<(String, bool)>,
    /// `(is_outdated, list)` for each certificate revocation list (CRL).
    revocations: Vec<(bool, RevocationListInfo)>,
    /// The error to show if the CRLs could not be loaded.
    revocations_error: Option<String>,
}

/// One host's row in the certificate table.
pub(super) struct Row {
    pub(super) info: HostCertificate,
    /// A translated description of where the certificate came from.
    pub(super) source: String,
    /// Advice about the certificate, as `(CSS class, message)`.
    pub(super) advice: Vec<(&'static str, String)>,
    pub(super) link: String,
    /// CSS class and description of the ACME order status, if ACME is enabled for the host.
    pub(super) acme_status: Option<(&'static str, String)>,
}

/// The node whose certificates are shown. Each node has its own certificate files.
pub(super) struct SelectedNode {
    /// The node ID, or `None` for the local node.
    pub(super) node: Option<u64>,
    pub(super) name: String,
    /// Identifies the node in URLs. Empty for the local node.
    link_name: String,
    /// All nodes, for looking up names.
    nodes: Vec<Node>,
    /// URL and name of each other cluster member.
    pub(super) others: Vec<(String, String)>,
}

async fn page(request: PageRequest) -> PageResult {
    let selected_node = SelectedNode::find(&request).await?;
    let hosts = request
        .call(ReadCertificates {
            node: selected_node.node,
        })
        .await?;
    let console_names = console_names(&request, &hosts).await?;
    let acme = request.call(ShowAcme {}).await?;
    let now = Timestamp::now();
    let (revocations, revocations_error) = match request
        .call(ListRevocations {
            node: selected_node.node,
        })
        .await
    {
        Ok(lists) => (flag_outdated(lists, now), None),
        Err(error) => (Vec::new(), Some(translate_message(&error))),
    };
    let row = |info: HostCertificate| Row::new(info, &selected_node, now).with_acme_status(&acme);
    Ok(render_html(&Page {
        layout: request.layout(t("Certificates")).await,
        rows: hosts.into_iter().map(row).collect(),
        acme_directory_url: acme.enabled.then(|| acme.directory_url.clone()),
        console_names,
        revocations,
        revocations_error,
        selected_node,
    }))
}

/// Returns the hostnames in `console.hosts`, each paired with whether a certificate in `host_certificates` covers it.
async fn console_names(
    request: &PageRequest,
    host_certificates: &[HostCertificate],
) -> Result<Vec<(String, bool)>, OpsError> {
    let values = request.services().properties.effective_values().await?;
    let names = values.get("console.hosts").and_then(|names| names.value.as_list());
    let with_coverage = |name: &String| (name.clone(), host_certificates.iter().any(|host| host.covers(name)));
    Ok(names.unwrap_or_default().iter().map(with_coverage).collect())
}

/// Pairs each CRL with whether its next update time has passed.
fn flag_outdated(lists: Vec<RevocationListInfo>, now: Timestamp) -> Vec<(bool, RevocationListInfo)> {
    let is_outdated = |list: &RevocationListInfo| list.next_at.is_some_and(|next| next < now);
    lists.into_iter().map(|list| (is_outdated(&list), list)).collect()
}

impl Row {
    pub(super) fn new(info: HostCertificate, selected_node: &SelectedNode, now: Timestamp) -> Self {
        let advice = info.advice(now).into_iter();
        Self {
            source: describe_source(&info),
            advice: advice
                .map(|(severity, text)| (css_class(severity), translate_message(text)))
                .collect(),
            link: selected_node.link(&format!("/certificates/host/{}", encode_segment(&info.host))),
            info,
            acme_status: None,
        }
    }

    /// Adds the host's ACME order status.
    pub(super) fn with_acme_status(self, acme: &AcmeOverview) -> Self {
        let host = acme.hosts.iter().find(|host| host.host == self.info.host);
        let acme_host = host.filter(|host| host.state != AcmeState::Off);
        let state = acme_host.map(|host| host.describe(&|at| format::time(&at)));
        Self {
            acme_status: state.map(|(severity, text)| (css_class(severity), translate_message(text))),
            ..self
        }
    }
}

impl SelectedNode {
    /// Resolves the `node` parameter from the query string or form, defaulting to the local node.
    pub(super) async fn find(request: &PageRequest) -> Result<Self, OpsError> {
        let local_id = request.call(ShowCluster {}).await?.node;
        let selected = match (request.query.raw("node"), request.form.raw("node")) {
            ("", "") => None,
            ("", text) | (text, _) => Some(request.call(FindNode { node: text.to_owned() }).await?),
        };
        let selected = selected.filter(|node| Some(node.id) != local_id);

        let nodes = request.call(ListNodes {}).await?.nodes;
        let selected_id = selected.as_ref().map(|node| node.id).or(local_id);
        let name = nodes.iter().find(|node| Some(node.id) == selected_id);
        let others = nodes
            .iter()
            .filter(|node| node.state == NodeState::Member && Some(node.id) != selected_id);
        let others = others.map(|node| {
            (
                with_query("/certificates", &[("node", &node.link_name)]),
                node.name.clone(),
            )
        });

        Ok(Self {
            name: name.map_or_else(|| t("this node").to_owned(), |node| node.name.clone()),
            others: others.collect(),
            node: selected.as_ref().map(|node| node.id),
            link_name: selected.map_or_default(|node| node.link_name),
            nodes,
        })
    }

    /// Returns a link to `path` that preserves the node selection.
    pub(super) fn link(&self, path: &str) -> String {
        with_query(path, &[("node", &self.link_name)])
    }

    /// Returns the value for the hidden `node` form field.
    pub(super) fn field(&self) -> &str {
        &self.link_name
    }

    /// Returns the display name for a node ID.
    pub(super) fn name_of(&self, node: &u64) -> String {
        super::sessions::node_display_name(&self.nodes, *node)
    }

    pub(super) fn is_clustered(&self) -> bool {
        !self.others.is_empty()
    }
}

pub(super) fn css_class(severity: Severity) -> &'static str {
    match severity {
        Severity::Good => "good",
        Severity::Warn => "warn",
        Severity::Bad => "bad",
    }
}

fn describe_source(info: &HostCertificate) -> String {
    match &info.source {
        _ if info.chain.is_empty() => t("none##source").to_owned(),
        CertificateSource::Generated => t("created by the server").to_owned(),
        CertificateSource::Imported => t("imported by an administrator").to_owned(),
        CertificateSource::Acme => t("ordered through ACME").to_owned(),
        CertificateSource::Configuration(config_key) => t1("file specified by {0}", config_key),
    }
}

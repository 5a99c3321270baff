//! Operations that list a node's certificates and revocation lists.

use ops::{
    certificates::{
        CertificateAction, CertificateFacts, CertificateResponse, CertificateSource, ChainTrust, HostCertificate,
        RevocationListInfo, Severity,
    },
    prelude::*,
    server::covers,
};
use storage::{CertificateOrigin, StoredCertificate};

use super::{incompatible_version, run_on_node};
use crate::{LocalCertificates, Vault};

/// Queries a node for the certificate of each host.
#[derive(Debug, Default)]
pub struct ReadCertificates {
    /// Node to query, or `None` for this one.
    pub node: Option<u64>,
}

impl Operation for ReadCertificates {
    const NAME: &str = "certificate.read";
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<HostCertificate>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<HostCertificate>, OpsError> {
        let CertificateResponse::Hosts(mut hosts) = run_on_node(cx, self.node, CertificateAction::List).await? else {
            return Err(incompatible_version(self.node));
        };
        mark_acme_issued(cx, &mut hosts).await;
        find_uncovered_services(cx, &mut hosts);
        Ok(hosts)
    }
}

/// Marks the certificates obtained through ACME. Database errors are ignored, since the list is still useful without
/// the marks.
async fn mark_acme_issued(cx: Call<'_>, hosts: &mut [HostCertificate]) {
    let stored = Vault::from_services(&cx).certificates().await.unwrap_or_default();
    for host in hosts
        .iter_mut()
        .filter(|host| host.source == CertificateSource::Imported)
    {
        let fingerprint = host.chain.first().map(|leaf| leaf.fingerprint.as_str());
        let is_match = |stored: &&StoredCertificate| {
            let chain = transport::read_chain(&stored.chain).unwrap_or_default();
            stored.domain == host.host && chain.first().map(|leaf| leaf.fingerprint.as_str()) == fingerprint
        };
        let stored = stored.iter().find(is_match);
        if stored.is_some_and(|stored| stored.origin == CertificateOrigin::Acme) {
            host.source = CertificateSource::Acme;
        }
    }
}

fn find_uncovered_services(cx: Call<'_>, hosts: &mut [HostCertificate]) {
    for host in hosts {
        let Some(leaf) = host.chain.first() else { continue };
        let is_covered = |service: &String| leaf.names.iter().any(|name| covers(name, service));
        let mut services = cx.subsystem::<dyn LocalCertificates>().service_domains(&host.host);
        services.retain(|service| !is_covered(service));
        host.uncovered_services = services;
    }
}

/// List each host's certificate, with any problems and recommendations.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListCertificates {
    /// ID of a cluster node. Default: the node that handles this request.
    #[arg(skip)]
    pub node: Option<u64>,
}

/// Certificates of all hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateList {
    /// One entry for each host.
    pub certificates: Vec<CertificateReport>,
}

/// Status of one host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HostCertificate)]
pub struct CertificateReport {
    /// The host's domain.
    pub host: String,
    /// Origin of the certificate: `made` (self-signed by the server), `put-in` (imported by an administrator), `acme`
    /// (issued through ACME) or `configuration`.
    pub source: String,
    /// Where the certificate file is configured. If set, the certificate can only be changed there.
    pub configured_by: Option<String>,
    /// Whether the certificate covers the host's domain.
    pub covers_host: bool,
    /// `self-signed`, `complete`, `incomplete` or `unknown`.
    pub chain_state: String,
    /// Issuer of the last certificate, if the chain does not lead to a trusted CA.
    pub missing_issuer: Option<String>,
    /// Days until the first certificate in the chain expires. None if the host has no certificate.
    pub days_left: Option<i64>,
    /// The highest severity in `advice`.
    pub state: Severity,
    /// Recommendations, most severe first.
    pub advice: Vec<String>,
    /// Certificate chain: the host's certificate first, followed by each issuer in order.
    pub chain: Vec<CertificateFacts>,
    /// PEM signing request (CSR) whose certificate has not been imported yet.
    pub pending_request: Option<String>,
    /// When the pending signing request was created.
    pub pending_request_at: Option<Timestamp>,
}

impl Operation for ListCertificates {
    const NAME: &str = "certificate.list";
    const ROUTE: Route = Route::get("/certificates");
    const PERMISSION: Permission = ReadCertificates::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = CertificateList;

    async fn run(self, cx: Call<'_>) -> Result<CertificateList, OpsError> {
        let hosts = cx.call(ReadCertificates { node: self.node }).await?;
        let now = cx.now();
        Ok(CertificateList {
            certificates: hosts
                .into_iter()
                .map(|host| CertificateReport::new(host, now))
                .collect(),
        })
    }
}

impl Command for ListCertificates {
    fn print(&self, list: &CertificateList) -> Printout {
        Printout::table(
            &list.certificates,
            ["HOST", "STATE", "EXPIRES", "KEY", "ISSUER", "SHA-256"],
            |host| {
                let column = |take: fn(&CertificateFacts) -> String| or_dash(host.chain.first().map(take));
                [
                    host.host.clone(),
                    host.advice.first().map_or_default(|text| host.state.label(text)),
                    column(|leaf| format_timestamp(leaf.not_after)),
                    column(|leaf| leaf.key.clone()),
                    column(|leaf| leaf.issuer.clone()),
                    column(|leaf| leaf.fingerprint.clone()),
                ]
            },
        )
    }
}

impl CertificateReport {
    fn new(host: HostCertificate, now: Timestamp) -> Self {
        let advice = host.advice(now);
        let (source, configured_by) = match &host.source {
            CertificateSource::Generated => ("made", None),
            CertificateSource::Imported => ("put-in", None),
            CertificateSource::Acme => ("acme", None),
            CertificateSource::Configuration(by) => ("configuration", Some(by.clone())),
        };
        let missing_issuer = match &host.trust {
            ChainTrust::Incomplete(issuer) => Some(issuer.clone()),
            _ => None,
        };
        Self {
            source: source.to_owned(),
            configured_by,
            covers_host: host.covers_host,
            chain_state: match host.trust {
                ChainTrust::SelfSigned => "self-signed",
                ChainTrust::Complete => "complete",
                ChainTrust::Incomplete(_) => "incomplete",
                ChainTrust::Unknown => "unknown",
            }
            .to_owned(),
            missing_issuer,
            days_left: host.days_left(now),
            state: advice.first().map_or(Severity::Good, |(severity, _)| *severity),
            advice: advice.into_iter().map(|(_, text)| text.to_string()).collect(),
            chain: host.chain,
            pending_request_at: host.request.as_ref().map(|request| request.created_at),
            pending_request: host.request.map(|request| request.pem),
            host: host.host,
        }
    }
}

/// Lists the CRLs (`tls.crl`) that a node applies to client and remote server certificates.
#[derive(Debug, Default)]
pub struct ListRevocations {
    /// Node to query, or `None` for this one.
    pub node: Option<u64>,
}

impl Operation for ListRevocations {
    const NAME: &str = "certificate.revocations";
    const PERMISSION: Permission = ReadCertificates::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<RevocationListInfo>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<RevocationListInfo>, OpsError> {
        match run_on_node(cx, self.node, CertificateAction::Revocations).await? {
            CertificateResponse::Revocations(lists) => Ok(lists),
            _ => Err(incompatible_version(self.node)),
        }
    }
}

//! Operations that import certificates, generate self-signed ones, and create CSRs.

use ops::{
    accounts::Password,
    certificates::{
        CertificateAction, CertificateRejection, CertificateResponse, CsrRequest, ImportRequest, KeyAlgorithm,
    },
    cluster::NodeNames,
    prelude::*,
    server::covers,
};

use super::{incompatible_version, run_on_node};
use crate::{LocalCertificates, Vault, rejection::is_domain};

/// Maximum size of a PEM chain or key, enough for dozens of certificates.
pub const MAX_PEM_BYTES: usize = 96 * 1024;
/// Maximum number of names in a CSR.
const MAX_NAMES: usize = 50;

/// Install a certificate. It applies to new connections immediately.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportCertificate {
    /// ID of a cluster node. Default: the node that handles this request.
    pub node: Option<u64>,
    /// Host to install the certificate for. Default: every host that it covers.
    pub host: Option<String>,
    /// PEM certificate chain: the host's certificate first, followed by each issuer in order.
    pub chain: String,
    /// PEM private key. Default: the key of the pending signing request, or the current key.
    #[schema(value_type = Option<String>)]
    pub key: Option<Password>,
    /// Install the certificate on all cluster nodes, including those that join later.
    #[serde(default)]
    pub everywhere: bool,
}

/// An installed certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstalledCertificate {
    /// Hosts that use the certificate.
    pub hosts: Vec<String>,
    /// SHA-256 fingerprint.
    #[serde(rename = "fingerprint_sha256")]
    pub fingerprint: String,
    /// Nodes on which installation failed.
    pub failed: Vec<FailedInstallation>,
}

/// A node that failed to install a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = FailedNode)]
pub struct FailedInstallation {
    /// Node ID.
    pub node: u64,
    /// Node name.
    #[serde(default)]
    pub name: String,
    /// Error message.
    #[schema(value_type = String)]
    #[serde(rename = "why")]
    pub reason: Text,
}

impl Operation for ImportCertificate {
    const NAME: &str = "certificate.import";
    const ROUTE: Route = Route::post("/certificates").body("NewCertificate").query(&["node"]);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = InstalledCertificate;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(
            self.host.as_deref().unwrap_or("all hosts in the certificate"),
        ))
    }

    async fn run(self, cx: Call<'_>) -> Result<InstalledCertificate, OpsError> {
        let Self {
            node,
            host,
            chain,
            key,
            everywhere,
        } = self;
        check_length("chain", &chain)?;
        check_length("key", key.as_ref().map_or("", Password::reveal))?;
        let request = ImportRequest { host, chain, key };

        // Validate a cluster-wide certificate locally first, so that an invalid one is never distributed.
        let first_node = if everywhere { None } else { node };
        let mut installed = install(cx, first_node, CertificateAction::Import(request.clone())).await?;
        if everywhere {
            installed.failed = send_to_peers(cx, request.clone()).await;
            store(cx, &request, &installed.hosts).await?;
        }
        let InstalledCertificate { hosts, fingerprint, .. } = &installed;
        tracing::info!(actor = %cx.actor, ?hosts, fingerprint, "certificate installed");
        Ok(installed)
    }

    fn outcome(installed: &InstalledCertificate) -> String {
        installed.outcome()
    }
}

/// Saves a certificate and its encrypted key in the database, for nodes that are offline or join later.
async fn store(cx: Call<'_>, request: &ImportRequest, hosts: &[String]) -> Result<(), OpsError> {
    let chain = transport::extract_certificates(&request.chain);
    let save = async {
        let key = cx
            .subsystem::<dyn LocalCertificates>()
            .key_for(&chain)
            .ok_or_else(|| text!("its key is missing"))?;
        for host in hosts {
            let result = Vault::from_services(&cx).store_imported(host, &chain, &key).await;
            result.map_err(|error| error.text())?;
        }
        Ok::<(), Text>(())
    };
    save.await.map_err(|reason: Text| {
        OpsError::Rejected(text!(
            "the certificate is active, but could not be stored for nodes that join later: {reason}"
        ))
    })
}

/// Installs the certificate on all peers and returns the failures.
async fn send_to_peers(cx: Call<'_>, mut request: ImportRequest) -> Vec<FailedInstallation> {
    let local = cx.clustering.live.local_state();
    let peers: Vec<u64> = local
        .members
        .iter()
        .map(|member| member.node)
        .filter(|node| Some(*node) != local.node)
        .collect();
    if request.key.is_none() {
        // The key exists only on this node, so send it along.
        request.key = cx.subsystem::<dyn LocalCertificates>().key_for(&request.chain);
    }

    let mut failed = Vec::new();
    for node in peers {
        if let Err(error) = run_on_node(cx, Some(node), CertificateAction::Import(request.clone())).await {
            failed.push(FailedInstallation {
                node,
                name: NodeNames::read(&cx, cx.actor).await.display_name(node),
                reason: error.text(),
            });
        }
    }
    failed
}

/// Replace the current certificate with a new self-signed one.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CreateSelfSigned {
    /// The host's domain.
    pub host: String,
    /// ID of a cluster node. Default: the node that handles this request.
    #[arg(skip)]
    pub node: Option<u64>,
}

impl Operation for CreateSelfSigned {
    const NAME: &str = "certificate.self-signed";
    const ROUTE: Route = Route::post("/certificates/{host}/self-signed");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = InstalledCertificate;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<InstalledCertificate, OpsError> {
        install(cx, self.node, CertificateAction::SelfSigned(self.host)).await
    }

    fn outcome(installed: &InstalledCertificate) -> String {
        installed.outcome()
    }
}

impl Command for CreateSelfSigned {
    fn print(&self, installed: &InstalledCertificate) -> Printout {
        installed.printout()
    }
}

async fn install(cx: Call<'_>, node: Option<u64>, action: CertificateAction) -> Result<InstalledCertificate, OpsError> {
    match run_on_node(cx, node, action).await? {
        CertificateResponse::Installed { hosts, fingerprint } => Ok(InstalledCertificate {
            hosts,
            fingerprint,
            failed: Vec::new(),
        }),
        _ => Err(incompatible_version(node)),
    }
}

impl InstalledCertificate {
    /// Formats the outcome for the audit log. It contains only details that any TLS handshake would reveal.
    fn outcome(&self) -> String {
        let mut text = format!("done: {} for {}", self.fingerprint, self.hosts.join(", "));
        for FailedInstallation { name, reason, .. } in &self.failed {
            text += &format!("; failed on node {name}: {reason}");
        }
        text
    }

    /// Formats the result for CLI output. The command fails if installation failed on any node.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let failed = self
            .failed
            .iter()
            .map(|node| format!("import failed on node {}: {}", node.name, node.reason));
        let failed = failed.collect::<Vec<_>>().join("\n");
        let text = format!("in use for {}: {}", self.hosts.join(", "), self.fingerprint);
        Printout::from(text).with_failure(Some(failed).filter(|failed| !failed.is_empty()))
    }
}

/// Create and print a certificate signing request (CSR) to submit to a CA. The private key stays in the data directory.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RequestCertificate {
    /// The host's domain.
    pub host: String,
    /// ID of a cluster node. Default: the node that handles this request.
    #[arg(skip)]
    pub node: Option<u64>,
    /// Additional DNS name, such as *.example.org. May be repeated.
    #[serde(default)]
    #[schema(default = json!([]))]
    #[arg(long = "name", value_name = "NAME")]
    pub names: Vec<String>,
    /// Omit the host's service domains, such as conference.example.org, which a running server adds by default.
    #[serde(default)]
    #[arg(long)]
    pub no_services: bool,
    /// Type of the new private key.
    #[serde(default)]
    #[schema(default = "ecdsa-p256")]
    #[arg(long, value_enum, default_value_t)]
    pub key: KeyAlgorithm,
    /// Organization.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub organization: String,
    /// Organizational unit.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub unit: String,
    /// City.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub city: String,
    /// State or province.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub state: String,
    /// Two-letter uppercase country code.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub country: String,
}

/// A certificate signing request (CSR).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningRequest {
    /// The CSR in PEM format. The private key stays on the node.
    pub request: String,
}

impl Operation for RequestCertificate {
    const NAME: &str = "certificate.request";
    const ROUTE: Route = Route::post("/certificates/{host}/request")
        .body("NewRequest")
        .query(&["node"]);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = SigningRequest;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<SigningRequest, OpsError> {
        let mut request = CsrRequest {
            host: self.host,
            names: self.names,
            key: self.key,
            organization: self.organization,
            unit: self.unit,
            city: self.city,
            state: self.state,
            country: self.country,
        };
        check_request(&request)?;
        if !self.no_services {
            let host = request.host.trim().to_lowercase();
            for service in cx.subsystem::<dyn LocalCertificates>().service_domains(&host) {
                if is_domain(&service) && !request.names.iter().any(|name| covers(name.trim(), &service)) {
                    request.names.push(service);
                }
            }
        }
        match run_on_node(cx, self.node, CertificateAction::Request(request)).await? {
            CertificateResponse::Request(request) => Ok(SigningRequest { request }),
            _ => Err(incompatible_version(self.node)),
        }
    }
}

impl Command for RequestCertificate {
    const COMMAND: &str = "certificate.csr";

    fn offline_warning(&self) -> Option<&str> {
        const WARNING: &str = "the server is not running, so the host's service domains were not added: \
                               start it and create the request again, or list them with --name";
        (!self.no_services).then_some(WARNING)
    }

    fn print(&self, created: &SigningRequest) -> Printout {
        created.request.trim_end().into()
    }
}

/// Delete cluster-wide certificates and ACME accounts that cannot be decrypted because the encryption key is lost.
/// Certificate files on the nodes are kept.
///
/// If only this node lacks the key, this deletes data that the other nodes are still using.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeleteUnreadableCertificates {}

/// Result of deleting unreadable certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedCertificates {
    /// Number of deleted certificates and ACME accounts.
    #[serde(rename = "forgotten")]
    pub count: usize,
}

impl Operation for DeleteUnreadableCertificates {
    const NAME: &str = "certificate.forget-unreadable";
    const ROUTE: Route = Route::delete("/certificates/unreadable").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedCertificates;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new("all servers"))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedCertificates, OpsError> {
        Ok(DeletedCertificates {
            count: Vault::from_services(&cx).delete_unreadable().await?,
        })
    }

    fn outcome(deleted: &DeletedCertificates) -> String {
        format!("done: {} forgotten", deleted.count)
    }
}

impl Command for DeleteUnreadableCertificates {
    const COMMAND: &str = "certificate.delete-unreadable";

    fn print(&self, deleted: &DeletedCertificates) -> Printout {
        format!("deleted: {}", deleted.count).into()
    }
}

fn check_length(field: &'static str, text: &str) -> Result<(), OpsError> {
    if text.len() <= MAX_PEM_BYTES {
        return Ok(());
    }
    let max = MAX_PEM_BYTES / 1024;
    let reason = match field {
        "key" => text!("the key is too long: the limit is {max} KiB"),
        _ => text!("the chain is too long: the limit is {max} KiB"),
    };
    Err(OpsError::Certificate(CertificateRejection::new(field, reason)))
}

/// Checks a signing request against the upper bounds of X.520 (RFC 5280 appendix A.1).
fn check_request(request: &CsrRequest) -> Result<(), OpsError> {
    let reject = |field: &str, reason: Text| Err(OpsError::Certificate(CertificateRejection::new(field, reason)));
    if request.names.len() > MAX_NAMES {
        return reject("names", text!("a request can have at most 50 names"));
    }
    for (field, text) in [
        ("organization", &request.organization),
        ("unit", &request.unit),
        ("city", &request.city),
        ("state", &request.state),
    ] {
        if text.chars().count() > 64 {
            return reject(field, text!("enter at most 64 characters"));
        }
    }
    let country = request.country.as_bytes();
    let is_country = country.len() == 2 && country.iter().all(u8::is_ascii_uppercase);
    if !country.is_empty() && !is_country {
        return reject(
            "country",
            text!("enter a two-letter uppercase country code, such as DE, or leave it empty"),
        );
    }
    Ok(())
}

//! New certificates: imported, self-signed, or requested from an authority.

use ops::{
    accounts::Password,
    certificates::{CertificateAction, CertificateAnswer, CertificateRefusal, CsrRequest, ImportRequest, KeyAlgorithm},
    cluster::NodeNames,
    prelude::*,
    server::covers,
};

use super::{ask, incompatible_version};
use crate::{LocalCertificates, Vault, refusal::is_domain};

/// Upper limit for a chain or a key in bytes; enough for dozens of certificates.
pub const PEM_BYTES_MAX: usize = 96 * 1024;
/// Upper limit for names in a signing request.
const NAMES_MAX: usize = 50;

/// Install a certificate. New connections use it at once.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportCertificate {
    /// Node number of a server in the cluster. Default: the server that handles this request.
    pub node: Option<u64>,
    /// The host. Default: every host that the certificate names.
    pub host: Option<String>,
    /// PEM: the host's certificate first, then each one that signed the one before.
    pub chain: String,
    /// PEM: the private key. Default: the key of the open signing request, or the key in use.
    #[schema(value_type = Option<String>)]
    pub key: Option<Password>,
    /// Install it on all servers of the cluster, including those that join later.
    #[serde(default)]
    pub everywhere: bool,
}

/// An installed certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstalledCertificate {
    /// Hosts that use it.
    pub hosts: Vec<String>,
    /// SHA-256 hash of the certificate.
    #[serde(rename = "fingerprint_sha256")]
    pub fingerprint: String,
    /// Servers that could not install it.
    pub failed: Vec<FailedInstallation>,
}

/// A server that could not install a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = FailedServer)]
pub struct FailedInstallation {
    /// Its node number.
    pub node: u64,
    /// Its name.
    #[serde(default)]
    pub name: String,
    /// Reason.
    #[schema(value_type = String)]
    pub why: Text,
}

impl Operation for ImportCertificate {
    const NAME: &str = "certificate.import";
    const ROUTE: Route = Route::post("/certificates").body("NewCertificate").query(&["node"]);
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = InstalledCertificate;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(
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
        // This server checks the certificate first. If it refuses it, no other server receives it.
        let first = node.filter(|_| !everywhere);
        let mut installed = install(cx, first, CertificateAction::Import(request.clone())).await?;
        if everywhere {
            installed.failed = send_to_others(cx, request.clone()).await;
            store(cx, &request, &installed.hosts).await?;
        }
        let InstalledCertificate { hosts, fingerprint, .. } = &installed;
        tracing::info!(actor = %cx.actor, ?hosts, fingerprint, "a certificate was installed");
        Ok(installed)
    }

    fn outcome(installed: &InstalledCertificate) -> String {
        installed.outcome()
    }
}

/// Stores a certificate for servers that join later or are offline now. Its key is encrypted there.
async fn store(cx: Call<'_>, request: &ImportRequest, hosts: &[String]) -> Result<(), OpsError> {
    let chain = transport::certificates_in(&request.chain);
    let kept = async {
        let key = cx
            .subsystem::<dyn LocalCertificates>()
            .key_for(&chain)
            .ok_or_else(|| text!("its key is missing"))?;
        for host in hosts {
            let put_in = Vault::of(&cx).put_in(host, &chain, &key).await;
            put_in.map_err(|error| error.text())?;
        }
        Ok::<(), Text>(())
    };
    kept.await.map_err(|why: Text| {
        OpsError::Refused(text!(
            "the certificate is active, but could not be stored for servers that join later: {why}"
        ))
    })
}

/// Sends the certificate to the other servers of the cluster. Returns the servers that failed.
async fn send_to_others(cx: Call<'_>, mut request: ImportRequest) -> Vec<FailedInstallation> {
    let here = cx.clustering.live.here();
    let others: Vec<u64> = here
        .members
        .iter()
        .map(|member| member.node)
        .filter(|node| Some(*node) != here.node)
        .collect();
    if request.key.is_none() {
        // Other servers do not have this key.
        request.key = cx.subsystem::<dyn LocalCertificates>().key_for(&request.chain);
    }
    let mut failed = Vec::new();
    for node in others {
        if let Err(error) = ask(cx, Some(node), CertificateAction::Import(request.clone())).await {
            failed.push(FailedInstallation {
                node,
                name: NodeNames::read(&cx, cx.actor).await.of(node),
                why: error.text(),
            });
        }
    }
    failed
}

/// Create a self-signed certificate, and use it instead of the present one.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CreateSelfSigned {
    /// Domain of the host.
    pub host: String,
    /// Node number of a server in the cluster. Default: the server that handles this request.
    #[arg(skip)]
    pub node: Option<u64>,
}

impl Operation for CreateSelfSigned {
    const NAME: &str = "certificate.self-signed";
    const ROUTE: Route = Route::post("/certificates/{host}/self-signed");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = InstalledCertificate;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host))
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
    match ask(cx, node, action).await? {
        CertificateAnswer::Installed { hosts, fingerprint } => Ok(InstalledCertificate {
            hosts,
            fingerprint,
            failed: Vec::new(),
        }),
        _ => Err(incompatible_version(node)),
    }
}

impl InstalledCertificate {
    /// Outcome for the audit log. It contains only what every client can see in a TLS handshake.
    fn outcome(&self) -> String {
        let mut text = format!("done: {} for {}", self.fingerprint, self.hosts.join(", "));
        for FailedInstallation { name, why, .. } in &self.failed {
            text += &format!("; failed on server {name}: {why}");
        }
        text
    }

    /// The result as a command prints it. The command fails if some servers of the cluster could not install it.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let failed = self
            .failed
            .iter()
            .map(|server| format!("not imported on server {}: {}", server.name, server.why));
        let failed = failed.collect::<Vec<_>>().join("\n");
        let text = format!("in use for {}: {}", self.hosts.join(", "), self.fingerprint);
        Printout::from(text).with_failure(Some(failed).filter(|failed| !failed.is_empty()))
    }
}

/// Create a signing request (CSR) for an authority and show it. Its private key stays in the data directory.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RequestCertificate {
    /// Domain of the host.
    pub host: String,
    /// Node number of a server in the cluster. Default: the server that handles this request.
    #[arg(skip)]
    pub node: Option<u64>,
    /// Additional name, such as *.example.org; may be given several times.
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
    /// Unit of the organization.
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
    /// Country, in two capital letters.
    #[serde(default)]
    #[schema(default = "")]
    #[arg(long, default_value = "")]
    pub country: String,
}

/// A signing request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningRequest {
    /// PEM. The private key stays on the server.
    pub request: String,
}

impl Operation for RequestCertificate {
    const NAME: &str = "certificate.request";
    const ROUTE: Route = Route::post("/certificates/{host}/request")
        .body("NewRequest")
        .query(&["node"]);
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = SigningRequest;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host))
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
        match ask(cx, self.node, CertificateAction::Request(request)).await? {
            CertificateAnswer::Request(request) => Ok(SigningRequest { request }),
            _ => Err(incompatible_version(self.node)),
        }
    }
}

impl Command for RequestCertificate {
    const COMMAND: &str = "certificate.csr";

    fn print(&self, made: &SigningRequest) -> Printout {
        made.request.trim_end().into()
    }
}

/// Delete shared certificates and ACME accounts that cannot be decrypted because the key for secrets is lost.
/// Certificate files on the servers stay.
///
/// If only this server lacks the key, the others still use what would be deleted.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ForgetUnreadableCertificates {}

/// Result of deleting unreadable certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedCertificates {
    /// Number of deleted certificates and ACME accounts.
    pub forgotten: usize,
}

impl Operation for ForgetUnreadableCertificates {
    const NAME: &str = "certificate.forget-unreadable";
    const ROUTE: Route = Route::delete("/certificates/unreadable").local();
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedCertificates;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of("all servers"))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedCertificates, OpsError> {
        Ok(DeletedCertificates {
            forgotten: Vault::of(&cx).forget_unreadable().await?,
        })
    }

    fn outcome(deleted: &DeletedCertificates) -> String {
        format!("done: {} forgotten", deleted.forgotten)
    }
}

impl Command for ForgetUnreadableCertificates {
    const COMMAND: &str = "certificate.delete-unreadable";

    fn print(&self, deleted: &DeletedCertificates) -> Printout {
        format!("deleted: {}", deleted.forgotten).into()
    }
}

fn check_length(field: &'static str, text: &str) -> Result<(), OpsError> {
    if text.len() <= PEM_BYTES_MAX {
        return Ok(());
    }
    let max = PEM_BYTES_MAX / 1024;
    let why = match field {
        "key" => text!("the key is too long: the limit is {max} KiB"),
        _ => text!("the chain is too long: the limit is {max} KiB"),
    };
    Err(OpsError::Certificate(CertificateRefusal::of(field, why)))
}

/// Checks a signing request against the upper bounds of X.520 (RFC 5280 appendix A.1).
fn check_request(request: &CsrRequest) -> Result<(), OpsError> {
    let refuse = |field: &str, why: Text| Err(OpsError::Certificate(CertificateRefusal::of(field, why)));
    if request.names.len() > NAMES_MAX {
        return refuse("names", text!("a request has at most 50 names"));
    }
    for (field, text) in [
        ("organization", &request.organization),
        ("unit", &request.unit),
        ("city", &request.city),
        ("state", &request.state),
    ] {
        if text.chars().count() > 64 {
            return refuse(field, text!("enter at most 64 characters"));
        }
    }
    let country = request.country.as_bytes();
    let is_country = country.len() == 2 && country.iter().all(u8::is_ascii_uppercase);
    if !country.is_empty() && !is_country {
        return refuse(
            "country",
            text!("enter a country code of two capital letters, such as DE, or leave it empty"),
        );
    }
    Ok(())
}

//! The `hearth certificate` commands that read local files or manage ACME.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use certificates::{
    AcmeOverview, ChangeAcme, ImportCertificate, InstalledCertificate, MAX_PEM_BYTES, OrderCertificate, ShowAcme,
};
use clap::Args;
use ops::accounts::Password;

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Import>();
    commands.add_custom::<EnableAcme>();
    commands.add_custom::<DisableAcme>();
    commands.add_custom::<Order>();
}

/// Import a CA-issued certificate. It applies to new connections immediately.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// PEM certificate chain: the server's certificate first, followed by each issuer.
    #[arg(long, value_name = "FILE")]
    chain: PathBuf,
    /// PEM private key. Default: the key of the pending signing request, or the current key.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Host to import the certificate for. Default: every host that it covers.
    #[arg(long)]
    host: Option<String>,
    /// Import the certificate on all cluster nodes, including those that join later.
    #[arg(long = "all-nodes")]
    all_nodes: bool,
}

impl CustomCommand for Import {
    const COMMAND: &str = "certificate.import";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ImportCertificate {
            node: None,
            host: self.host,
            key: self.key.map(|key| read(&key).map(Password::new)).transpose()?,
            chain: read(&self.chain)?,
            everywhere: self.all_nodes,
        };
        client.print(&request, InstalledCertificate::printout).await
    }
}

/// Enable automatic certificate issuance and renewal (ACME).
#[derive(Debug, Args)]
pub(crate) struct EnableAcme {
    /// The CA's ACME directory URL. Default: the acme.directory_url property, initially Let's Encrypt.
    #[arg(long, value_name = "URL")]
    directory: Option<String>,
    /// Email address for notices from the CA.
    #[arg(long, value_name = "EMAIL")]
    contact: Option<String>,
    /// Host to order certificates for. May be repeated. Default: the acme.hosts property, initially all hosts.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Option<Vec<String>>,
    /// Key ID for external account binding (EAB), provided by the CA.
    #[arg(long, value_name = "ID")]
    eab_key_id: Option<String>,
    /// File containing the base64-encoded EAB key.
    #[arg(long, value_name = "FILE")]
    eab_key_file: Option<PathBuf>,
    /// Accept the CA's terms of service by passing their URL. If omitted, the command prints the URL.
    #[arg(long, value_name = "URL")]
    agree_terms: Option<String>,
}

impl CustomCommand for EnableAcme {
    const COMMAND: &str = "certificate.acme.enable";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ChangeAcme {
            enabled: true,
            directory_url: self.directory,
            contact: self.contact,
            wanted_hosts: self.hosts,
            eab_key_id: self.eab_key_id,
            eab_secret: self
                .eab_key_file
                .map(|file| read(&file).map(Password::new))
                .transpose()?,
            agreed_terms: self.agree_terms,
        };
        client.print(&request, AcmeOverview::printout).await
    }
}

/// Disable automatic certificates (ACME). Existing certificates remain in use.
#[derive(Debug, Args)]
pub(crate) struct DisableAcme {}

impl CustomCommand for DisableAcme {
    const COMMAND: &str = "certificate.acme.disable";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.print(&ChangeAcme::default(), AcmeOverview::printout).await
    }
}

/// Order a host's certificate now, even if it is not due.
#[derive(Debug, Args)]
pub(crate) struct Order {
    /// The host's domain.
    host: String,
}

impl CustomCommand for Order {
    const COMMAND: &str = "certificate.acme.order";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.call(&OrderCertificate { host: self.host }).await?;
        client.print(&ShowAcme {}, AcmeOverview::printout).await
    }
}

/// Reads a text file, stopping one byte past the PEM size limit. The extra byte makes the server reject an oversized
/// file instead of accepting a truncated one.
fn read(path: &Path) -> Result<String, Failure> {
    let read_error = |reason: String| Failure::Operation(format!("failed to read {}: {reason}", path.display()));
    let file = File::open(path).map_err(|error| read_error(error.to_string()))?;
    let mut text = String::new();
    let limit = MAX_PEM_BYTES as u64 + 1;
    file.take(limit)
        .read_to_string(&mut text)
        .map_err(|error| read_error(error.to_string()))?;
    Ok(text)
}

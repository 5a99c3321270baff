//! `hearth certificate`: the commands that read files, and those for automatic certificates.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use certificates::{
    AcmeOverview, ChangeAcme, ImportCertificate, InstalledCertificate, OrderCertificate, PEM_BYTES_MAX, ShowAcme,
};
use clap::Args;
use ops::accounts::Password;

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Import>();
    commands.add_handmade::<On>();
    commands.add_handmade::<Off>();
    commands.add_handmade::<Order>();
}

/// Import a certificate from an authority. It is used at once, for new connections.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Certificate chain, PEM: the server's certificate first, then each issuer.
    #[arg(long, value_name = "FILE")]
    chain: PathBuf,
    /// Private key, PEM. Default: the key of the open signing request, or of the certificate in use.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Host to import it for. Default: every host that it names.
    #[arg(long)]
    host: Option<String>,
    /// Import it on all servers of the cluster, also on those that join later.
    #[arg(long = "all-nodes")]
    everywhere: bool,
}

impl Handmade for Import {
    const COMMAND: &str = "certificate.import";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = ImportCertificate {
            node: None,
            host: self.host,
            key: self.key.map(|key| read(&key).map(Password::new)).transpose()?,
            chain: read(&self.chain)?,
            everywhere: self.everywhere,
        };
        client.print(&request, InstalledCertificate::printout).await
    }
}

/// Turn on automatic certificates: order and renew them.
#[derive(Debug, Args)]
pub(crate) struct On {
    /// URL of the authority's ACME directory. Default: the property acme.directory_url, initially Let's Encrypt.
    #[arg(long, value_name = "ADDRESS")]
    directory: Option<String>,
    /// Mail address for messages from the authority.
    #[arg(long, value_name = "MAIL")]
    contact: Option<String>,
    /// Host to order certificates for; may be given several times. Default: the property acme.hosts, initially all
    /// hosts.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Option<Vec<String>>,
    /// ID of the key for external account binding (EAB), from the authority.
    #[arg(long, value_name = "ID")]
    eab_key_id: Option<String>,
    /// File with that key, in base64.
    #[arg(long, value_name = "FILE")]
    eab_key_file: Option<PathBuf>,
    /// URL of the authority's terms of service, to confirm that you agree to them. Without it, the command prints the
    /// URL.
    #[arg(long, value_name = "ADDRESS")]
    agree_terms: Option<String>,
}

impl Handmade for On {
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

/// Turn off automatic certificates. Existing ones stay in use.
#[derive(Debug, Args)]
pub(crate) struct Off {}

impl Handmade for Off {
    const COMMAND: &str = "certificate.acme.disable";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.print(&ChangeAcme::default(), AcmeOverview::printout).await
    }
}

/// Order a host's certificate now, even if it is not due.
#[derive(Debug, Args)]
pub(crate) struct Order {
    /// Domain of the host.
    host: String,
}

impl Handmade for Order {
    const COMMAND: &str = "certificate.acme.order";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.call(&OrderCertificate { host: self.host }).await?;
        client.print(&ShowAcme {}, AcmeOverview::printout).await
    }
}

/// Reads a text file. Reading stops just above the maximum length of a chain.
fn read(path: &Path) -> Result<String, Failure> {
    let failed = |why: String| Failure::Operation(format!("{} cannot be read: {why}", path.display()));
    let file = File::open(path).map_err(|error| failed(error.to_string()))?;
    let mut text = String::new();
    let most = PEM_BYTES_MAX as u64 + 1;
    file.take(most)
        .read_to_string(&mut text)
        .map_err(|error| failed(error.to_string()))?;
    Ok(text)
}

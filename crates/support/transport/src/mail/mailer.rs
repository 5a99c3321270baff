//! The SMTP client. Volume is low, so each email uses a new connection.

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use i18n::{quoted, text};
use lettre::{
    Address, AsyncSmtpTransport, AsyncTransport, Tokio1Executor,
    address::Envelope,
    transport::smtp::{
        self,
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use tokio::time::timeout;

use crate::mail::{Encryption, MailError, Settings, message};

/// Provides the CA files to trust in addition to the system roots.
pub type CaFiles = Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

/// Timeout for sending one email, kept below the REST API's 20-second request timeout.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Sends email through the configured mail server. Clones share the settings.
#[derive(Clone)]
pub struct Mailer {
    settings: Arc<ArcSwap<Settings>>,
    ca_files: CaFiles,
}

impl Mailer {
    /// Creates a mailer, which cannot send until `configure` is called.
    #[must_use]
    pub fn new(ca_files: CaFiles) -> Self {
        Self {
            settings: Arc::default(),
            ca_files,
        }
    }

    /// Replaces the settings for subsequent emails.
    pub fn configure(&self, settings: &Settings) {
        self.settings.store(Arc::new(settings.clone()));
    }

    /// Returns a snapshot of the current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    /// Sends an email, returning once the mail server has accepted it.
    ///
    /// # Errors
    /// Fails if no mail server is configured, an email address is invalid, or the server is unreachable or rejects the
    /// message.
    #[crate::mail::boxed]
    pub async fn send(&self, to: &[String], subject: &'static str, body: &str) -> Result<(), MailError> {
        let settings = self.settings();
        let server = &settings.server;
        if server.is_empty() {
            return Err(MailError(text!("no mail server is configured: set mail.server first")));
        }

        let sender = parse_address(&settings.sender)?;
        let to: Vec<Address> = to.iter().map(|text| parse_address(text)).collect::<Result<_, _>>()?;
        let transport = self.transport(&settings, sender.domain())?;
        let mail = message::render(&sender, &to, subject, body);
        let envelope = Envelope::new(Some(sender), to);
        let envelope = envelope.map_err(|_| MailError(text!("the email has no recipients")))?;

        match timeout(TIMEOUT, transport.send_raw(&envelope, mail.as_bytes())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(send_error(server, &error)),
            Err(_) => Err(MailError(text!(
                "the mail server {server} did not respond in time: check the encryption and port (mail.encryption, \
                 mail.port)"
            ))),
        }
    }

    /// Builds the SMTP transport, using `domain` as the EHLO name.
    fn transport(&self, settings: &Settings, domain: &str) -> Result<AsyncSmtpTransport<Tokio1Executor>, MailError> {
        let server = settings.server.as_str();
        let tls = match settings.encryption {
            Encryption::Tls => Tls::Wrapper(self.tls(server)?),
            Encryption::StartTls => Tls::Required(self.tls(server)?),
            Encryption::None => Tls::None,
        };
        let port = match settings.port {
            0 => settings.encryption.default_port(),
            port => port,
        };
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server)
            .port(port)
            .tls(tls)
            .hello_name(ClientId::Domain(domain.to_owned()))
            // One bad recipient must not prevent the others from receiving a warning.
            .allow_partial_recipients(true);
        if !settings.user.is_empty() {
            let user = settings.user.clone();
            let password = settings.password.clone();
            builder = builder.credentials(Credentials::new(user, password));
        }
        Ok(builder.build())
    }

    fn tls(&self, server: &str) -> Result<TlsParameters, MailError> {
        let mut builder = TlsParameters::builder(server.to_owned());
        for file in (self.ca_files)() {
            let pem = fs::read(&file).map_err(|error| read_error(&file, &error))?;
            let certificates = Certificate::from_pem(&pem).map_err(|error| read_error(&file, &error))?;
            builder = builder.add_root_certificate(certificates);
        }
        let built = builder.build();
        built.map_err(|error| MailError(text!("failed to set up TLS for the mail server: {error}")))
    }
}

/// Converts an SMTP error. Without a status code from the server, the message suggests checking the connection
/// settings.
fn send_error(server: &str, error: &smtp::Error) -> MailError {
    if error.status().is_some() {
        return MailError(text!("the mail server {server} rejected the email: {error}"));
    }
    MailError(text!(
        "failed to send email through {server}: {error}; check the encryption and port (mail.encryption, mail.port)"
    ))
}

fn read_error(file: &Path, error: &dyn Display) -> MailError {
    MailError(text!("failed to read {file}: {error}", file = file.display()))
}

fn parse_address(text: &str) -> Result<Address, MailError> {
    let parsed = text.trim().parse();
    parsed.map_err(|_| MailError(text!("{address} is not a valid email address", address = quoted(text))))
}

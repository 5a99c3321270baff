//! Sends mail. Each mail has a connection of its own, because there are few.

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

/// Source of the files with authorities that are trusted besides those of the system.
pub type AuthorityFiles = Arc<dyn Fn() -> Vec<PathBuf> + Send + Sync>;

/// Timeout for a mail. Requests to the REST API have 20 seconds.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Sends mail to the configured server. Clones share the settings.
#[derive(Clone)]
pub struct Mailer {
    settings: Arc<ArcSwap<Settings>>,
    authorities: AuthorityFiles,
}

impl Mailer {
    /// Sends nothing until it has settings.
    #[must_use]
    pub fn new(authorities: AuthorityFiles) -> Self {
        Self {
            settings: Arc::default(),
            authorities,
        }
    }

    /// Uses these settings from now on.
    pub fn configure(&self, settings: &Settings) {
        self.settings.store(Arc::new(settings.clone()));
    }

    /// The current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    /// Sends a mail to these addresses. Returns when the mail server has taken it.
    ///
    /// # Errors
    /// If no mail server is set, an address is not valid, or the server does not take the mail.
    #[crate::mail::boxed]
    pub async fn send(&self, to: &[String], subject: &'static str, body: &str) -> Result<(), MailError> {
        let settings = self.settings();
        let server = &settings.server;
        if server.is_empty() {
            return Err(MailError(text!("no mail server is configured: set mail.server first")));
        }
        let sender = address(&settings.sender)?;
        let to: Vec<Address> = to.iter().map(|text| address(text)).collect::<Result<_, _>>()?;
        let transport = self.transport(&settings, sender.domain())?;
        let mail = message::write(&sender, &to, subject, body);
        let envelope = Envelope::new(Some(sender), to);
        let envelope = envelope.map_err(|_| MailError(text!("the mail has no recipient")))?;
        match timeout(TIMEOUT, transport.send_raw(&envelope, mail.as_bytes())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(refusal(server, &error)),
            Err(_) => Err(MailError(text!(
                "the mail server {server} did not answer in time: check the encryption and port (mail.encryption, \
                 mail.port)"
            ))),
        }
    }

    /// `domain` is the name with which this server greets the mail server.
    fn transport(&self, settings: &Settings, domain: &str) -> Result<AsyncSmtpTransport<Tokio1Executor>, MailError> {
        let server = settings.server.as_str();
        let tls = match settings.encryption {
            Encryption::Tls => Tls::Wrapper(self.tls(server)?),
            Encryption::StartTls => Tls::Required(self.tls(server)?),
            Encryption::None => Tls::None,
        };
        let port = match settings.port {
            0 => settings.encryption.port(),
            port => port,
        };
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server)
            .port(port)
            .tls(tls)
            .hello_name(ClientId::Domain(domain.to_owned()))
            // One wrong address must not keep a warning from the others.
            .allow_partial_recipients(true);
        if !settings.user.is_empty() {
            let (user, password) = (settings.user.clone(), settings.password.clone());
            builder = builder.credentials(Credentials::new(user, password));
        }
        Ok(builder.build())
    }

    fn tls(&self, server: &str) -> Result<TlsParameters, MailError> {
        let mut builder = TlsParameters::builder(server.to_owned());
        for file in (self.authorities)() {
            let pem = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
            let authorities = Certificate::from_pem(&pem).map_err(|error| unreadable(&file, &error))?;
            builder = builder.add_root_certificate(authorities);
        }
        let built = builder.build();
        built.map_err(|error| MailError(text!("the connection to the mail server cannot be encrypted: {error}")))
    }
}

/// Describes why a mail was not sent. If the server did not refuse it, the settings of the connection may be wrong.
fn refusal(server: &str, error: &smtp::Error) -> MailError {
    if error.status().is_some() {
        return MailError(text!("the mail server {server} did not take the mail: {error}"));
    }
    MailError(text!(
        "the mail server {server} did not accept the mail: {error}; check the encryption and port (mail.encryption, \
         mail.port)"
    ))
}

fn unreadable(file: &Path, error: &dyn Display) -> MailError {
    MailError(text!("{file} cannot be read: {error}", file = file.display()))
}

fn address(text: &str) -> Result<Address, MailError> {
    let parsed = text.trim().parse();
    parsed.map_err(|_| MailError(text!("{address} is not a mail address", address = quoted(text))))
}

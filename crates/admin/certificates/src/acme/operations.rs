//! Administrative operations for ACME.

use ops::{Services, accounts::Password, certificates::CertificateRejection, prelude::*, properties::SetProperties};

use super::{AcmeDirectory, AcmeOverview, AcmeState};
use crate::Acme;

/// Show the ACME CA and the status of each host's certificate.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowAcme {}

impl Operation for ShowAcme {
    const NAME: &str = "certificate.acme.status";
    const ROUTE: Route = Route::get("/acme");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = AcmeOverview;

    async fn run(self, cx: Call<'_>) -> Result<AcmeOverview, OpsError> {
        let snapshot = cx.subsystem::<Acme>().load_snapshot().await?;
        let now = cx.storage.now();
        Ok(AcmeOverview {
            hosts: snapshot
                .hosts
                .iter()
                .map(|host| cx.subsystem::<Acme>().host_status(&snapshot, host, now))
                .collect(),
            enabled: snapshot.settings.is_enabled,
            // Owners need the unredacted URL, because their settings form submits it back.
            directory_url: match ChangeAcme::PERMISSION.allows(cx.actor.role()) {
                true => snapshot.settings.directory,
                false => auth_backends::redact_urls(&snapshot.settings.directory),
            },
            contact: snapshot.settings.contact,
            wanted_hosts: snapshot.settings.hosts,
            eab_key_id: snapshot.settings.binding_id,
            consent: snapshot.consent,
            serves_challenges: cx.subsystem::<Acme>().local.is_listening(),
        })
    }
}

impl Command for ShowAcme {
    fn print(&self, overview: &AcmeOverview) -> Printout {
        overview.printout()
    }
}

/// Fetches a CA's terms of service and account requirements.
#[derive(Debug, Default)]
pub struct FetchCaRequirements {
    /// The CA's ACME directory URL.
    pub directory: String,
}

impl Operation for FetchCaRequirements {
    const NAME: &str = "acme.requirements";
    const PERMISSION: Permission = ChangeAcme::PERMISSION;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = AcmeDirectory;

    async fn run(self, cx: Call<'_>) -> Result<AcmeDirectory, OpsError> {
        let reply = cx.subsystem::<Acme>().local.requirements(&self.directory).await;
        reply.map_err(|reason| field_error("directory", reason))
    }
}

/// Enable or disable ACME. Omitted fields keep their current values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeAcme {
    /// Whether to order certificates. If false, the other fields are ignored.
    pub enabled: bool,
    /// The CA's ACME directory URL.
    pub directory_url: Option<String>,
    /// Email address for notices from the CA.
    pub contact: Option<String>,
    /// Hosts to order certificates for. If empty, certificates are ordered for all hosts.
    pub wanted_hosts: Option<Vec<String>>,
    /// Key ID for external account binding.
    pub eab_key_id: Option<String>,
    /// The key for `eab_key_id`, in base64.
    #[schema(value_type = Option<String>)]
    pub eab_secret: Option<Password>,
    /// To accept the CA's terms of service, set this to their URL. If the terms still need to be accepted and this
    /// field is missing, the error message contains the URL.
    pub agreed_terms: Option<String>,
}

impl Operation for ChangeAcme {
    const NAME: &str = "acme.turn-on";
    const ROUTE: Route = Route::put("/acme").body("AcmeChange");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = AcmeOverview;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        self.enabled.then(|| Entry::new("all servers"))
    }

    async fn run(self, cx: Call<'_>) -> Result<AcmeOverview, OpsError> {
        let mut values = vec![("acme.enabled", self.enabled.to_string())];
        if self.enabled {
            values.extend(self.prepare(cx).await?);
        }
        cx.call(SetProperties::new(values)).await.map_err(map_property_error)?;
        cx.call(ShowAcme {}).await
    }
}

impl ChangeAcme {
    /// Validates the request against the CA's requirements and accepts its terms. Returns the property values to set.
    async fn prepare(self, cx: Call<'_>) -> Result<Vec<(&'static str, String)>, OpsError> {
        let settings = cx.subsystem::<Acme>().settings().await?;
        let directory = self
            .directory_url
            .as_deref()
            .unwrap_or(&settings.directory)
            .trim()
            .to_owned();
        if let Some(error) = cx.properties.validation_error("acme.directory_url", &directory) {
            return Err(field_error("directory", error.text()));
        }

        let requirements = cx
            .call(FetchCaRequirements {
                directory: directory.clone(),
            })
            .await?;
        if requirements.needs_binding && self.eab_key_id.as_ref().unwrap_or(&settings.binding_id).is_empty() {
            let reason = text!("this CA requires external account binding (EAB): enter the key it issued to you");
            return Err(field_error("eab_key_id", reason));
        }

        let hosts = cx.domains().await?;
        let is_known = |name: &&String| hosts.iter().any(|host| host.eq_ignore_ascii_case(name));
        if let Some(unknown_host) = self.wanted_hosts.iter().flatten().find(|name| !is_known(name)) {
            return Err(field_error(
                "hosts",
                text!("this server has no host {stranger}", stranger = unknown_host),
            ));
        }

        accept_terms(
            &cx,
            cx.actor,
            &directory,
            &requirements.terms,
            self.agreed_terms.as_deref(),
        )
        .await?;

        let values = [
            ("acme.directory_url", self.directory_url),
            ("acme.contact", self.contact),
            ("acme.hosts", self.wanted_hosts.map(|hosts| hosts.join(","))),
            ("acme.eab_key_id", self.eab_key_id),
            (
                "acme.eab_secret",
                self.eab_secret.map(|secret| secret.reveal().to_owned()),
            ),
        ];
        Ok(values
            .into_iter()
            .filter_map(|(name, text)| Some((name, text?.trim().to_owned())))
            .collect())
    }
}

/// Order a certificate for a host now, even if none is due.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct OrderCertificate {
    /// The host's domain.
    pub host: String,
}

impl Operation for OrderCertificate {
    const NAME: &str = "acme.order";
    const ROUTE: Route = Route::post("/certificates/{host}/order");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let snapshot = cx.subsystem::<Acme>().load_snapshot().await?;
        let now = cx.storage.now();
        let Some(target) = snapshot.hosts.iter().find(|target| target.domain == self.host) else {
            return Err(OpsError::no_host(
                &self.host,
                snapshot.hosts.iter().map(|host| host.domain.clone()),
            ));
        };
        let reason = match cx.subsystem::<Acme>().host_status(&snapshot, target, now).state {
            AcmeState::Off => text!("ACME is disabled for this host: enable it first"),
            AcmeState::Configured => text!("this host's certificate is set in the configuration: change it there"),
            AcmeState::NoConsent => text!("the CA's terms of service have not been accepted"),
            AcmeState::Ordering => text!("a certificate is already being ordered"),
            _ if snapshot.order(target).is_some_and(|order| order.retry_after > now) => {
                text!("the CA will not accept a new order before the next scheduled attempt")
            }
            // Queue the request in the database, because any node may place the order.
            _ => return Ok(cx.storage.acme().request_order(target.id).await?),
        };
        Err(OpsError::Rejected(reason))
    }
}

/// Implements `acme.agree_to_terms`: accepts the CA's current terms if ACME is enabled and none have been accepted yet.
/// The audit log attributes this to the configuration.
///
/// # Errors
/// Fails if the CA is unreachable, or on a database error.
#[crate::boxed]
pub(super) async fn agree_as_configured(services: &Services) -> Result<(), OpsError> {
    let user = "configuration".to_owned();
    let actor = &Actor::Local { user };
    let settings = services.subsystem::<Acme>().settings().await?;
    if !settings.is_enabled || services.storage.acme().account(&settings.directory).await?.is_some() {
        return Ok(());
    }
    let directory = settings.directory.clone();
    let terms = services.call(actor, FetchCaRequirements { directory }).await?.terms;
    accept_terms(services, actor, &settings.directory, &terms, Some(&terms)).await
}

/// Records that `actor` has accepted the terms of service at the URL `terms`, unless they are already accepted.
/// `agreed_terms` is the URL that the actor consented to, which must match.
async fn accept_terms(
    services: &Services,
    actor: &Actor,
    directory: &str,
    terms: &str,
    agreed_terms: Option<&str>,
) -> Result<(), OpsError> {
    let existing = services.storage.acme().account(directory).await?;
    if existing.is_some_and(|account| account.terms == terms) {
        return Ok(());
    }
    if !terms.is_empty() && agreed_terms.map(str::trim) != Some(terms) {
        let reason = text!("read and accept the CA's terms of service at {terms}");
        return Err(field_error("agreed", reason));
    }
    let entry = Entry::new(directory).after(terms.to_owned());
    let work = async {
        let acme = services.storage.acme();
        Ok(acme.accept_terms(directory, terms, &actor.to_string()).await?)
    };
    services.audit.record_work(actor, "acme.agree", entry, work).await
}

fn field_error(field: &str, reason: Text) -> OpsError {
    OpsError::Certificate(CertificateRejection::new(field, reason))
}

/// Attributes a property validation error to the corresponding form field.
fn map_property_error(error: OpsError) -> OpsError {
    let OpsError::InvalidProperties(invalid) = &error else {
        return error;
    };
    let fields = [
        ("acme.directory_url", "directory"),
        ("acme.contact", "contact"),
        ("acme.hosts", "hosts"),
        ("acme.eab_key_id", "eab_key_id"),
        ("acme.eab_secret", "eab_secret"),
    ];
    let found = fields
        .iter()
        .find_map(|(name, field)| Some(field_error(field, invalid.get(*name)?.text())));
    found.unwrap_or_else(|| error.into_first_error())
}

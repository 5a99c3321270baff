//! ACME status as reported to administrators.

use ops::{certificates::Severity, prelude::*};

/// A CA's requirements for new accounts (RFC 8555 §7.1.1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeDirectory {
    /// Terms of service URL, or empty if the CA has none.
    pub terms: String,
    /// Whether the CA requires external account binding (§7.3.4).
    pub needs_binding: bool,
}

/// ACME configuration and the status of each host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcmeOverview {
    /// Whether ACME is enabled.
    pub enabled: bool,
    /// The CA's ACME directory URL.
    pub directory_url: String,
    /// Email address for notices from the CA.
    pub contact: String,
    /// Hosts to order certificates for. If empty, certificates are ordered for all hosts.
    pub wanted_hosts: Vec<String>,
    /// Key ID for external account binding (EAB). Empty if EAB is not used.
    pub eab_key_id: String,
    /// Record of who accepted the CA's terms of service.
    pub consent: Option<Consent>,
    /// Whether the node handling this request serves ACME challenges.
    #[serde(rename = "answers_challenges")]
    pub serves_challenges: bool,
    /// Status of each enabled host.
    pub hosts: Vec<AcmeHostStatus>,
}

/// Acceptance of a CA's terms of service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Consent {
    /// Terms of service URL. Empty if the CA has none.
    pub terms: String,
    /// The administrator, token or process that accepted the terms.
    pub by: String,
    /// When the terms were accepted.
    pub at: Timestamp,
}

/// ACME status of one host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OrderedHost)]
pub struct AcmeHostStatus {
    /// The host's domain.
    pub host: String,
    /// `off`, `configured` (the certificate is set in the configuration), `no-consent`, `ordering`, `waiting`, `failed`
    /// or `valid`.
    #[schema(value_type = String)]
    pub state: AcmeState,
    /// Severity of the state.
    pub severity: Severity,
    /// Human-readable status, with times in UTC.
    #[schema(value_type = String)]
    pub description: Text,
    /// When the host's cluster-wide certificate expires.
    pub valid_until: Option<Timestamp>,
    /// Whether the certificate was obtained through ACME rather than imported by an administrator.
    #[serde(rename = "is_ordered")]
    pub is_acme_issued: bool,
    /// Earliest time of the next order.
    pub next_at: Option<Timestamp>,
    /// Time of the last failure.
    pub failed_at: Option<Timestamp>,
    /// Error from the last failed order, quoting the CA if it gave a reason.
    #[schema(value_type = Option<String>)]
    #[serde(rename = "why")]
    pub reason: Option<Text>,
    /// Number of consecutive failures.
    pub failures: u32,
}

/// A host's ACME order state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AcmeState {
    /// ACME is disabled for this host.
    Off,
    /// The certificate is set in the configuration, so none is ordered.
    Configured,
    /// Orders are on hold until the CA's terms of service are accepted.
    NoConsent,
    /// An order is in progress.
    Ordering,
    /// An order is due.
    Waiting,
    /// The last order failed.
    Failed,
    /// The certificate is valid.
    Valid,
}

impl AcmeHostStatus {
    /// Returns the severity and a description of the state, formatting timestamps with `time`.
    #[must_use]
    pub fn describe(&self, time: &dyn Fn(Timestamp) -> String) -> (Severity, Text) {
        let next = self.next_at.map(time);
        match (self.state, self.failed_at.map(time), self.valid_until.map(time)) {
            (AcmeState::Off, ..) => (Severity::Good, text!("off")),
            (AcmeState::Configured, ..) => (
                Severity::Good,
                text!("not ordered: the certificate is set in the configuration"),
            ),
            (AcmeState::NoConsent, ..) => (
                Severity::Warn,
                text!("waiting: the CA's terms of service have not been accepted"),
            ),
            (AcmeState::Ordering, ..) => (Severity::Good, text!("order in progress")),
            (AcmeState::Failed, Some(at), until) => {
                let severity = if until.is_some() { Severity::Warn } else { Severity::Bad };
                (
                    severity,
                    describe_failure(&at, &self.reason.clone().unwrap_or_default(), next, until),
                )
            }
            (AcmeState::Valid, _, Some(until)) => {
                let text = match (self.is_acme_issued, next) {
                    (true, Some(next)) => text!("valid until {until}, issued via ACME; renewal due {next}"),
                    (true, None) => text!("valid until {until}, issued via ACME"),
                    (false, Some(next)) => {
                        text!("valid until {until}, imported by an administrator; ACME order due {next}")
                    }
                    (false, None) => text!("valid until {until}, imported by an administrator"),
                };
                (Severity::Good, text)
            }
            _ => (Severity::Warn, text!("waiting to be ordered")),
        }
    }
}

fn describe_failure(at: &str, reason: &Text, next: Option<String>, until: Option<String>) -> Text {
    match (next, until) {
        (Some(next), Some(until)) => {
            text!("failed {at}: {reason}; next attempt {next}; the previous certificate is valid until {until}")
        }
        (Some(next), None) => text!("failed {at}: {reason}; next attempt {next}"),
        (None, Some(until)) => text!("failed {at}: {reason}; the previous certificate is valid until {until}"),
        (None, None) => text!("failed {at}: {reason}"),
    }
}

impl AcmeOverview {
    /// Formats the overview for CLI output.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let mut lines = vec![if self.enabled {
            format!("enabled: certificates are ordered from {}", self.directory_url)
        } else {
            format!("disabled: no certificates are ordered ({})", self.directory_url)
        }];
        if let Some(consent) = &self.consent {
            let by = &consent.by;
            let when = format_timestamp(consent.at);
            lines.push(match consent.terms.as_str() {
                "" => format!("this CA has no terms of service; it was selected by {by} {when}"),
                terms => format!("{by} agreed to {terms} {when}"),
            });
        }
        if self.enabled && !self.serves_challenges {
            lines.push(
                "warning: acme.listen is empty, so this node cannot serve ACME challenges; another cluster node must \
             serve them"
                    .to_owned(),
            );
        }
        let hosts = self.hosts.iter();
        lines.extend(hosts.map(|host| format!("{}: {}", host.host, host.severity.label(&host.description))));
        lines.into_iter().collect()
    }
}

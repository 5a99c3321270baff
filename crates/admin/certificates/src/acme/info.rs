//! State of automatic certificate orders.

use ops::{certificates::Severity, prelude::*};

/// Requirements of a certificate authority (RFC 8555 §7.1.1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeDirectory {
    /// URL of the terms of service; empty: none.
    pub terms: String,
    /// Whether the authority requires external account binding (§7.3.4).
    pub needs_binding: bool,
}

/// ACME settings, and the state of each host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcmeOverview {
    /// Whether certificates are ordered.
    pub enabled: bool,
    /// URL of the authority's directory.
    pub directory_url: String,
    /// Address for messages from the authority.
    pub contact: String,
    /// Hosts to order certificates for. Empty: all hosts.
    pub wanted_hosts: Vec<String>,
    /// Key ID for external account binding. Empty: not used.
    pub eab_key_id: String,
    /// Consent to the authority's terms.
    pub consent: Option<Consent>,
    /// Whether the server that handles this request answers ACME challenges itself.
    pub answers_challenges: bool,
    /// State of all enabled hosts.
    pub hosts: Vec<OrderedHost>,
}

/// Consent to an authority's terms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Consent {
    /// URL of the terms. Empty if the authority has none.
    pub terms: String,
    /// Administrator, token or program that agreed.
    pub by: String,
    /// Time of the consent.
    pub at: Timestamp,
}

/// State of one host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OrderedHost {
    /// The host.
    pub host: String,
    /// `off`, `configured` (the configuration names its certificate), `no-consent`, `ordering`, `waiting`, `failed` or
    /// `valid`.
    #[schema(value_type = String)]
    pub state: AcmeState,
    /// Severity of the state.
    pub severity: Severity,
    /// The state for people, with its times in UTC.
    #[schema(value_type = String)]
    pub description: Text,
    /// Expiry of the certificate that all servers use for the host.
    pub valid_until: Option<Timestamp>,
    /// Whether it came from the authority. Otherwise an operator imported it.
    pub is_ordered: bool,
    /// Earliest time of the next order.
    pub next_at: Option<Timestamp>,
    /// Time of the last failure.
    pub failed_at: Option<Timestamp>,
    /// Reason why the last order failed, in the authority's own words if it gave a reason.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
    /// Number of consecutive failures.
    pub failures: u32,
}

/// State of the orders for a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AcmeState {
    /// No orders: ACME is off for this host.
    Off,
    /// No orders: the configuration names the certificate.
    Configured,
    /// No orders: nobody has agreed to the authority's terms.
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

impl OrderedHost {
    /// Describes the state and its severity; `time` formats times.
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
                text!("waiting: nobody has agreed to the authority's terms yet"),
            ),
            (AcmeState::Ordering, ..) => (Severity::Good, text!("is being ordered")),
            (AcmeState::Failed, Some(at), until) => {
                let severity = if until.is_some() { Severity::Warn } else { Severity::Bad };
                (
                    severity,
                    describe_failure(&at, &self.why.clone().unwrap_or_default(), next, until),
                )
            }
            (AcmeState::Valid, _, Some(until)) => {
                let text = match (self.is_ordered, next) {
                    (true, Some(next)) => text!("valid until {until}, by ACME; renewed from {next}"),
                    (true, None) => text!("valid until {until}, by ACME"),
                    (false, Some(next)) => text!("valid until {until}, imported by an operator; ordered from {next}"),
                    (false, None) => text!("valid until {until}, imported by an operator"),
                };
                (Severity::Good, text)
            }
            _ => (Severity::Warn, text!("waiting to be ordered")),
        }
    }
}

fn describe_failure(at: &str, why: &Text, next: Option<String>, until: Option<String>) -> Text {
    match (next, until) {
        (Some(next), Some(until)) => {
            text!("failed {at}: {why}; next try {next}; the previous certificate is valid until {until}")
        }
        (Some(next), None) => text!("failed {at}: {why}; next try {next}"),
        (None, Some(until)) => text!("failed {at}: {why}; the previous certificate is valid until {until}"),
        (None, None) => text!("failed {at}: {why}"),
    }
}

impl AcmeOverview {
    /// The state as a command prints it.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let mut lines = vec![if self.enabled {
            format!("on: certificates are ordered at {}", self.directory_url)
        } else {
            format!("off: no certificates are ordered ({})", self.directory_url)
        }];
        if let Some(consent) = &self.consent {
            let (by, when) = (&consent.by, time_text(consent.at));
            lines.push(match consent.terms.as_str() {
                "" => format!("this authority has no terms; it was chosen by {by} {when}"),
                terms => format!("{by} agreed to {terms} {when}"),
            });
        }
        if self.enabled && !self.answers_challenges {
            lines.push(
            "warning: acme.listen is empty, so this server cannot answer the authority's challenges; another server of \
             the cluster must do so"
                .to_owned(),
        );
        }
        let hosts = self.hosts.iter();
        lines.extend(hosts.map(|host| format!("{}: {}", host.host, host.severity.label(&host.description))));
        lines.into_iter().collect()
    }
}

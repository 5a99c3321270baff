//! Health checks for a host's certificate, with advice on fixing any problems.

use std::fmt::Display;

use i18n::{Text, text};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CertificateSource, ChainTrust, Expiry, HostCertificate};
use crate::server::covers;

/// Severity of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// No problem.
    Good,
    /// Needs attention soon.
    Warn,
    /// Broken.
    Bad,
}

impl Severity {
    /// Prefixes `text` with this severity for CLI output.
    pub fn label(self, text: &impl Display) -> String {
        match self {
            Self::Good => text.to_string(),
            Self::Warn => format!("warning: {text}"),
            Self::Bad => format!("BAD: {text}"),
        }
    }
}

impl HostCertificate {
    /// Returns whether the certificate is valid for `name`.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        let names = self.chain.first().into_iter().flat_map(|leaf| &leaf.names);
        names.into_iter().any(|pattern| covers(pattern, name))
    }

    /// Returns the number of days until expiry (negative once expired), or `None` if there is no certificate.
    #[must_use]
    pub fn days_left(&self, now: Timestamp) -> Option<i64> {
        // A chain expires as soon as any of its certificates does.
        let end = self.chain.iter().map(|certificate| certificate.not_after).min()?;
        let day = SignedDuration::from_hours(24).as_nanos();
        i64::try_from(end.duration_since(now).as_nanos().div_euclid(day)).ok()
    }

    /// Returns how urgently the certificate needs renewing.
    #[must_use]
    pub fn expiry_severity(&self, now: Timestamp) -> Severity {
        let is_acme = self.source == CertificateSource::Acme;
        let expiries = self
            .chain
            .iter()
            .map(|certificate| Expiry::new(certificate.not_before, certificate.not_after, is_acme));
        expiries
            .map(|expiry| expiry.severity(now))
            .max()
            .unwrap_or(Severity::Good)
    }

    /// Describes the certificate's status and problems, most severe first.
    #[must_use]
    pub fn advice(&self, now: Timestamp) -> Vec<(Severity, Text)> {
        let mut advice = vec![self.validity(now)];
        if self.chain.is_empty() {
            return advice;
        }
        if !self.covers_host {
            let message = text!(
                "is not valid for {host}: clients and remote servers will reject it",
                host = self.host
            );
            advice.push((Severity::Bad, message));
        }
        advice.extend(
            self.uncovered_services_warning()
                .map(|message| (Severity::Warn, message)),
        );
        match &self.trust {
            ChainTrust::Complete => {}
            ChainTrust::SelfSigned => advice.push((
                Severity::Warn,
                text!("self-signed: clients will ask whether to trust it, and remote servers will reject it"),
            )),
            ChainTrust::Incomplete(issuer) => advice.push((
                Severity::Warn,
                text!(
                    "the chain ends at {issuer}, which this machine does not trust. Unless this is your own CA, \
                     import the chain with its intermediate certificates"
                ),
            )),
            ChainTrust::Unknown => advice.push((
                Severity::Warn,
                text!("cannot check whether the chain is complete: this machine has no list of trusted CAs"),
            )),
        }
        advice.sort_by_key(|(severity, _)| std::cmp::Reverse(*severity));
        advice
    }

    /// Returns a warning about service domains that the certificate does not cover.
    ///
    /// Skipped for self-signed certificates, which remote servers reject anyway.
    fn uncovered_services_warning(&self) -> Option<Text> {
        if self.uncovered_services.is_empty() || self.trust == ChainTrust::SelfSigned {
            return None;
        }
        let names = self.uncovered_services.join(", ");
        Some(match self.source {
            CertificateSource::Acme => text!(
                "is not valid for {names}, so remote servers may fail to connect. Point these names at this server \
                 in DNS, then order the certificate again"
            ),
            _ => text!("is not valid for {names}, so remote servers may fail to connect"),
        })
    }

    /// Returns the severity of the worst problem.
    #[must_use]
    pub fn severity(&self, now: Timestamp) -> Severity {
        self.advice(now)
            .first()
            .map_or(Severity::Good, |(severity, _)| *severity)
    }

    fn validity(&self, now: Timestamp) -> (Severity, Text) {
        let Some(days) = self.days_left(now) else {
            let message =
                text!("no certificate for this host: clients are offered a different certificate and will reject it");
            return (Severity::Bad, message);
        };
        let is_not_yet_valid = self.chain.iter().any(|certificate| now < certificate.not_before);
        if is_not_yet_valid {
            return (Severity::Bad, text!("not valid yet: check this machine's clock"));
        }
        let severity = self.expiry_severity(now);
        let state = match (severity, days) {
            (_, ..=-1) => text!("has expired and clients will reject it: renew it now"),
            (Severity::Good, 0 | 1) => text!("valid for less than two days, and renewed automatically"),
            (Severity::Good, _) => text!("valid for {days} days"),
            (_, 0) => text!("expires today: renew it now"),
            (_, 1) => text!("expires in 1 day: renew it now"),
            (Severity::Bad, _) => text!("expires in {days} days: renew it now"),
            (Severity::Warn, _) => text!("expires in {days} days: renew it soon"),
        };
        (severity, state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::CertificateFacts;

    const NOW: Timestamp = Timestamp::constant(1_728_000_000, 0);

    fn in_days(days: i64) -> Timestamp {
        NOW + SignedDuration::from_hours(days * 24)
    }

    fn check(days: i64, covers_host: bool, trust: ChainTrust, expected: (Severity, &str)) {
        let leaf = CertificateFacts {
            not_before: in_days(-1),
            not_after: in_days(days),
            ..CertificateFacts::default()
        };
        let host = HostCertificate {
            host: "example.org".to_owned(),
            chain: vec![leaf],
            covers_host,
            trust,
            ..HostCertificate::default()
        };
        let advice = host.advice(NOW);
        assert_eq!(advice[0].0, expected.0, "{advice:?}");
        assert!(advice[0].1.to_string().contains(expected.1), "{advice:?}");
    }

    #[test]
    fn worst_problem_comes_first() {
        let complete = || ChainTrust::Complete;
        check(90, true, complete(), (Severity::Good, "valid for 90 days"));
        check(30, true, complete(), (Severity::Good, "valid for 30 days"));
        check(
            29,
            true,
            complete(),
            (Severity::Warn, "expires in 29 days: renew it soon"),
        );
        check(7, true, complete(), (Severity::Warn, "in 7 days"));
        check(6, true, complete(), (Severity::Bad, "in 6 days: renew it now"));
        check(1, true, complete(), (Severity::Bad, "in 1 day:"));
        check(0, true, complete(), (Severity::Bad, "today"));
        check(-1, true, complete(), (Severity::Bad, "has expired"));
        check(90, false, complete(), (Severity::Bad, "is not valid for example.org"));
        check(90, true, ChainTrust::SelfSigned, (Severity::Warn, "self-signed"));
        let issuer = ChainTrust::Incomplete("CN=R11".to_owned());
        check(90, true, issuer, (Severity::Warn, "ends at CN=R11"));
        check(
            90,
            true,
            ChainTrust::Unknown,
            (Severity::Warn, "no list of trusted CAs"),
        );
        let none = HostCertificate::default();
        assert_eq!(none.severity(NOW), Severity::Bad);
    }

    #[test]
    fn uncovered_services_are_reported() {
        let mut host = HostCertificate {
            chain: vec![CertificateFacts {
                not_after: in_days(90),
                ..CertificateFacts::default()
            }],
            covers_host: true,
            trust: ChainTrust::Complete,
            uncovered_services: vec!["conference.example.org".to_owned()],
            ..HostCertificate::default()
        };
        let advice = host.advice(NOW);
        assert_eq!(advice[0].0, Severity::Warn);
        assert!(advice[0].1.to_string().contains("conference.example.org"), "{advice:?}");
        host.trust = ChainTrust::SelfSigned;
        let advice = host.advice(NOW);
        assert!(
            !advice.iter().any(|(_, text)| text.to_string().contains("conference")),
            "{advice:?}"
        );
    }
}

//! Checks whether the certificates cover all hosts, and when they expire.

use std::time::SystemTime;

use i18n::{StaticText, Translatable, text};
use ops::certificates::Severity;
use transport::{CertificateAndKey, CertificateInfo};

use super::Finding;
use ::certificates::{AcmeCertificates, CertificateSources};
use ops::timestamp;

const SUBJECT: StaticText = StaticText("certificate");

pub(super) fn check(
    sources: &CertificateSources,
    domains: &[String],
    acme_certificates: &AcmeCertificates,
) -> Vec<Finding> {
    let Some(files) = sources.configured() else {
        return domains
            .iter()
            .flat_map(|domain| check_stored(sources, domain, acme_certificates))
            .collect();
    };
    match files.read() {
        Ok(pair) => {
            // A domain that the configured certificate does not cover may have its own certificate in the data
            // directory. If it does not, it is reported as missing from the configured one.
            let (covered, rest): (Vec<String>, _) = domains.iter().cloned().partition(|domain| pair.is_for(domain));
            let (imported, missing): (Vec<String>, _) = rest
                .into_iter()
                .partition(|domain| sources.directory().installed(domain).is_some());
            let file = files.chain.display().to_string();
            let mut findings = check_certificate(&file, &pair, &[covered, missing].concat(), acme_certificates);
            findings.extend(
                imported
                    .iter()
                    .flat_map(|domain| check_stored(sources, domain, acme_certificates)),
            );
            findings
        }
        Err(error) => vec![Finding::error(
            SUBJECT,
            error.text(),
            text!("check the certificate and key files (tls.certificate and tls.key)"),
        )],
    }
}

/// Checks the certificate stored for `domain` in the data directory.
fn check_stored(sources: &CertificateSources, domain: &str, acme_certificates: &AcmeCertificates) -> Vec<Finding> {
    let Some(files) = sources.directory().installed(domain) else {
        return vec![self_signed(sources, domain)];
    };
    match files.read() {
        Ok(pair) => check_certificate(
            &files.chain.display().to_string(),
            &pair,
            &[domain.to_owned()],
            acme_certificates,
        ),
        Err(error) => vec![Finding::error(
            SUBJECT,
            error.text(),
            text!("import the certificate again"),
        )],
    }
}

fn self_signed(sources: &CertificateSources, domain: &str) -> Finding {
    let directory = sources.directory.display();
    let message = if sources.directory.exists() {
        // Leave out the directory, which can differ between nodes. Warnings from several nodes are merged only if their
        // text is identical.
        text!("the certificate for {domain} is self-signed")
    } else {
        text!("a self-signed certificate for {domain} will be created in {directory} when the server starts")
    };
    let advice =
        text!("to avoid warnings in clients, enable automatic certificates (ACME) or import a CA-signed certificate");
    Finding::warning(SUBJECT, message, advice)
}

fn check_certificate(
    file: &str,
    pair: &CertificateAndKey,
    domains: &[String],
    acme_certificates: &AcmeCertificates,
) -> Vec<Finding> {
    let mut findings = vec![check_validity(file, pair.info(), acme_certificates)];
    findings.extend(domains.iter().map(|domain| check_name(file, pair.info(), domain)));
    if pair.info().self_signed {
        findings.push(Finding::warning(
            SUBJECT,
            text!("{file} is self-signed"),
            text!("use a CA-signed certificate, or clients will ask whether to trust it"),
        ));
    }
    findings
}

fn check_validity(file: &str, info: &CertificateInfo, acme_certificates: &AcmeCertificates) -> Finding {
    let now = SystemTime::now();
    let from = format_date(info.not_before);
    let until = format_date(info.not_after);
    if now < info.not_before {
        return Finding::error(
            SUBJECT,
            text!("{file} is not valid before {from}"),
            text!("check this machine's clock"),
        );
    }
    if now > info.not_after {
        return Finding::error(
            SUBJECT,
            text!("{file} expired on {until}"),
            text!("renew the certificate"),
        );
    }
    match acme_certificates.describe(info).expiry().severity(timestamp(now)) {
        Severity::Bad => Finding::error(
            SUBJECT,
            text!("{file} expires on {until}"),
            text!("renew the certificate now"),
        ),
        Severity::Warn => Finding::warning(
            SUBJECT,
            text!("{file} expires on {until}"),
            text!("renew the certificate soon"),
        ),
        Severity::Good => Finding::ok(SUBJECT, text!("{file} is valid until {until}")),
    }
}

fn check_name(file: &str, info: &CertificateInfo, domain: &str) -> Finding {
    // Certificates store DNS names in ASCII form (IDNA).
    let ascii = to_ascii(domain);
    if info.covers(&ascii) {
        return Finding::ok(SUBJECT, text!("{file} is valid for {domain}"));
    }
    let names = info.subject_names.join(", ");
    Finding::error(
        SUBJECT,
        text!("{file} is not valid for {domain}, only for {names}"),
        text!("get a certificate that covers all hosts"),
    )
}

fn to_ascii(domain: &str) -> String {
    idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_ascii_lowercase())
}

fn format_date(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time).map_or_else(
        |_| "an invalid date".to_owned(),
        |time| time.strftime("%Y-%m-%d").to_string(),
    )
}

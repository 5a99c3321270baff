//! Predicts which tests the current configuration would fail on the Conversations compliance tester
//! (compliance.conversations.im).
//!
//! The test list dates from July 2021. Failing a scored test produces a warning, and failing an informational test
//! produces a note. Tests that pass in any configuration are omitted: roster versioning, and XEP-0115, 0160, 0163,
//! 0191, 0198, 0280, 0352, 0357, 0384, 0398 and 0411.
//!
//! Each `check_*` helper returns the suggested fix if its requirement is not met, and `None` otherwise.

use std::net::SocketAddr;

use base::settings::Values;
use i18n::{StaticText, Text, text};
use muc::CreationPolicy;
use protocol::xep::external_services::ExternalService;

use super::{Finding, Listeners, dns::is_private, reachability::srv_target};

const SUBJECT: StaticText = StaticText("XEP support");

/// File size and media type in the tester's upload slot request.
const UPLOAD: (u64, &str) = (1234, "image/png");

/// A test's name and, if it would fail, the suggested fix.
type Test = (&'static str, Option<Text>);

/// The settings that the tests depend on.
#[derive(Default)]
pub(super) struct Settings {
    auth: auth::Settings,
    c2s: c2s::Settings,
    im: im::Settings,
    files: uploads::Settings,
    http: http_server::HttpSettings,
    muc: muc::Settings,
}

impl Settings {
    pub(super) fn from_values(values: &Values) -> Self {
        Self {
            auth: values.read(),
            c2s: values.read(),
            im: values.read(),
            files: values.read(),
            http: values.read(),
            muc: values.read(),
        }
    }
}

pub(super) async fn check(listeners: &Listeners, settings: &Settings, domains: &[String]) -> Vec<Finding> {
    // The tester cannot reach private domains, so check them only if there is no public one.
    let has_public = domains.iter().any(|domain| !is_private(domain));
    let mut hosts = Vec::new();
    for domain in domains.iter().filter(|domain| !(has_public && is_private(domain))) {
        let has_record = has_public && srv_target("_xmpps-client._tcp", domain).await.is_some();
        hosts.push((domain.as_str(), has_record));
    }
    evaluate(listeners, settings, &hosts)
}

/// Evaluates every test. `hosts` pairs each domain with whether it has an SRV record for direct TLS.
fn evaluate(listeners: &Listeners, settings: &Settings, hosts: &[(&str, bool)]) -> Vec<Finding> {
    let mut scored = scored_tests(listeners, settings);
    let mut informational = informational_tests(listeners, settings);
    for (domain, has_record) in hosts {
        scored.push((
            "XEP-0368 (direct TLS)",
            check_direct_tls(listeners, domain, *has_record),
        ));
        informational.push(("XEP-0156 (host-meta)", check_host_meta(listeners, settings, domain)));
    }

    let no_login =
        check_login(settings).map(|fix| Finding::warning(SUBJECT, text!("the compliance tester cannot log in"), fix));
    let mut findings: Vec<_> = no_login.into_iter().collect();
    findings.extend(scored.into_iter().filter_map(|(test, fix)| {
        let message = text!("the compliance test for {test} would fail");
        Some(Finding::warning(SUBJECT, message, fix?))
    }));
    if findings.is_empty() {
        let message = text!("with a trusted certificate, this configuration passes all scored compliance tests");
        findings.push(Finding::ok(SUBJECT, message));
    }
    findings.extend(informational.into_iter().filter_map(|(test, fix)| {
        let message = text!("the compliance test for {test} would fail, but it does not affect the score");
        Some(Finding::note(SUBJECT, message, fix?))
    }));
    findings
}

fn scored_tests(listeners: &Listeners, settings: &Settings) -> Vec<Test> {
    let calls = &settings.im.external_services;
    let has_stun = calls.servers.iter().any(|server| !server.is_relay());
    let has_turn = calls.servers.iter().any(ExternalService::is_relay) && calls.secret.is_some();
    let setup = text!("set up calls with hearth calls setup");
    let proxy = text!(
        "enable the file transfer proxy: set proxy65.listen = [\"0.0.0.0:7777\", \"[::]:7777\"] in the \
         configuration file and open that port"
    );
    let archive = require_enabled("archive.enabled", settings.im.archive.is_enabled);
    let room_archive = require_enabled("muc.default_archived", settings.muc.defaults.is_archived);
    vec![
        ("XEP-0045 (MUC)", check_rooms(settings)),
        ("XEP-0065 (SOCKS5 proxy)", listeners.proxy65.is_empty().then_some(proxy)),
        ("XEP-0153 (MUC avatars)", check_room_creation(settings)),
        ("XEP-0215 (STUN)", (!has_stun).then(|| setup.clone())),
        ("XEP-0215 (TURN)", (!has_turn).then_some(setup)),
        ("XEP-0313 (MAM)", archive),
        ("XEP-0313 (MAM for MUC)", check_room_creation(settings).or(room_archive)),
        (
            "XEP-0363 (HTTP upload)",
            require_enabled("files.enabled", settings.files.is_enabled),
        ),
    ]
}

fn informational_tests(listeners: &Listeners, settings: &Settings) -> Vec<Test> {
    let can_register = settings.c2s.is_registration_open || settings.c2s.accepts_invitations;
    let abuse = text!("add a contact URI for abuse reports (contacts.abuse), such as mailto:abuse@example.org");
    vec![
        (
            "XEP-0077 (registration)",
            require_enabled("registration.by_invitation", can_register),
        ),
        (
            "XEP-0157 (abuse contact)",
            settings.im.contacts.abuse.is_empty().then_some(abuse),
        ),
        ("XEP-0363 (CORS)", check_upload(listeners, settings)),
    ]
}

fn require_enabled(property: &str, is_enabled: bool) -> Option<Text> {
    (!is_enabled).then(|| text!("enable the property {property}"))
}

/// Checks that the tester can log in. It supports no mechanism newer than SCRAM-SHA-1.
fn check_login(settings: &Settings) -> Option<Text> {
    let has_mechanism = settings.auth.scram_sha_1 || settings.auth.plain;
    let network = text!("allow logins from the tester's network, or from all networks (c2s.allowed)");
    require_enabled("sasl.scram_sha_1", has_mechanism)
        .or((!settings.c2s.allowed_networks.is_empty()).then_some(network))
}

fn check_rooms(settings: &Settings) -> Option<Text> {
    let fix = text!("enable chat rooms by resetting muc.subdomain to its default");
    settings.muc.subdomain.is_empty().then_some(fix)
}

/// Checks that the tester can create a room, which two of its tests require.
fn check_room_creation(settings: &Settings) -> Option<Text> {
    let fix = text!(
        "let the tester create rooms: reset muc.creation to its default, or add the tester's account to \
         muc.creators"
    );
    check_rooms(settings).or((settings.muc.creation == CreationPolicy::Administrators).then_some(fix))
}

fn check_upload(listeners: &Listeners, settings: &Settings) -> Option<Text> {
    let files = &settings.files;
    let (bytes, media_type) = UPLOAD;
    let is_allowed = files.effective_max_bytes() >= bytes && files.allows(media_type);
    let limits = text!("allow {media_type} uploads of {bytes} bytes: check files.types and the upload limits");
    let fix = require_enabled("files.enabled", files.is_enabled).or((!is_allowed).then_some(limits));
    fix.or_else(|| check_https(listeners, settings))
}

/// Checks that HTTPS is reachable from outside. If a public URL is configured, this assumes that a reverse proxy serves
/// it, so a loopback listener is enough.
fn check_https(listeners: &Listeners, settings: &Settings) -> Option<Text> {
    let is_reachable = !settings.http.public_url.is_empty() || public_ports(&listeners.http_tls).next().is_some();
    (!is_reachable).then(|| {
        text!("make HTTPS reachable: set http.tls_listen = [\"0.0.0.0:7443\", \"[::]:7443\"] in the configuration file")
    })
}

fn check_direct_tls(listeners: &Listeners, domain: &str, has_record: bool) -> Option<Text> {
    match listeners.c2s_tls.first().map(SocketAddr::port) {
        None => Some(text!(
            "enable direct TLS: set c2s.tls_listen = [\"0.0.0.0:5223\", \"[::]:5223\"] in the configuration file"
        )),
        Some(_) if has_record => None,
        Some(port) => Some(text!(
            "add the DNS record {service}.{domain}. SRV 0 5 {port} <this server's name>.",
            service = "_xmpps-client._tcp"
        )),
    }
}

/// Checks host-meta discovery. The tester fetches host-meta from the domain's default ports, then tries BOSH without an
/// `Origin` header.
fn check_host_meta(listeners: &Listeners, settings: &Settings, domain: &str) -> Option<Text> {
    let public_url = settings.http.public_url.trim_end_matches(":443");
    let ascii_domain = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_owned());
    let is_served = match public_url.strip_prefix("https://") {
        Some(name) if name.eq_ignore_ascii_case(&ascii_domain) => true,
        _ => public_ports(&listeners.http_tls).any(|port| port == 443),
    };
    if !is_served {
        return Some(text!(
            "add port 443 to http.tls_listen, or configure the web server for {domain} to forward \
             /.well-known/host-meta"
        ));
    }
    (!settings.http.origins.is_empty())
        .then(|| text!("allow requests from all websites by resetting http.origins to its default"))
}

fn public_ports(addresses: &[SocketAddr]) -> impl Iterator<Item = u16> {
    let public = addresses.iter().filter(|address| !address.ip().is_loopback());
    public.map(SocketAddr::port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

    type Change = fn(&mut Listeners, &mut Settings);

    /// Applies `change` to a fully compliant configuration and returns the resulting warnings and notes.
    fn failures(change: Change, has_record: bool) -> Vec<String> {
        let mut listeners = Listeners {
            c2s_tls: vec![([127, 0, 0, 1], 5223).into()],
            proxy65: vec![([0, 0, 0, 0], 7777).into()],
            http_tls: vec![([0, 0, 0, 0], 443).into()],
            ..Listeners::default()
        };
        let mut settings = Settings::default();
        settings.im.contacts.abuse = vec!["mailto:abuse@example.org".to_owned()];
        let calls = &mut settings.im.external_services;
        calls.servers = ["stun:example.org", "turn:example.org"]
            .iter()
            .flat_map(|uri| uri.parse())
            .collect();
        calls.secret = Some("north".to_owned());
        change(&mut listeners, &mut settings);
        let findings = evaluate(&listeners, &settings, &[("example.org", has_record)]);
        let failed = findings.into_iter().filter(|finding| finding.level != Level::Ok);
        failed
            .map(|finding| {
                format!(
                    "{}: {}",
                    finding.message,
                    finding.advice.expect("every failure has advice")
                )
            })
            .collect()
    }

    #[test]
    fn advice_names_setting_that_fails_test() {
        assert_eq!(failures(|_, _| {}, true), [""; 0]);
        assert!(failures(|_, _| {}, false)[0].contains("record _xmpps-client._tcp.example.org. SRV 0 5 5223"));
        let table: [(Change, &[&str], &str); 16] = [
            (|listeners, _| listeners.proxy65.clear(), &["0065"], "proxy65.listen"),
            (|listeners, _| listeners.c2s_tls.clear(), &["0368"], "c2s.tls_listen"),
            (
                |listeners, _| listeners.http_tls[0].set_port(7443),
                &["0156"],
                "port 443",
            ),
            (
                |listeners, _| listeners.http_tls.clear(),
                &["CORS", "0156"],
                "http.tls_listen",
            ),
            (
                |_, settings| settings.http.origins.push(http_server::WebOrigin::default()),
                &["0156"],
                "http.origins",
            ),
            (
                |_, settings| settings.im.external_services.servers.clear(),
                &["STUN", "TURN"],
                "calls setup",
            ),
            (
                |_, settings| settings.im.external_services.secret = None,
                &["TURN"],
                "calls setup",
            ),
            (
                |_, settings| settings.im.archive.is_enabled = false,
                &["(MAM)"],
                "archive.enabled",
            ),
            (
                |_, settings| settings.im.contacts.abuse.clear(),
                &["0157"],
                "contacts.abuse",
            ),
            (
                |_, settings| settings.muc.subdomain.clear(),
                &["0045", "0153", "MAM for MUC"],
                "muc.subdomain",
            ),
            (
                |_, settings| settings.muc.creation = CreationPolicy::Administrators,
                &["0153", "MAM for MUC"],
                "muc.creation",
            ),
            (
                |_, settings| settings.muc.defaults.is_archived = false,
                &["MAM for MUC"],
                "muc.default_archived",
            ),
            (
                |_, settings| settings.files.is_enabled = false,
                &["HTTP upload", "CORS"],
                "files.enabled",
            ),
            (
                |_, settings| settings.files.types.push("audio/*".to_owned()),
                &["CORS"],
                "files.types",
            ),
            (
                |_, settings| settings.c2s.accepts_invitations = false,
                &["0077"],
                "registration.by_invitation",
            ),
            (
                |_, settings| (settings.auth.plain, settings.auth.scram_sha_1) = (false, false),
                &["log in"],
                "sasl.scram_sha_1",
            ),
        ];
        for (change, tests, fix) in table {
            let failed = failures(change, true);
            assert_eq!(failed.len(), tests.len(), "{fix}: {failed:#?}");
            for (finding, test) in failed.iter().zip(tests) {
                assert!(finding.contains(test) && finding.contains(fix), "{finding}");
            }
        }
    }
}

//! End-to-end self-test, in which the server connects to a virtual host by its public name and acts as a client.
//!
//! This module sequences the steps, and `ops` stores the results. The server side of the login is in `auth::self_test`.
//!
//! - `network`: DNS resolution and TCP connections
//! - `certificates`: detection of TLS interception
//! - `client`: STARTTLS, login and stanza exchange
//! - `upload`: HTTP upload and download
//! - `relays`: TURN allocation
//!
//! Failure messages become health warnings. The same failure must produce the same text on every run, because a warning
//! whose text changes counts as new and administrators are notified again.

mod certificates;
mod client;
mod network;
mod relays;
mod upload;

use std::{sync::Arc, time::Duration};

use ::certificates::CertificateManager;
use auth::Authenticator;
use base::settings::Live;
use cluster::Cluster;
use i18n::{StaticText, Text, text};
use ops::server::{SelfTestSettings, SelfTestStep, StepKind, TestOutcome};
use tokio::time::{Instant, timeout};
use uploads::Files;

pub use self::certificates::register;
use self::{certificates::Verifier, client::Client};
use crate::{Finding, Level};

const SUBJECT: StaticText = StaticText("self-test");

/// Timeout for one step, which may try several IP addresses.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the self-test on this node.
pub struct SelfTester {
    /// Signs the login challenge.
    pub authenticator: Authenticator,
    /// Provides this node's certificates and the trusted CAs.
    pub certificates: CertificateManager,
    /// Used to query peers, which have their own certificates.
    pub cluster: Arc<Cluster>,
    /// Used to delete the test upload afterwards.
    pub files: Files,
    /// Determines whether a TLS-terminating proxy is expected.
    pub settings: Live<SelfTestSettings>,
    /// Provides the allowlist of client networks.
    pub client_settings: Live<c2s::Settings>,
    /// Port of the c2s STARTTLS listener, if any.
    pub starttls_port: Option<u16>,
    /// Port of the c2s direct TLS listener, if any.
    pub direct_tls_port: Option<u16>,
}

/// A step's output and success message, or a finding. A note-level finding marks the step as skipped rather than
/// failed.
type StepResult<T> = Result<(T, Text), Finding>;

/// The step results recorded so far.
#[derive(Default)]
struct Steps(Vec<SelfTestStep>);

impl SelfTester {
    /// Tests a host. Returns at least one step of each kind.
    pub async fn test(&self, domain: &str) -> Vec<SelfTestStep> {
        let mut steps = Steps::default();
        let verifier = Verifier::new(self).await;
        if let Some(mut client) = self.connect(domain, &verifier, &mut steps).await {
            let login = self.log_in(&mut client, verifier.all_peers_responded());
            if let Some(own_jid) = steps.run(StepKind::Login, login).await {
                steps.run(StepKind::Message, client.echo(own_jid)).await;
                upload::test(&mut client, &self.files, &verifier, &mut steps).await;
                relays::test(&mut client, &mut steps).await;
            }
            client.close().await;
        }
        steps.complete()
    }

    /// Tries every connection method that clients use, because an attacker may intercept only one port. Returns the
    /// first stream whose certificate is accepted.
    async fn connect(&self, domain: &str, verifier: &Verifier<'_>, steps: &mut Steps) -> Option<Client> {
        let mut accepted: Option<Client> = None;
        for service in network::services(domain, self.starttls_port, self.direct_tls_port).await {
            let connecting = self.open(domain, &service, verifier);
            let Some(connected) = steps.run(StepKind::Connection, connecting).await else {
                continue;
            };
            let verifying = verifier.verify_c2s(domain, service.port(), &connected);
            if steps.run(StepKind::Certificate, verifying).await.is_some() && accepted.is_none() {
                accepted = Some(Client::new(connected.io, domain));
            }
        }
        accepted
    }
}

impl Steps {
    /// Runs a step and records the result. Returns the step's output if it passed.
    async fn run<T>(&mut self, step: StepKind, work: impl Future<Output = StepResult<T>>) -> Option<T> {
        let started_at = Instant::now();
        let result = timeout(STEP_TIMEOUT, Box::pin(work)).await.unwrap_or_else(|_| {
            let name = Text::from(step.label());
            let secs = STEP_TIMEOUT.as_secs();
            Err(failed(
                text!("step \"{name}\" timed out after {secs} s"),
                text!("check the load on the nodes and on any proxy in front of them"),
            ))
        });
        let (value, finding) = match result {
            Ok((value, message)) => (Some(value), Finding::ok(SUBJECT, message)),
            Err(finding) => (None, finding),
        };
        self.add(step, finding, started_at.elapsed());
        value
    }

    /// Records each of `steps` as skipped.
    fn skip(&mut self, steps: &[StepKind], reason: &Text) {
        for step in steps {
            self.add(*step, skipped(reason.clone()), Duration::ZERO);
        }
    }

    fn add(&mut self, step: StepKind, finding: Finding, duration: Duration) {
        self.0.push(SelfTestStep {
            step,
            outcome: match finding.level {
                Level::Ok => TestOutcome::Passed,
                Level::Note => TestOutcome::Skipped,
                Level::Warning | Level::Error => TestOutcome::Failed,
            },
            is_serious: finding.level == Level::Error,
            millis: duration.as_millis().try_into().unwrap_or(u64::MAX),
            message: finding.message,
            advice: finding.advice,
        });
    }

    /// Marks the steps that never ran as skipped, and returns all results in order.
    fn complete(mut self) -> Vec<SelfTestStep> {
        let mut missing = StepKind::ALL.to_vec();
        missing.retain(|kind| self.0.iter().all(|result| result.step != *kind));
        self.skip(&missing, &text!("an earlier step did not pass"));
        self.0.sort_by_key(|result| result.step);
        self.0
    }
}

fn failed(message: Text, advice: Text) -> Finding {
    Finding::error(SUBJECT, message, advice)
}

fn skipped(reason: Text) -> Finding {
    Finding {
        level: Level::Note,
        ..Finding::ok(SUBJECT, reason)
    }
}

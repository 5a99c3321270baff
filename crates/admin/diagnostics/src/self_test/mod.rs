//! The self-test: the server connects to a host by its public name, and does what a user does. `ops` stores the results.
//!
//! | to find | look in |
//! |---|---|
//! | the order of the steps | here |
//! | DNS and TCP | `network` |
//! | the comparison of certificates | `certificates` |
//! | STARTTLS, the login and stanzas | `client` |
//! | upload and download | `upload` |
//! | relays for calls | `relays` |
//! | the other side of the login | `self_test` in the crate `auth` |
//!
//! The messages of failed steps become warnings. They must not change from one test to the next, because a changed
//! warning is sent again.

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

/// Timeout for one step. It may try several addresses.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The parts of the server that the self-test needs.
pub struct SelfTester {
    /// Signs the login.
    pub authenticator: Authenticator,
    /// The certificates of this server, and the trusted authorities.
    pub certificates: CertificateManager,
    /// The other members, which have certificates of their own.
    pub cluster: Arc<Cluster>,
    /// Deletes the uploaded file.
    pub files: Files,
    /// Settings of the self-test.
    pub settings: Live<SelfTestSettings>,
    /// Settings of client streams.
    pub client_settings: Live<c2s::Settings>,
    /// Port of the listener for clients with STARTTLS.
    pub starttls_port: Option<u16>,
    /// Port of the listener for clients with direct TLS.
    pub direct_tls_port: Option<u16>,
}

/// A value for the next steps, with the message of a step that has passed. A finding that is a note skips the step.
type StepResult<T> = Result<(T, Text), Finding>;

/// The steps so far.
#[derive(Default)]
struct Steps(Vec<SelfTestStep>);

impl SelfTester {
    /// Tests a host. Returns at least one step of each kind.
    pub async fn test(&self, domain: &str) -> Vec<SelfTestStep> {
        let mut steps = Steps::default();
        let verifier = Verifier::new(self).await;
        if let Some(mut client) = self.connect(domain, &verifier, &mut steps).await {
            let login = self.log_in(&mut client, verifier.knows_all_members());
            if let Some(own) = steps.run(StepKind::Login, login).await {
                steps.run(StepKind::Message, client.echo(own)).await;
                upload::test(&mut client, &self.files, &verifier, &mut steps).await;
                relays::test(&mut client, &mut steps).await;
            }
            client.close().await;
        }
        steps.complete()
    }

    /// Connects in each way that clients do, because an interception may take only one port. Returns the first stream
    /// whose certificate is accepted.
    async fn connect(&self, domain: &str, verifier: &Verifier<'_>, steps: &mut Steps) -> Option<Client> {
        let mut accepted: Option<Client> = None;
        for service in network::services(domain, self.starttls_port, self.direct_tls_port).await {
            let connecting = self.open(domain, &service, verifier);
            let Some(connected) = steps.run(StepKind::Connection, connecting).await else {
                continue;
            };
            let comparing = verifier.check_for_chat(domain, service.port(), &connected);
            if steps.run(StepKind::Certificate, comparing).await.is_some() && accepted.is_none() {
                accepted = Some(Client::new(connected.io, domain));
            }
        }
        accepted
    }
}

impl Steps {
    /// Runs a step, and records it. Returns its value if it has passed.
    async fn run<T>(&mut self, step: StepKind, work: impl Future<Output = StepResult<T>>) -> Option<T> {
        let began = Instant::now();
        let result = timeout(STEP_TIMEOUT, Box::pin(work)).await.unwrap_or_else(|_| {
            let (name, secs) = (Text::from(step.label()), STEP_TIMEOUT.as_secs());
            Err(failed(
                text!("the step \"{name}\" got no answer within {secs} s"),
                text!("check the load of the servers, and any proxy in front of them"),
            ))
        });
        let (value, finding) = match result {
            Ok((value, message)) => (Some(value), Finding::ok(SUBJECT, message)),
            Err(finding) => (None, finding),
        };
        self.add(step, finding, began.elapsed());
        value
    }

    /// Skips steps for one reason.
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

    /// Adds the steps that were not reached.
    fn complete(mut self) -> Vec<SelfTestStep> {
        let mut missing = StepKind::ALL.to_vec();
        missing.retain(|kind| self.0.iter().all(|it| it.step != *kind));
        self.skip(&missing, &text!("needs an earlier step"));
        self.0.sort_by_key(|it| it.step);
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

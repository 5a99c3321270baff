//! The self-test, an end-to-end check in which the server connects to each host by its public name and acts as a
//! client.
//!
//! The steps are implemented in the `diagnostics` crate. This module schedules the test and stores its results in the
//! database, where every node can read them.

use std::time::Duration;

use base::{jobs::Outcome, settings::Properties};
use futures_util::{StreamExt as _, stream};
use storage::{Host, StorageError, StoredSelfTest};

use crate::{operation::prelude::*, server::Finding};

/// Interval at which the job checks whether a test is due. This is also the delay before the first test after startup,
/// and before the next test after a failure.
const POLL_INTERVAL: Duration = Duration::from_mins(5);
/// Delay before the job retries a failed host, so that a transient failure does not raise an alert.
const RETRY_DELAY: Duration = Duration::from_secs(20);
const CONCURRENT_HOSTS: usize = 8;

/// Self-test properties.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct SelfTestSettings {
    /// Interval between self-tests, in which the server logs in to itself as a user would. The effective minimum is
    /// five minutes. Set this to 0 to disable the scheduled test and its warnings.
    #[property("self_test.interval_secs", "Self-test interval", range = 0..=604_800)]
    #[effects(none)]
    #[default(3600)]
    pub interval_secs: u32,
    /// Enable this if a proxy terminates client TLS connections with its own certificate. The self-test then accepts
    /// any trusted certificate for the host, so it cannot detect an interception that uses one.
    #[property("self_test.expects_proxy", "A proxy terminates TLS for chat clients")]
    #[effects(none)]
    pub expects_proxy: bool,
}

/// Show the result of the last self-test.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReadSelfTest {}

/// Test each host as a user would: connect by its public name, verify the certificate, log in, send a message, upload a
/// file, and allocate a TURN relay. The exit status is 1 if a step fails.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RunSelfTest {}

/// The most recent self-test results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SelfTest {
    /// Time of the most recent test. Null if none has run yet.
    pub tested_at: Option<Timestamp>,
    /// Failed if any step failed, skipped if no login could be attempted, and passed otherwise.
    pub outcome: TestOutcome,
    /// Message from the first failed step, including the node that ran it.
    #[schema(value_type = Option<String>)]
    pub failure: Option<Text>,
    /// The enabled hosts that were tested.
    pub hosts: Vec<HostTest>,
}

/// The most recent self-test result for one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostTest {
    /// Domain of the host.
    pub host: String,
    /// Name of the node that ran the test. Null if version 0.1.0 stored the result.
    pub node: Option<String>,
    /// When the test finished.
    pub tested_at: Timestamp,
    /// Steps in execution order, with one for each connection method and each relay.
    pub steps: Vec<SelfTestStep>,
}

/// The result of one self-test step.
// Stored in the database. A node treats a result that it cannot decode as missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SelfTestStep {
    /// Step type.
    pub step: StepKind,
    /// Whether the step passed, failed or was skipped.
    pub outcome: TestOutcome,
    /// Whether a failure of this step is likely to affect users.
    pub is_serious: bool,
    /// Duration in milliseconds.
    pub millis: u64,
    /// Description of the result, or the reason the step was skipped.
    #[schema(value_type = String)]
    pub message: Text,
    /// Suggested fix, if any.
    #[schema(value_type = Option<String>)]
    pub advice: Option<Text>,
}

/// The type of a self-test step.
// Stored in the database: append, never reorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Resolves the server in DNS and connects.
    Connection,
    /// Checks that the presented certificate is one that the nodes use.
    Certificate,
    /// Logs in and binds a resource.
    Login,
    /// Sends a message and receives it back.
    Message,
    /// Requests an upload slot (XEP-0363).
    UploadSlot,
    /// Uploads the file.
    Upload,
    /// Downloads the file and verifies its contents.
    Download,
    /// Requests relay credentials for calls (XEP-0215).
    RelayCredentials,
    /// Allocates a relay (TURN).
    Relay,
}

/// Outcome of the self-test, or of one step.
// Stored in the database: append, never reorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum TestOutcome {
    /// The check succeeded.
    Passed,
    /// The check found a problem.
    Failed,
    /// The check was not attempted.
    Skipped,
}

impl Operation for ReadSelfTest {
    const NAME: &str = "self-test.show";
    const ROUTE: Route = Route::get("/self-test");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = SelfTest;

    async fn run(self, cx: Call<'_>) -> Result<SelfTest, OpsError> {
        cx.last_self_test().await
    }
}

impl Command for ReadSelfTest {
    fn print(&self, test: &SelfTest) -> Printout {
        test.printout()
    }
}

impl Operation for RunSelfTest {
    const NAME: &str = "self-test.run";
    const ROUTE: Route = Route::post("/self-test");
    // Restricted to owners because a run overwrites the last result, which may be the only evidence that TLS
    // connections were intercepted.
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = SelfTest;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new("all hosts"))
    }

    async fn run(self, cx: Call<'_>) -> Result<SelfTest, OpsError> {
        test_hosts(&cx, None).await?;
        cx.last_self_test().await
    }
}

impl Command for RunSelfTest {
    const COMMAND: &str = "self-test";
    const NEEDS_SERVER: bool = true;

    fn print(&self, test: &SelfTest) -> Printout {
        test.printout()
    }
}

impl Services {
    /// Reads the most recent self-test results with a single cheap query.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn last_self_test(&self) -> Result<SelfTest, OpsError> {
        let stored = self.storage.self_tests().list().await?;
        Ok(SelfTest::from_hosts(
            stored.into_iter().filter_map(HostTest::from_stored).collect(),
        ))
    }
}

impl SelfTest {
    fn from_hosts(hosts: Vec<HostTest>) -> Self {
        let steps = || hosts.iter().flat_map(|host| &host.steps);
        let failure = hosts.iter().find_map(HostTest::failure);
        let has_logged_in = steps().any(|step| step.step == StepKind::Login && step.outcome == TestOutcome::Passed);
        Self {
            tested_at: hosts.iter().map(|host| host.tested_at).max(),
            outcome: match failure {
                Some(_) => TestOutcome::Failed,
                None if has_logged_in => TestOutcome::Passed,
                None => TestOutcome::Skipped,
            },
            failure,
            hosts,
        }
    }

    /// Returns whether any failure affects users. Not all do: behind NAT, a server may be unable to reach itself even
    /// though users can.
    #[must_use]
    pub fn has_serious_failure(&self) -> bool {
        let mut steps = self.hosts.iter().flat_map(|host| &host.steps);
        steps.any(|step| step.has_failed() && step.is_serious)
    }

    fn printout(&self) -> Printout {
        let mut lines = Vec::new();
        for host in &self.hosts {
            let node = host.node.as_ref().map_or_default(|node| format!(" on node {node}"));
            lines.push(format!(
                "{}, tested at {}{node}",
                host.host,
                format_timestamp(host.tested_at)
            ));
            for step in &host.steps {
                let (outcome, duration) = match step.outcome {
                    TestOutcome::Passed => ("passed", format!("{} ms", step.millis)),
                    TestOutcome::Failed => ("FAILED", format!("{} ms", step.millis)),
                    TestOutcome::Skipped => ("skipped", String::new()),
                };
                let name = step.step.label().0;
                let message = crate::one_line(&step.message.to_string());
                lines.push(format!("  {outcome:8}{name:17}{duration:>9}  {message}"));
                lines.extend(step.advice.iter().map(|advice| format!("{:38}{advice}", "")));
            }
        }

        let printout: Printout = lines.into_iter().collect();
        printout
            .with_note(
                self.hosts
                    .is_empty()
                    .then_some("no self-test has run yet: run hearth self-test"),
            )
            .with_failure(self.failure.is_some().then_some("the self-test failed"))
    }
}

impl HostTest {
    /// Returns a warning for each failed step.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.steps.iter().filter(|step| step.has_failed()).map(|step| Finding {
            severity: step.severity(),
            subject: text!("self-test"),
            message: step.message.clone(),
            advice: step.advice.clone(),
        })
    }

    fn failure(&self) -> Option<Text> {
        let message = self.findings().next()?.message;
        Some(match &self.node {
            Some(node) => message.on_node(node),
            None => message,
        })
    }

    fn from_stored(stored: StoredSelfTest) -> Option<Self> {
        // COMPAT(Hearth, 0.1.0): that version stores only the steps, and ignores the node name that follows them.
        let (steps, rest) = postcard::take_from_bytes(&stored.steps).ok()?;
        Some(Self {
            steps,
            node: postcard::from_bytes(rest).ok(),
            host: stored.domain,
            tested_at: stored.tested_at,
        })
    }
}

impl SelfTestStep {
    /// Returns whether the step ran and failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.outcome == TestOutcome::Failed
    }

    /// Returns `good`, `warn` or `bad`, or an empty string if the step was skipped.
    #[must_use]
    pub fn severity(&self) -> &'static str {
        match self.outcome {
            TestOutcome::Passed => "good",
            TestOutcome::Failed if self.is_serious => "bad",
            TestOutcome::Failed => "warn",
            TestOutcome::Skipped => "",
        }
    }
}

impl StepKind {
    /// All step types, in execution order.
    pub const ALL: [Self; 9] = [
        Self::Connection,
        Self::Certificate,
        Self::Login,
        Self::Message,
        Self::UploadSlot,
        Self::Upload,
        Self::Download,
        Self::RelayCredentials,
        Self::Relay,
    ];

    /// Returns the step's display name.
    #[must_use]
    pub fn label(self) -> StaticText {
        match self {
            Self::Connection => StaticText("connection"),
            Self::Certificate => StaticText("certificate"),
            Self::Login => StaticText("login"),
            Self::Message => StaticText("message"),
            Self::UploadSlot => StaticText("upload slot"),
            Self::Upload => StaticText("upload"),
            Self::Download => StaticText("download"),
            Self::RelayCredentials => StaticText("relay credentials"),
            Self::Relay => StaticText("relay"),
        }
    }
}

pub(super) fn job(services: &Arc<Services>) -> Job {
    let name = StaticText("Run the self-test");
    let job = Job::new(name, HOUR, Arc::clone(services), run_if_due);
    job.with_initial_delay(POLL_INTERVAL).with_retry_delay(POLL_INTERVAL)
}

async fn run_if_due(cx: Arc<Services>) -> Outcome {
    let settings: SelfTestSettings = cx.properties.values().await?.read();
    let last = cx.last_self_test().await?;
    // Allow half a poll interval of slack. Otherwise a test that is almost due would always wait for the next poll.
    let interval = Duration::from_secs(settings.interval_secs.into()).saturating_sub(POLL_INTERVAL / 2);
    let is_due = last.failure.is_some() || last.tested_at.is_none_or(|at| at + interval <= cx.now());
    if settings.interval_secs == 0 || !is_due {
        return Ok(JobSuccess::skipped().with_next_delay(POLL_INTERVAL));
    }
    test_hosts(&cx, Some(RETRY_DELAY)).await?;
    Ok(JobSuccess::without_summary().with_next_delay(POLL_INTERVAL))
}

/// Tests all enabled hosts and stores the results. If `retry_delay` is set, a newly failing host is retried once.
async fn test_hosts(cx: &Services, retry_delay: Option<Duration>) -> Result<(), OpsError> {
    let _running = cx.server.self_test_lock.lock().await;
    let hosts = cx.storage.hosts().list().await?;
    let last = cx.last_self_test().await?;
    let mut tests = Vec::new();
    for host in hosts.iter().filter(|host| host.disabled_at.is_none()) {
        let previous = last.hosts.iter().find(|result| result.host == host.domain);
        tests.push(test_host(
            cx,
            host,
            previous.map_or(&[][..], |result| &result.steps),
            retry_delay,
        ));
    }
    let results: Vec<_> = stream::iter(tests).buffer_unordered(CONCURRENT_HOSTS).collect().await;
    results.into_iter().collect()
}

/// Tests one host and stores the result. `previous_steps` holds the steps from the host's previous test.
async fn test_host(
    cx: &Services,
    host: &Host,
    previous_steps: &[SelfTestStep],
    retry_delay: Option<Duration>,
) -> Result<(), OpsError> {
    let test = || cx.server.live.test_host(&host.domain).ok_or(OpsError::NotRunning);
    let mut steps = test()?.await;

    // A man-in-the-middle attack may affect only some connections, so a retry could hide it. Report an unexpected
    // certificate immediately.
    let is_intercepted = steps
        .iter()
        .any(|result| result.has_failed() && result.step == StepKind::Certificate);
    let is_new_failure =
        steps.iter().any(SelfTestStep::has_failed) && !previous_steps.iter().any(SelfTestStep::has_failed);
    if let Some(delay) = retry_delay
        && is_new_failure
        && !is_intercepted
    {
        tokio::time::sleep(delay).await;
        steps = test()?.await;
    }

    for step in steps.iter_mut().filter(|step| step.has_failed()) {
        // A step that has never passed may only mean that the server cannot reach its own public IP address from behind
        // NAT. A step that used to pass points to a real problem, so mark it as serious, and keep it so while it fails.
        let mut earlier = previous_steps
            .iter()
            .filter(|result| result.step == step.step)
            .peekable();
        step.is_serious |= earlier.peek().is_some()
            && earlier.all(|result| result.outcome == TestOutcome::Passed || result.is_serious);
    }

    let encoded = postcard::to_vec(&(steps, cx.node_name())).expect("numbers and strings always serialize");
    match cx.storage.self_tests().put(host.id, &encoded).await {
        // A conflict means that the host was deleted during the test.
        Ok(()) | Err(StorageError::Conflict(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

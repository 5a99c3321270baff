//! Per-host compliance archives and legal holds.
//!
//! A compliance archive holds every message sent or received by a host's users and rooms. Users are notified and cannot
//! opt out. The router records the messages. The `search` module searches and exports them, and the `jobs` module
//! copies in earlier messages and deletes expired ones.

mod jobs;
mod search;

use protocol::Jid;
use storage::{HostId, LogOwner};

pub(crate) use self::jobs::{backfill_job, retention_job};
pub use search::*;

use crate::operation::prelude::*;

/// Maximum length of a user notice or a legal hold's reason.
const MAX_TEXT_BYTES: usize = 4096;
/// Maximum number of legal holds per host.
const MAX_HOLDS: usize = 10_000;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ShowCompliance>();
    table.add_with_command::<EnableCompliance>();
    table.add_with_command::<DisableCompliance>();
    table.add_with_command::<PlaceLegalHold>();
    table.add_with_command::<ReleaseLegalHold>();
    table.add::<SearchCompliance>();
    table.add_download::<ExportCompliance>("text/csv");
}

/// Show a compliance archive's settings and legal holds.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowCompliance {
    /// Domain of the host.
    pub host: String,
}

/// Settings and status of a host's compliance archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComplianceArchive {
    /// When recording was enabled. Null if it is disabled.
    pub since: Option<Timestamp>,
    /// Retention period in days, or 0 to keep messages forever.
    pub keep_days: u32,
    /// Notice sent to users about the recording. If empty, the default notice is used.
    pub notice: String,
    /// Whether earlier messages are still being copied from account and room archives.
    #[serde(rename = "is_copying")]
    pub is_backfilling: bool,
    /// Time of the oldest message. Null if the archive is empty.
    pub first_at: Option<Timestamp>,
    /// Legal holds, sorted by JID.
    pub holds: Vec<LegalHold>,
}

/// A legal hold, which exempts a JID's messages from deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LegalHold {
    /// Account JID, room JID or domain.
    pub address: String,
    /// Reason for the hold.
    pub reason: String,
    /// Administrator who placed the hold.
    pub created_by: String,
    /// When the hold was placed.
    pub created_at: Timestamp,
}

impl Operation for ShowCompliance {
    const NAME: &str = "compliance.show";
    const ROUTE: Route = Route::get("/hosts/{host}/compliance");
    // Restricted to owners, because the subject of a legal hold may be another administrator.
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ComplianceArchive;

    async fn run(self, cx: Call<'_>) -> Result<ComplianceArchive, OpsError> {
        let host = cx.host_details(&self.host).await?;
        let ends = cx.storage.log().archive_ends(LogOwner::Host(host.id)).await?;
        let holds = cx.storage.hosts().legal_holds(host.id).await?.into_iter();
        let holds = holds.map(|hold| LegalHold {
            address: hold.address,
            reason: hold.reason,
            created_by: hold.created_by,
            created_at: hold.created_at,
        });
        Ok(ComplianceArchive {
            since: host.compliance.since,
            keep_days: host.compliance.retention_days,
            notice: host.compliance.notice,
            is_backfilling: host.compliance.is_backfilling,
            first_at: ends.map(|ends| cx.storage.clock().id_to_time(ends.first)),
            holds: holds.collect(),
        })
    }
}

impl Command for ShowCompliance {
    fn print(&self, archive: &ComplianceArchive) -> Printout {
        let since = archive
            .since
            .map(|since| format!("on since {}", format_timestamp(since)));
        let days = Some(archive.keep_days).filter(|days| *days > 0);
        let mut lines = vec![
            ("recording", since.unwrap_or_else(|| "off".to_owned())),
            (
                "retention",
                days.map_or_else(|| "forever".to_owned(), |days| counted(days, "day", "days")),
            ),
            ("oldest message", or_dash(archive.first_at.map(format_timestamp))),
        ];
        let holds = archive.holds.iter();
        lines.extend(holds.map(|hold| ("legal hold", format!("{} {}", hold.address, hold.reason))));
        Printout::details(&lines).with_note(
            archive
                .is_backfilling
                .then_some("earlier messages are still being copied"),
        )
    }
}

/// Enable a host's compliance archive or change its settings. All messages are recorded, and users are notified.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct EnableCompliance {
    /// Domain of the host.
    pub host: String,
    /// Retention period in days, or 0 to keep messages forever. Defaults to the current value, initially 0.
    #[arg(long = "retention-days", value_name = "DAYS")]
    pub keep_days: Option<u32>,
    /// Notice sent to users about the recording. Defaults to the current notice, initially a built-in English one.
    #[arg(long, value_name = "TEXT")]
    pub notice: Option<String>,
    /// Do not copy existing messages from account and room archives.
    #[serde(default, rename = "only_new")]
    #[arg(long = "only-new")]
    pub skip_backfill: bool,
}

impl Operation for EnableCompliance {
    const NAME: &str = "compliance.enable";
    const ROUTE: Route = Route::put("/hosts/{host}/compliance").optional_body("ComplianceSettings");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(self.keep_days.map(|days| format!("days: {days}"))))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host_details(&self.host).await?;
        let notice = self.notice.unwrap_or(host.compliance.notice);
        let days = self.keep_days.unwrap_or(host.compliance.retention_days);
        let started = cx.storage.hosts().enable_compliance_archive(
            host.id,
            days,
            validate_text("notice", &notice)?,
            !self.skip_backfill,
        );
        Ok(started.await?)
    }
}

impl Command for EnableCompliance {
    fn print(&self, (): &()) -> Printout {
        format!(
            "all messages on {} are now recorded, and its users will be notified",
            self.host
        )
        .into()
    }
}

/// Stop recording a host's messages. Messages already recorded are kept.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DisableCompliance {
    /// Domain of the host.
    pub host: String,
}

impl Operation for DisableCompliance {
    const NAME: &str = "compliance.disable";
    const ROUTE: Route = Route::delete("/hosts/{host}/compliance");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host(&self.host).await?;
        require_no_hold(cx, host).await?;
        Ok(cx.storage.hosts().disable_compliance_archive(host).await?)
    }
}

impl Command for DisableCompliance {
    fn print(&self, (): &()) -> Printout {
        format!("messages on {} are no longer recorded", self.host).into()
    }
}

/// Place a legal hold, which keeps all messages to and from a JID regardless of the retention period.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct PlaceLegalHold {
    /// Domain of the host.
    pub host: String,
    /// Account JID, room JID or domain. The host's own domain covers all messages.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub address: String,
    /// Reason for the hold, such as a case number.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
}

/// Result of placing a legal hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacedLegalHold {
    /// Normalized JID or domain.
    pub address: String,
    /// Whether the JID is on this host but matches no account, because of either a typo or a deleted account.
    pub is_unknown: bool,
}

impl Operation for PlaceLegalHold {
    const NAME: &str = "compliance.hold";
    const ROUTE: Route = Route::put("/hosts/{host}/compliance/holds/{address}").optional_body("NewLegalHold");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = PlacedLegalHold;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.address).after(self.reason.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<PlacedLegalHold, OpsError> {
        let host = cx.host_details(&self.host).await?;
        let hosts = cx.storage.hosts();
        if host.compliance.since.is_none() {
            return Err(OpsError::Rejected(text!(
                "a legal hold requires the compliance archive: enable it first"
            )));
        }
        if hosts.legal_holds(host.id).await?.len() >= MAX_HOLDS {
            return Err(OpsError::Rejected(text!(
                "a host can have at most {max} legal holds",
                max = MAX_HOLDS
            )));
        }

        let hold = storage::LegalHold {
            address: parse_party("address", &self.address, &host.domain)?,
            reason: validate_text("reason", &self.reason)?.to_owned(),
            created_by: cx.actor.to_string(),
            created_at: cx.now(),
        };
        let is_unknown = match hold.address.split_once('@') {
            Some((name, domain)) if domain == host.domain => cx.storage.accounts().find(host.id, name).await?.is_none(),
            _ => false,
        };
        hosts.place_legal_hold(host.id, &hold).await?;
        let address = hold.address;
        Ok(PlacedLegalHold { address, is_unknown })
    }
}

impl Command for PlaceLegalHold {
    fn print(&self, hold: &PlacedLegalHold) -> Printout {
        let placed = format!(
            "messages to and from {} are kept until the hold is released",
            hold.address
        );
        let warning = "no account has this JID: check for a typo, unless the account was deleted";
        Printout::from(placed).with_note(hold.is_unknown.then_some(warning))
    }
}

/// Release a legal hold. The retention period then applies to its messages again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseLegalHold {
    /// Domain of the host.
    pub host: String,
    /// JID or domain under the hold.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub address: String,
}

impl Operation for ReleaseLegalHold {
    const NAME: &str = "compliance.release";
    const ROUTE: Route = Route::delete("/hosts/{host}/compliance/holds/{address}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.address))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host(&self.host).await?;
        let address = parse_party("address", &self.address, &self.host)?;
        match cx.storage.hosts().release_legal_hold(host, &address).await? {
            true => Ok(()),
            false => Err(OpsError::invalid(
                "address",
                text!("there is no legal hold for {address}"),
            )),
        }
    }
}

impl Command for ReleaseLegalHold {
    fn print(&self, (): &()) -> Printout {
        format!("{}: released", self.address).into()
    }
}

/// Fails if the host has legal holds. Guards operations that would stop the recording or delete recorded messages.
pub(crate) async fn require_no_hold(cx: Call<'_>, host: HostId) -> Result<(), OpsError> {
    match cx.storage.hosts().legal_holds(host).await?.is_empty() {
        true => Ok(()),
        false => Err(OpsError::Rejected(text!(
            "the host has legal holds: release them first"
        ))),
    }
}

/// Normalizes a JID, domain or plain username to a bare JID or domain.
fn parse_party(field: &'static str, address: &str, host: &str) -> Result<String, OpsError> {
    let address = address.trim();
    // Input with no `@` or dot is a username on this host.
    let is_name = !address.contains(['@', '.']) && !address.eq_ignore_ascii_case(host);
    let address = if is_name {
        format!("{address}@{host}")
    } else {
        address.to_owned()
    };
    match address.parse::<Jid>() {
        Ok(jid) => Ok(jid.bare_str().to_owned()),
        Err(error) => Err(OpsError::invalid(field, text!("invalid JID: {error}"))),
    }
}

fn validate_text<'a>(field: &'static str, text: &'a str) -> Result<&'a str, OpsError> {
    let is_forbidden =
        |character: char| character.is_control() && !character.is_ascii_whitespace() || character == '\x0c';
    if text.len() > MAX_TEXT_BYTES || text.contains(is_forbidden) || text.contains(['\u{fffe}', '\u{ffff}']) {
        let reason = text!(
            "enter at most {max} bytes, with no control characters",
            max = MAX_TEXT_BYTES
        );
        return Err(OpsError::invalid(field, reason));
    }
    Ok(text.trim())
}

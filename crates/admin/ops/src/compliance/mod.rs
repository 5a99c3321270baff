//! The compliance archive of a host: all messages of its users and rooms. Users cannot evade it, and are told of it.
//! The router records the messages.
//!
//! | topic | file |
//! |---|---|
//! | settings and legal holds | here |
//! | search and export | `search` |
//! | earlier messages, and the deletion of old ones | `jobs` |

mod jobs;
mod search;

use protocol::Jid;
use storage::{HostId, LogOwner};

pub(crate) use self::jobs::{copy_job, retention_job};
pub use search::*;

use crate::operation::prelude::*;

/// Maximum length of a notice, and of the reason for a hold.
const TEXT_BYTES_MAX: usize = 4096;
/// Maximum number of legal holds of a host.
const HOLDS_MAX: usize = 10_000;

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ShowCompliance>();
    table.add_with_command::<EnableCompliance>();
    table.add_with_command::<DisableCompliance>();
    table.add_with_command::<PlaceLegalHold>();
    table.add_with_command::<ReleaseLegalHold>();
    table.add::<SearchCompliance>();
    table.add_download::<ExportCompliance>("text/csv");
}

/// Show the settings and the legal holds of a compliance archive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowCompliance {
    /// Domain of the host.
    pub host: String,
}

/// The compliance archive of a host, without its messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComplianceArchive {
    /// Time at which it was turned on. None: it is off.
    pub since: Option<Timestamp>,
    /// Age in days at which messages are deleted. 0: never.
    pub keep_days: u32,
    /// The message that tells users of it. Empty: the default one.
    pub notice: String,
    /// Whether it is still getting the earlier messages of other archives.
    pub is_copying: bool,
    /// Time of the oldest message. None: there are no messages.
    pub first_at: Option<Timestamp>,
    /// The legal holds, by address.
    pub holds: Vec<LegalHold>,
}

/// An address whose messages are not deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LegalHold {
    /// Address of an account or a room, or a domain.
    pub address: String,
    /// The reason.
    pub reason: String,
    /// The administrator who has placed it.
    pub created_by: String,
    /// Time at which it was placed.
    pub created_at: Timestamp,
}

impl Operation for ShowCompliance {
    const NAME: &str = "compliance.show";
    const ROUTE: Route = Route::get("/hosts/{host}/compliance");
    // A hold may be about an administrator.
    const NEEDS: Needs = Needs::Owner;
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
            keep_days: host.compliance.keep_days,
            notice: host.compliance.notice,
            is_copying: host.compliance.is_copying,
            first_at: ends.map(|ends| cx.storage.clock().time_of(ends.first)),
            holds: holds.collect(),
        })
    }
}

impl Command for ShowCompliance {
    fn print(&self, archive: &ComplianceArchive) -> Printout {
        let since = archive.since.map(|since| format!("on since {}", time_text(since)));
        let days = Some(archive.keep_days).filter(|days| *days > 0);
        let mut lines = vec![
            ("recording", since.unwrap_or_else(|| "off".to_owned())),
            (
                "kept for",
                days.map_or_else(|| "ever".to_owned(), |days| counted(days, "day", "days")),
            ),
            ("oldest message", or_dash(archive.first_at.map(time_text))),
        ];
        let holds = archive.holds.iter();
        lines.extend(holds.map(|hold| ("legal hold", format!("{} {}", hold.address, hold.reason))));
        Printout::details(&lines).with_note(archive.is_copying.then_some("earlier messages are still being copied"))
    }
}

/// Record all messages of a host, or change the settings for that. Its users are told.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct EnableCompliance {
    /// Domain of the host.
    pub host: String,
    /// Age in days at which messages are deleted; 0: never. Default: as before, at first 0.
    #[arg(long = "retention-days", value_name = "DAYS")]
    pub keep_days: Option<u32>,
    /// The message that tells users of it. Default: as before, at first one in English.
    #[arg(long, value_name = "TEXT")]
    pub notice: Option<String>,
    /// Do not copy the earlier messages that the archives of accounts and rooms have.
    #[serde(default)]
    #[arg(long)]
    pub only_new: bool,
}

impl Operation for EnableCompliance {
    const NAME: &str = "compliance.enable";
    const ROUTE: Route = Route::put("/hosts/{host}/compliance").optional_body("ComplianceSettings");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host).after(self.keep_days.map(|days| format!("days: {days}"))))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host_details(&self.host).await?;
        let notice = self.notice.unwrap_or(host.compliance.notice);
        let days = self.keep_days.unwrap_or(host.compliance.keep_days);
        let started = cx
            .storage
            .hosts()
            .start_compliance(host.id, days, checked("notice", &notice)?, !self.only_new);
        Ok(started.await?)
    }
}

impl Command for EnableCompliance {
    fn print(&self, (): &()) -> Printout {
        format!("all messages of {} are recorded, and its users are told", self.host).into()
    }
}

/// Stop recording the messages of a host. Those that are recorded stay.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DisableCompliance {
    /// Domain of the host.
    pub host: String,
}

impl Operation for DisableCompliance {
    const NAME: &str = "compliance.disable";
    const ROUTE: Route = Route::delete("/hosts/{host}/compliance");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host(&self.host).await?;
        require_no_hold(cx, host).await?;
        Ok(cx.storage.hosts().stop_compliance(host).await?)
    }
}

impl Command for DisableCompliance {
    fn print(&self, (): &()) -> Printout {
        format!("new messages of {} are not recorded", self.host).into()
    }
}

/// Place a legal hold: keep the messages from and to an address, however old they get.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct PlaceLegalHold {
    /// Domain of the host.
    pub host: String,
    /// Address of an account or a room, or a domain. That of the host means all messages.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub address: String,
    /// The reason, such as the number of a case.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
}

/// Result of placing a legal hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlacedLegalHold {
    /// The address of the hold, normalised.
    pub address: String,
    /// Whether it is at the host, but no account has it. The account may be deleted, or the address mistyped.
    pub is_unknown: bool,
}

impl Operation for PlaceLegalHold {
    const NAME: &str = "compliance.hold";
    const ROUTE: Route = Route::put("/hosts/{host}/compliance/holds/{address}").optional_body("NewLegalHold");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = PlacedLegalHold;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.address).after(self.reason.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<PlacedLegalHold, OpsError> {
        let (host, hosts) = (cx.host_details(&self.host).await?, cx.storage.hosts());
        if host.compliance.since.is_none() {
            return Err(OpsError::Refused(text!(
                "a legal hold needs the compliance archive: turn that on first"
            )));
        }
        if hosts.legal_holds(host.id).await?.len() >= HOLDS_MAX {
            return Err(OpsError::Refused(text!(
                "a host can have at most {max} legal holds",
                max = HOLDS_MAX
            )));
        }
        let hold = storage::LegalHold {
            address: bare("address", &self.address, &host.domain)?,
            reason: checked("reason", &self.reason)?.to_owned(),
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
        let placed = format!("the messages of {} are kept until the hold is released", hold.address);
        let warning = "no account has this address: check it, unless the account was deleted";
        Printout::from(placed).with_note(hold.is_unknown.then_some(warning))
    }
}

/// Release a legal hold. Its messages are then deleted when they are too old.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseLegalHold {
    /// Domain of the host.
    pub host: String,
    /// The address of the hold.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub address: String,
}

impl Operation for ReleaseLegalHold {
    const NAME: &str = "compliance.release";
    const ROUTE: Route = Route::delete("/hosts/{host}/compliance/holds/{address}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.address))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (host, address) = (cx.host(&self.host).await?, bare("address", &self.address, &self.host)?);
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

/// Refuses what would end the recording for a legal hold, or delete its messages.
pub(crate) async fn require_no_hold(cx: Call<'_>, host: HostId) -> Result<(), OpsError> {
    match cx.storage.hosts().legal_holds(host).await?.is_empty() {
        true => Ok(()),
        false => Err(OpsError::Refused(text!("the host has legal holds: release them first"))),
    }
}

fn bare(field: &'static str, address: &str, host: &str) -> Result<String, OpsError> {
    let address = address.trim();
    // A name without a dot is an account of the host.
    let is_name = !address.contains(['@', '.']) && !address.eq_ignore_ascii_case(host);
    let address = if is_name {
        format!("{address}@{host}")
    } else {
        address.to_owned()
    };
    match address.parse::<Jid>() {
        Ok(jid) => Ok(jid.bare_str().to_owned()),
        Err(error) => Err(OpsError::invalid(field, text!("this is not an address: {error}"))),
    }
}

fn checked<'a>(field: &'static str, text: &'a str) -> Result<&'a str, OpsError> {
    let is_wrong = |character: char| character.is_control() && !character.is_ascii_whitespace() || character == '\x0c';
    if text.len() > TEXT_BYTES_MAX || text.contains(is_wrong) || text.contains(['\u{fffe}', '\u{ffff}']) {
        let why = text!(
            "write at most {max} bytes, without control characters",
            max = TEXT_BYTES_MAX
        );
        return Err(OpsError::invalid(field, why));
    }
    Ok(text.trim())
}

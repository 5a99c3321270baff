//! Clock status, and confirmation of the date after a clock jump.
//!
//! A wrong clock could make retention jobs delete data too early. A node therefore stops deleting expired data while
//! its clock disagrees with the database's, or after the clock has jumped by days, until the clock is corrected or an
//! administrator confirms the date.

use jiff::{civil::Date, tz::Offset};
use storage::ClockStatus;

use crate::operation::prelude::*;

/// Show whether this node trusts its clock. Age-based deletion is paused while it does not.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowClock {}

/// A node's clock status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClockReport {
    /// Current time according to the system clock.
    pub system_time: Timestamp,
    /// Reason age-based deletion is paused. Null if the clock is trusted.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// Current time according to the database, if it differs from the system clock.
    pub database_time: Option<Timestamp>,
    /// Time that the node expected, if the clock has jumped and the date needs confirmation.
    pub expected_time: Option<Timestamp>,
}

impl Operation for ShowClock {
    const NAME: &str = "clock.show";
    const ROUTE: Route = Route::get("/clock");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ClockReport;

    async fn run(self, cx: Call<'_>) -> Result<ClockReport, OpsError> {
        let status = cx.storage.clock().status();
        let system_time = cx.storage.clock().system_time();
        let mut report = ClockReport {
            system_time,
            problem: clock_problem(status),
            database_time: None,
            expected_time: None,
        };
        match status {
            ClockStatus::Trusted => {}
            ClockStatus::Skewed(ahead) => report.database_time = system_time.checked_sub(ahead).ok(),
            ClockStatus::Jumped(ahead) => report.expected_time = system_time.checked_sub(ahead).ok(),
        }
        Ok(report)
    }
}

impl Command for ShowClock {
    fn print(&self, report: &ClockReport) -> Printout {
        let state = report
            .problem
            .as_ref()
            .map_or_else(|| "the clock is trusted".to_owned(), ToString::to_string);
        let times = [
            ("system time", Some(report.system_time)),
            ("database time", report.database_time),
            ("expected time", report.expected_time),
        ];
        let times = times
            .into_iter()
            .filter_map(|(name, time)| Some(format!("{name}: {}", format_timestamp(time?))));
        std::iter::once(state).chain(times).collect()
    }
}

/// Confirm today's date after a clock jump or long downtime. Everything that has expired by that date is then deleted.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ConfirmClock {
    /// Today's date as YYYY-MM-DD. Take it from a calendar, not from the server.
    pub date: String,
}

impl Operation for ConfirmClock {
    const NAME: &str = "clock.confirm";
    const ROUTE: Route = Route::post("/clock/confirm").body("ClockConfirmation");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.date))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let Ok(date) = self.date.trim().parse::<Date>() else {
            return Err(OpsError::invalid("date", text!("enter the date as YYYY-MM-DD")));
        };
        let now = cx.storage.clock().system_time();
        // The administrator may be in any time zone, from UTC-12 to UTC+14.
        let [earliest, latest] = [-12, 14].map(|hours| Offset::constant(hours).to_datetime(now).date());
        if !(earliest..=latest).contains(&date) {
            let reason = text!(
                "the server's clock says {time}: correct the clock instead",
                time = format_timestamp(now)
            );
            return Err(OpsError::invalid("date", reason));
        }

        let checks = cx.storage.clock_checks();
        let mut status = checks.check().await?;
        if matches!(status, ClockStatus::Jumped(_)) {
            status = checks.confirm(now).await?;
        }
        clock_problem(status).map_or(Ok(()), |problem| Err(OpsError::Rejected(problem)))
    }
}

impl Command for ConfirmClock {
    fn print(&self, (): &()) -> Printout {
        "the date is confirmed; expired data will be deleted".into()
    }
}

/// Explains why age-based deletion is paused, or returns `None` if it is not.
#[must_use]
pub fn clock_problem(status: ClockStatus) -> Option<Text> {
    Some(match status {
        ClockStatus::Trusted => return None,
        ClockStatus::Skewed(ahead) if ahead.is_positive() => {
            text!("clock skew: this node's clock is ahead of the database's, so it is not deleting expired data")
        }
        ClockStatus::Skewed(_) => {
            text!("clock skew: this node's clock is behind the database's, so it is not deleting expired data")
        }
        ClockStatus::Jumped(ahead) if ahead.is_positive() => {
            text!("the clock is more than 5 days ahead of the last trusted time, so no expired data is deleted")
        }
        ClockStatus::Jumped(_) => {
            text!("the clock is more than 5 days behind the last trusted time, so no expired data is deleted")
        }
    })
}

//! `hearth registration`

use api::{AccountOrigin, Registration, RegistrationPage};
use clap::Subcommand;
use serde_json::json;

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, post},
};

#[derive(Debug, Subcommand)]
pub(crate) enum RegistrationCommand {
    /// List the accounts that people have registered, the newest first, as long as their IP addresses are kept.
    List {
        /// Only accounts of this host.
        #[arg(long)]
        host: Option<String>,
        /// Only those from this IP address or network, such as 192.0.2.0/24.
        #[arg(long, value_name = "NETWORK")]
        from: Option<String>,
        /// Only accounts that wait for approval.
        #[arg(long)]
        waiting: bool,
    },
    /// Let an account that waits for approval log in.
    Approve { address: String },
    /// Delete an account that waits for approval.
    Reject { address: String },
    /// End the lower limits of a young account.
    LiftLimits { address: String },
}

pub(crate) async fn run(
    command: RegistrationCommand,
    backend: &mut AdminBackend,
    output: Output,
) -> Result<(), Failure> {
    const PATH: &str = "registrations";
    let (request, address, done) = match command {
        RegistrationCommand::List { host, from, waiting } => {
            let (host, from, waiting) = (host.unwrap_or_default(), from.unwrap_or_default(), waiting.to_string());
            let query = [("host", host.as_str()), ("network", &from), ("waiting", &waiting)];
            let split = |page: RegistrationPage| (page.registrations, page.next);
            let found = backend.list(&[PATH], &query, usize::MAX, split).await?;
            output.table(&found, ["ACCOUNT", "REGISTERED", "WAITS", "ORIGIN"], row);
            return Ok(());
        }
        RegistrationCommand::Approve { address } => {
            (post(&[PATH, &address, "approve"], json!({})), address, "approved")
        }
        RegistrationCommand::Reject { address } => (delete(&[PATH, &address]), address, "rejected"),
        RegistrationCommand::LiftLimits { address } => {
            (delete(&[PATH, &address, "limits"]), address, "has the usual limits")
        }
    };
    backend
        .print(request, output, |(): &()| format!("{address} {done}"))
        .await
}

fn row(registration: &Registration) -> [String; 4] {
    [
        registration.jid.clone(),
        registration.registered_at.to_string(),
        if registration.is_waiting { "yes" } else { "no" }.to_owned(),
        origin(&registration.origin),
    ]
}

/// The origin of an account in one line.
pub(super) fn origin(origin: &AccountOrigin) -> String {
    let parts = [
        Some(origin.source.clone()),
        origin.invited_by.as_ref().map(|by| format!("by {by}")),
        origin.address.as_ref().map(|address| format!("from {address}")),
        origin.young_until.map(|until| format!("young until {until}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

//! `hearth stranger`

use api::{DiscardedMessages, HeldMessage, HeldMessages, ReleasedMessages, StrangerPolicy, Strangers};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use text::counted;

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, get, post, put},
    output::or_dash,
};

/// Word for the lack of an own policy.
const DEFAULT: &str = "default";

#[derive(Debug, Subcommand)]
pub(crate) enum StrangerCommand {
    /// Show or set what happens to the messages of strangers, for an account or for a host.
    Policy {
        /// Address, such as alice@localhost; or a host.
        address: String,
        /// The new policy. Those with -remote apply only to strangers on other servers. default: an account has the
        /// policy of its host.
        #[arg(value_parser = ["deliver", "hold-remote", "hold", "refuse-remote", "refuse", DEFAULT])]
        policy: Option<String>,
    },
    /// List the senders whose messages are held for an account.
    List { address: String },
    /// Print the held messages of one sender. The audit log records it.
    Read {
        address: String,
        /// Address of the sender.
        sender: String,
    },
    /// Deliver held messages.
    Release(Chosen),
    /// Delete held messages.
    Discard(Chosen),
}

/// Held messages of one sender, or of all.
#[derive(Debug, Args)]
pub(crate) struct Chosen {
    address: String,
    /// Address of the sender.
    #[arg(required_unless_present = "all")]
    sender: Option<String>,
    /// The messages of all senders.
    #[arg(long, conflicts_with = "sender")]
    all: bool,
}

pub(crate) async fn run(command: StrangerCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    match command {
        StrangerCommand::Policy { address, policy } => show_or_set(&address, policy, backend, output).await,
        StrangerCommand::List { address } => {
            let held: Strangers = backend.send(get(&["accounts", &address, "strangers"])).await?;
            output.table(&held.senders, ["SENDER", "MESSAGES", "LAST"], |it| {
                [it.jid.clone(), it.messages.to_string(), it.last_at.to_string()]
            });
            Ok(())
        }
        StrangerCommand::Read { address, sender } => {
            let request = post(&["accounts", &address, "held", "read"], Value::Null);
            let held: HeldMessages = backend.send(request.with_query(&[("sender", &sender)])).await?;
            output.table(&held.messages, ["TIME", "TEXT"], row);
            Ok(())
        }
        StrangerCommand::Release(chosen) => {
            let request = post(&["accounts", &chosen.address, "held", "release"], Value::Null);
            let line = |it: &ReleasedMessages| {
                let delivered = counted(it.delivered, "message", "messages");
                format!("delivered {delivered}; could not deliver {}", it.kept)
            };
            backend.print(request.with_query(&chosen.query()), output, line).await
        }
        StrangerCommand::Discard(chosen) => {
            let request = delete(&["accounts", &chosen.address, "held"]);
            let line = |it: &DiscardedMessages| format!("deleted {}", counted(it.discarded, "message", "messages"));
            backend.print(request.with_query(&chosen.query()), output, line).await
        }
    }
}

async fn show_or_set(
    address: &str,
    policy: Option<String>,
    backend: &mut AdminBackend,
    output: Output,
) -> Result<(), Failure> {
    let is_account = address.contains('@');
    let path = [if is_account { "accounts" } else { "hosts" }, address, "strangers"];
    if let Some(policy) = policy {
        let body = json!({"policy": Some(policy).filter(|policy| policy != DEFAULT)});
        backend.send::<()>(put(&path, body)).await?;
    }
    if is_account {
        let line = |it: &Strangers| match &it.policy {
            Some(policy) => policy.clone(),
            None => format!("{}, as the host", it.host_policy),
        };
        backend.print(get(&path), output, line).await
    } else {
        let line = |it: &StrangerPolicy| or_dash(it.policy.as_ref());
        backend.print(get(&path), output, line).await
    }
}

impl Chosen {
    fn query(&self) -> Vec<(&str, &str)> {
        let sender = self.sender.as_deref().filter(|_| !self.all);
        sender.map(|sender| ("sender", sender)).into_iter().collect()
    }
}

fn row(message: &HeldMessage) -> [String; 2] {
    let invitation = message.room.as_ref().map(|room| format!("invitation to {room}"));
    [message.at.to_string(), or_dash(invitation.or(message.body.clone()))]
}

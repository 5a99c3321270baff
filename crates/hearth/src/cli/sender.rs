//! `hearth sender`

use api::{Sender, SenderList};
use clap::Subcommand;

use super::{AdminBackend, Failure, Output, backend::get, output::or_dash};

#[derive(Debug, Subcommand)]
pub(crate) enum SenderCommand {
    /// List the counts of the last 30 to 60 minutes, the worst sender first.
    List,
}

pub(crate) async fn run(command: SenderCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let SenderCommand::List = command;
    let list: SenderList = backend.send(get(&["senders"])).await?;
    let headings = [
        "SENDER",
        "STRANGERS",
        "MESSAGES",
        "REQUESTS",
        "STANZAS",
        "LIMITS HIT",
        "MOSTLY FROM",
        "STATE",
    ];
    output.table(&list.senders, headings, row);
    if !list.is_complete {
        eprintln!("hearth: the counts are not complete: a server does not answer");
    }
    Ok(())
}

fn row(sender: &Sender) -> [String; 8] {
    let limits = sender.limits.iter().map(|(name, times)| format!("{name}: {times}"));
    let limits = limits.collect::<Vec<_>>().join(", ");
    let state = match sender.is_stopped {
        true => Some("stopped"),
        false => sender.warning.as_ref().map(|_| "warning"),
    };
    [
        sender.origin.clone(),
        sender.strangers.to_string(),
        sender.messages.to_string(),
        sender.requests.to_string(),
        sender.stanzas.to_string(),
        or_dash(Some(limits).filter(|limits| !limits.is_empty())),
        or_dash(sender.main_address.as_ref()),
        or_dash(state),
    ]
}

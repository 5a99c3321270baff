//! `hearth file`

use api::{File, FilePage};
use clap::Subcommand;

use super::{AdminBackend, Failure, Output, backend::delete};

#[derive(Debug, Subcommand)]
pub(crate) enum FileCommand {
    /// List uploaded files, the largest of each host first.
    List {
        /// Only files of this host.
        #[arg(long)]
        host: Option<String>,
        /// Only files of this account, such as alice@localhost.
        #[arg(long, value_name = "ADDRESS", default_value = "")]
        owner: String,
    },
    /// Delete a file. Nobody can download it from now on.
    Delete {
        /// ID from the list, or from the file's address.
        id: String,
    },
}

pub(crate) async fn run(command: FileCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    match command {
        FileCommand::List { host, owner } => list(host, &owner, backend, output).await,
        FileCommand::Delete { id } => {
            let line = |_: &()| "the file is deleted".to_owned();
            backend.print(delete(&["files", &id]), output, line).await
        }
    }
}

async fn list(host: Option<String>, owner: &str, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let hosts = match (host, owner.split_once('@')) {
        (Some(host), _) => vec![host],
        (None, Some((_, host))) => vec![host.to_owned()],
        (None, None) => backend.hosts().await?,
    };
    let mut all = Vec::new();
    for host in hosts {
        let split = |page: FilePage| (page.files, page.next);
        let query = [("host", host.as_str()), ("owner", owner)];
        all.extend(backend.list(&["files"], &query, usize::MAX, split).await?);
    }
    output.table(&all, ["ID", "OWNER", "BYTES", "TYPE", "EXPIRES", "NAME"], row);
    Ok(())
}

fn row(file: &File) -> [String; 6] {
    [
        file.id.clone(),
        file.owner.clone(),
        file.bytes.to_string(),
        file.media_type.clone(),
        file.expires_at.to_string(),
        file.name.clone(),
    ]
}

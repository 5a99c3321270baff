//! `bench import`: time and memory of `hearth import openfire`, compared with a tenth of the messages.

use crate::hearth::{ServerSetup, program};
use crate::machine;
use crate::process::Server;
use anyhow::ensure;
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Contacts of each account. It writes to all of them.
const CONTACTS: usize = 20;
/// Messages of one conversation in a row.
const CONVERSATION: usize = 10;

/// Options of `bench import`.
#[derive(Debug, clap::Args)]
pub struct Import {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of accounts.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..))]
    accounts: u32,
    /// Number of archived messages.
    #[arg(long, default_value_t = 1_000_000)]
    messages: usize,
}

impl Import {
    /// Imports both sizes to SQLite, the larger one twice, and prints the figures.
    pub fn execute(&self) -> anyhow::Result<()> {
        let mut first = None;
        for (messages, runs) in [
            (self.messages / 10, &["first"][..]),
            (self.messages, &["first", "second"]),
        ] {
            let (setup, dump) = (
                ServerSetup::build(&program(self.server_bin.as_deref())?, "hearth", None)?,
                tempfile::NamedTempFile::new()?,
            );
            self.write_dump(BufWriter::new(dump.as_file()), messages)?;
            for run in runs {
                let (time, memory) = measure(&setup, &format!("import openfire {} --yes", dump.path().display()))?;
                let (first_time, first_memory) = *first.get_or_insert((time, memory));
                println!(
                    "{} accounts, {messages} messages, {run} run: {time:.1} s ({:.2} ×), at most {memory:.0} MiB ({:.2} ×)",
                    self.accounts,
                    time / first_time,
                    memory / first_memory
                );
            }
        }
        println!("{}", machine::description());
        Ok(())
    }

    /// Writes a dump as `pg_dump` does. Passwords are encrypted, and the Monitoring plugin has recorded all messages.
    fn write_dump(&self, mut out: impl Write, messages: usize) -> std::io::Result<()> {
        const PASSWORD: &str = "d8835ca5c85385d31b06e30d0479559f241d3c6c9bfe37b5a2ee228a258a73b8\t2q5Haus5PeiKO6T0U7BWPW6p+6B2xNPv\t\
                                bwwYjdvCySlDbPP8ThRhIRPNIsg=\tkghyw1bnKARQIQFnq1ro4EeC24s=\t4096";
        let accounts = self.accounts as usize;
        let contact = |user: usize, number: usize| (user + number % CONTACTS + 1) % accounts;
        writeln!(
            out,
            "COPY ofversion (name, version) FROM stdin;\nopenfire\t34\n\\.\nCOPY ofproperty (name, propvalue) FROM stdin;"
        )?;
        writeln!(
            out,
            "xmpp.domain\texample.org\npasswordKey\tYJ1nKWyrMeGvTKu\nconversation.messageArchiving\ttrue\n\\."
        )?;
        writeln!(
            out,
            "COPY ofuser (username, name, encryptedpassword, salt, storedkey, serverkey, iterations) FROM stdin;"
        )?;
        (0..accounts).try_for_each(|user| writeln!(out, "u{user}\tUser {user}\t{PASSWORD}"))?;
        writeln!(out, "\\.\nCOPY ofroster (rosterid, username, jid, sub) FROM stdin;")?;
        for id in 0..accounts * CONTACTS {
            writeln!(
                out,
                "{id}\tu{}\tu{}@example.org\t3",
                id / CONTACTS,
                contact(id / CONTACTS, id)
            )?;
        }
        writeln!(
            out,
            "\\.\nCOPY ofmessagearchive (messageid, fromjid, tojid, sentdate, body, stanza) FROM stdin;"
        )?;
        for id in 0..messages {
            let user = id / CONVERSATION * 7919 % accounts;
            let mut parties =
                [user, contact(user, id / CONVERSATION / accounts)].map(|it| format!("u{it}@example.org"));
            parties.rotate_left(id % 2);
            let ([from, to], body) = (
                parties,
                format!("This is message {id}, which is about as long as a usual one."),
            );
            let stanza = format!(
                "<message from=\"{from}/desk\" to=\"{to}\" type=\"chat\" id=\"m{id}\"><body>{body}</body></message>"
            );
            writeln!(
                out,
                "{id}\t{from}\t{to}\t{}\t{body}\t{stanza}",
                1_500_000_000_000 + id * 60_000
            )?;
        }
        writeln!(out, "\\.")?;
        out.flush()
    }
}

/// Runs a command while no server runs, so that one process does everything. Returns seconds, and its most memory in MiB.
fn measure(setup: &ServerSetup, arguments: &str) -> anyhow::Result<(f64, f64)> {
    let (began, mut child, mut most) = (Instant::now(), setup.command(arguments)?.spawn()?, 0);
    let process = Server {
        pids: vec![child.id().try_into()?],
        database: None,
    };
    loop {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "the import has failed: {status}");
            return Ok((
                began.elapsed().as_secs_f64(),
                f64::from(u32::try_from(most >> 10)?) / 1024.0,
            ));
        }
        most = most.max(process.resident().ok().flatten().unwrap_or(0));
        std::thread::sleep(Duration::from_millis(50));
    }
}

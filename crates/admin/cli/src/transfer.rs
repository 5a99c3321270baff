//! The `hearth account export` and `hearth account import` commands, using JSON Lines or XEP-0227 documents.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader, Read, Write},
    num::NonZeroUsize,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    thread,
};

use backup::copy_download;
use clap::Args;
use i18n::{Text, Translatable as _, counted};
use import::accounts::{
    AccountRecord, ExportAccount, ExportAccounts, ImportAccounts, ImportResult, MAX_LISTED_EXISTING_ACCOUNTS,
    OmittedData, RejectedAccount,
};
use ops::{MAX_PAGE_SIZE, Page, properties::ShowProperty};

use crate::{Client, Commands, Failure, account::Selection, tree::CustomCommand, xep0227};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Export>();
    commands.add_custom::<ImportOptions>();
}

/// Property that sets the SCRAM iteration count.
const ITERATIONS_PROPERTY: &str = "sasl.scram_iterations";
/// Property that lists the hosts offering only SCRAM-SHA-1.
const SHA_1_HOSTS_PROPERTY: &str = "sasl.scram_sha_1_hosts";

/// Export accounts and their SCRAM keys as JSON Lines.
///
/// Protect the output like a password: anyone who has the keys can impersonate this server.
#[derive(Debug, Args)]
struct Export {
    #[command(flatten)]
    selection: Selection,
    /// Export all data for one account as an XEP-0227 document, which other XMPP servers can import, instead of writing
    /// JSON Lines.
    #[arg(long, value_name = "ACCOUNT", conflicts_with_all = ["host", "prefix"])]
    xep0227: Option<String>,
    /// Write to a new file that is readable only by its owner.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl CustomCommand for Export {
    const COMMAND: &str = "account.export";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        match self.xep0227 {
            Some(jid) => export_xep0227(jid, self.output, client).await,
            None => export(self.selection, self.output, client).await,
        }
    }
}

/// Import accounts from JSON Lines ({"jid": …, "password": …} or the output of `export`), or from an Openfire, ejabberd
/// or Prosody export (XEP-0227).
#[derive(Debug, Args)]
struct ImportOptions {
    /// Files to read. Default: standard input.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// SCRAM iteration count for JSON Lines input. Default: the sasl.scram_iterations property, which XML imports
    /// always use. Fewer iterations speed up the import but make passwords in a stolen database easier to crack.
    #[arg(long, value_parser = clap::value_parser!(u32).range(4096..=1_000_000))]
    iterations: Option<u32>,
    /// Do not treat existing accounts as an error. They are never modified.
    #[arg(long)]
    skip_existing: bool,
    /// Allow usernames that look like existing ones on the same host.
    #[arg(long)]
    allow_lookalikes: bool,
    /// Target host for Openfire's own export format, which does not include one. Required if the server has several
    /// hosts.
    #[arg(long)]
    host: Option<String>,
}

/// Accounts per request.
const BATCH_SIZE: usize = 500;

/// Maximum line length in bytes, far longer than any record.
const MAX_LINE_BYTES: u64 = 64 * 1024;

/// Input with more invalid lines than this is assumed not to be an account file.
const MAX_BAD_LINES: usize = 1000;
/// Maximum number of rejected records to list. The same limit applies to notes about skipped data.
const MAX_LISTED_RECORDS: usize = 10_000;

/// Appended to the list of existing accounts.
const UNCHANGED_NOTE: &str = "; they were not changed, and no contacts or messages were imported for them";

/// A parsed record, or the reason its line was rejected.
type Line = Result<AccountRecord, RejectedAccount>;

/// Exports all data for one account as an XEP-0227 document.
async fn export_xep0227(jid: String, file: Option<PathBuf>, client: &mut Client) -> Result<(), Failure> {
    let exported = client.download(&ExportAccount { jid }).await?;
    match file {
        Some(path) => {
            let mut file = tokio::fs::File::from_std(create_private_file(&path)?);
            copy_download(exported, &mut file).await?;
        }
        None => {
            copy_download(exported, &mut tokio::io::stdout()).await?;
        }
    }
    Ok(())
}

fn open_output(file: Option<&Path>) -> Result<Box<dyn Write>, Failure> {
    Ok(match file {
        Some(path) => Box::new(io::BufWriter::new(create_private_file(path)?)),
        None => Box::new(io::BufWriter::new(io::stdout())),
    })
}

fn write_error(error: &io::Error) -> Failure {
    Failure::Operation(format!("failed to write accounts: {error}"))
}

async fn export(selection: Selection, file: Option<PathBuf>, client: &mut Client) -> Result<(), Failure> {
    let mut writer = open_output(file.as_deref())?;
    for host in client.host_or_all(selection.host).await? {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let request = ExportAccounts {
                host: Some(host.clone()),
                prefix: selection.prefix.clone(),
                page: Page::after(&after, MAX_PAGE_SIZE),
            };
            let exported = client.call(&request).await?;
            for record in exported.records {
                let line = serde_json::to_string(&record).expect("a record has string keys only");
                writeln!(writer, "{line}").map_err(|error| write_error(&error))?;
            }
            next = exported.next;
        }
    }
    writer.flush().map_err(|error| write_error(&error))
}

/// Creates a file that only its owner can read.
fn create_private_file(path: &Path) -> Result<File, Failure> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|error| Failure::Operation(format!("failed to create {}: {error}", path.display())))
}

impl CustomCommand for ImportOptions {
    const COMMAND: &str = "account.import";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut totals = ImportResult::default();
        let imported = import_files(&self, client, &mut totals).await;
        if imported.is_err() && totals.created > 0 {
            // Report partial results now. A rerun would treat these accounts as existing and not list the ones that
            // lack a password.
            client.output.print(&totals, format_report(&totals))?;
        }
        imported?;
        print_result(&totals, &self, client.output)
    }
}

/// Imports each input file, or standard input if there are none, accumulating results in `totals`.
async fn import_files(options: &ImportOptions, client: &mut Client, totals: &mut ImportResult) -> Result<(), Failure> {
    if options.files.is_empty() {
        return import_file(None, options, client, totals).await;
    }
    for file in &options.files {
        import_file(Some(file), options, client, totals).await?;
    }
    Ok(())
}

/// Detects one file's format and imports it, accumulating results in `totals`.
async fn import_file(
    file: Option<&Path>,
    options: &ImportOptions,
    client: &mut Client,
    totals: &mut ImportResult,
) -> Result<(), Failure> {
    let file = file.filter(|path| path.as_os_str() != "-");
    let mut source = open_input(file)?;
    let allow_lookalikes = options.allow_lookalikes;
    let cannot_read = |error: io::Error| Failure::Operation(read_error_message(file, &error));

    skip_byte_order_mark(&mut source).map_err(cannot_read)?;
    if is_xml(&mut source).map_err(cannot_read)? {
        let host = client.host_or_only(options.host.clone()).await?;
        return xep0227::import(file, source, host, allow_lookalikes, client, totals).await;
    }
    if is_sql(source.fill_buf().map_err(cannot_read)?) {
        let message = "this is a database dump, not an account file: for Openfire, use hearth import openfire FILE";
        return Err(Failure::Usage(message.to_owned()));
    }

    let mut lines = Lines {
        source,
        line_number: 0,
        invalid: 0,
    };
    let iterations = match options.iterations {
        Some(iterations) => iterations,
        None => default_iterations(client).await?,
    };
    while lines.invalid <= MAX_BAD_LINES {
        let mut batch = lines.next_batch().map_err(cannot_read)?;
        if batch.is_empty() {
            return Ok(());
        }
        derive_keys(&mut batch, iterations);
        let (records, rejected) = split_rejected(batch);
        add_rejected(totals, rejected);
        let request = ImportAccounts {
            records,
            allow_lookalikes,
            ..ImportAccounts::default()
        };
        add_result(totals, client.call(&request).await?);
    }
    Err(Failure::Operation(format!(
        "more than {MAX_BAD_LINES} lines are invalid, so this does not look like an account file: stopped at line \
         {}, {} created",
        lines.line_number,
        counted(totals.created, "account was", "accounts were")
    )))
}

/// Skips the UTF-8 BOM that some editors add.
fn skip_byte_order_mark(source: &mut Box<dyn BufRead>) -> io::Result<()> {
    const MARK: &str = "\u{feff}";
    if source.fill_buf()?.starts_with(MARK.as_bytes()) {
        source.consume(MARK.len());
    }
    Ok(())
}

/// Returns whether the input looks like XML rather than JSON Lines.
fn is_xml(source: &mut Box<dyn BufRead>) -> io::Result<bool> {
    let bytes = source.fill_buf()?;
    let is_utf_16 = bytes.starts_with(b"\xff\xfe<") || bytes.starts_with(b"\xfe\xff\0<");
    Ok(is_utf_16 || bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'<'))
}

/// Returns whether the first bytes of a file look like a database dump.
fn is_sql(start: &[u8]) -> bool {
    let prefixes = ["--", "/*", "# ", "SET ", "CREATE ", "INSERT ", "DROP ", "USE ", "PGDMP"];
    prefixes
        .iter()
        .any(|prefix| start.trim_ascii_start().starts_with(prefix.as_bytes()))
}

/// Prints the import report, and fails if any accounts were not imported.
fn print_result(totals: &ImportResult, options: &ImportOptions, output: crate::Output) -> Result<(), Failure> {
    output.print(totals, format_report(totals))?;
    if totals.created == 0 && totals.existing == 0 {
        let reason = match totals.rejected.first() {
            Some(rejected) => describe_rejected(rejected),
            None => "there are no accounts in the input".to_owned(),
        };
        return Err(Failure::Operation(format!("nothing was imported: {reason}")));
    }

    let fails_on_existing = totals.existing > 0 && !options.skip_existing;
    if totals.rejected.is_empty() && !fails_on_existing {
        return Ok(());
    }
    let hint = if fails_on_existing {
        ": some already exist (use --skip-existing to ignore them)"
    } else {
        ""
    };
    Err(Failure::Operation(format!("not all accounts were imported{hint}")))
}

/// Queries the server's SCRAM iteration count for new passwords.
async fn default_iterations(client: &mut Client) -> Result<u32, Failure> {
    let property = client
        .call(&ShowProperty {
            name: ITERATIONS_PROPERTY.to_owned(),
        })
        .await?;
    let iterations = property.value.to_string().parse();
    iterations
        .map_err(|error| Failure::Operation(format!("the value of {ITERATIONS_PROPERTY} is not a number: {error}")))
}

fn open_input(file: Option<&Path>) -> Result<Box<dyn BufRead>, Failure> {
    let Some(path) = file else {
        return Ok(Box::new(io::stdin().lock()));
    };
    let file = File::open(path).map_err(|error| Failure::Usage(read_error_message(Some(path), &error)))?;
    Ok(Box::new(BufReader::new(file)))
}

fn read_error_message(file: Option<&Path>, error: &io::Error) -> String {
    let name = file.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    format!("failed to read {name}: {error}")
}

/// Reads records line by line.
struct Lines {
    source: Box<dyn BufRead>,
    line_number: usize,
    /// Number of invalid lines.
    invalid: usize,
}

impl Lines {
    fn next_batch(&mut self) -> io::Result<Vec<Line>> {
        let mut batch = Vec::new();
        while batch.len() < BATCH_SIZE && self.invalid <= MAX_BAD_LINES {
            let mut line = Vec::new();
            if self.source.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
                break;
            }
            self.line_number += 1;
            if !line.trim_ascii().is_empty() {
                let record = self.parse_record(&line);
                self.invalid += usize::from(record.is_err());
                batch.push(record);
            }
        }
        Ok(batch)
    }

    /// Parses one line. The error never quotes the line, which may contain a password.
    fn parse_record(&self, line: &[u8]) -> Line {
        serde_json::from_slice(line).map_err(|error| RejectedAccount {
            jid: format!("line {}", self.line_number),
            reason: Text::untranslated(format!("is not a valid record: see column {}", error.column())),
        })
    }
}

/// Derives the SCRAM keys in parallel on all CPUs.
fn derive_keys(batch: &mut [Line], iterations: u32) {
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let chunk_size = batch.len().div_ceil(threads).max(1);
    thread::scope(|scope| {
        for part in batch.chunks_mut(chunk_size) {
            scope.spawn(move || part.iter_mut().for_each(|line| derive_one(line, iterations)));
        }
    });
}

fn derive_one(line: &mut Line, iterations: u32) {
    let Ok(record) = line else { return };
    if let Err(error) = record.derive_keys(iterations) {
        *line = Err(RejectedAccount {
            jid: record.jid.clone(),
            reason: error.text(),
        });
    }
}

fn split_rejected(batch: Vec<Line>) -> (Vec<AccountRecord>, Vec<RejectedAccount>) {
    let mut records = Vec::new();
    let mut rejected = Vec::new();
    for line in batch {
        match line {
            Ok(record) => records.push(record),
            Err(rejection) => rejected.push(rejection),
        }
    }
    (records, rejected)
}

pub(super) fn add_result(totals: &mut ImportResult, result: ImportResult) {
    totals.created += result.created;
    totals.existing += result.existing;
    let remaining = MAX_LISTED_EXISTING_ACCOUNTS.saturating_sub(totals.existing_jids.len());
    totals
        .existing_jids
        .extend(result.existing_jids.into_iter().take(remaining));
    totals.without_password.extend(result.without_password);
    totals.sha_1_only += result.sha_1_only;
    add_rejected(totals, result.rejected);
    let remaining = MAX_LISTED_RECORDS.saturating_sub(totals.omitted.len());
    totals.omitted.extend(result.omitted.into_iter().take(remaining));
}

pub(super) fn add_rejected(totals: &mut ImportResult, rejected: Vec<RejectedAccount>) {
    let remaining = MAX_LISTED_RECORDS.saturating_sub(totals.rejected.len());
    totals.rejected.extend(rejected.into_iter().take(remaining));
}

fn format_report(imported: &ImportResult) -> String {
    let mut text = format!("added: {}; already existing: {}", imported.created, imported.existing);
    text.push_str(&describe_existing(imported));
    if !imported.without_password.is_empty() {
        text.push_str(&format!(
            "\nwithout a password: {}; these users cannot log in until they set one: save the JIDs to a file and \
             run hearth account password-link --file FILE",
            imported.without_password.len()
        ));
    }
    for jid in &imported.without_password {
        text.push_str(&format!("\n  {jid}"));
    }
    if imported.sha_1_only > 0 {
        text.push_str(&format!(
            "\nonly SCRAM-SHA-1: {}; many clients choose SCRAM-SHA-256 and cannot log in to these accounts. Before \
             users log in, run hearth property set {SHA_1_HOSTS_PROPERTY} HOST for the accounts' host; see hearth property \
             get {SHA_1_HOSTS_PROPERTY} for details",
            imported.sha_1_only
        ));
    }
    for rejected in &imported.rejected {
        text.push_str(&format!("\nrejected: {}", describe_rejected(rejected)));
    }
    if imported.rejected.len() >= MAX_LISTED_RECORDS {
        text.push_str("\nrejected: more records, not listed here");
    }
    text + &describe_omissions(&imported.omitted)
}

/// Formats a rejected record. If the record could not be parsed, its `jid` field holds a location instead, and the
/// reason continues the sentence: "line 3 is not a valid record". An actual JID is separated from the reason by a
/// colon.
fn describe_rejected(rejected: &RejectedAccount) -> String {
    let RejectedAccount { jid, reason } = rejected;
    let separator = if jid.contains('@') { ": " } else { " " };
    format!("{jid}{separator}{reason}")
}

/// Lists the first few accounts that already existed, counts the rest, and notes that they were left unchanged.
fn describe_existing(imported: &ImportResult) -> String {
    if imported.existing_jids.is_empty() {
        return String::new();
    }
    let names = imported.existing_jids.join(", ");
    match imported.existing - imported.existing_jids.len() as u64 {
        0 => format!(" ({names}){UNCHANGED_NOTE}"),
        more => format!(" ({names}, and {more} more){UNCHANGED_NOTE}"),
    }
}

/// Formats one line per kind of skipped data, naming the affected account or counting them if there are several.
fn describe_omissions(omitted: &[OmittedData]) -> String {
    let mut kinds: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for OmittedData { jid, what } in omitted {
        kinds.entry(what.to_string()).or_default().insert(jid);
    }
    let lines = kinds.iter().map(|(what, accounts)| match accounts.first() {
        Some(jid) if accounts.len() == 1 => format!("\nskipped for {jid}: {what}"),
        _ => format!("\nskipped for {} accounts: {what}", accounts.len()),
    });
    let more = if omitted.len() >= MAX_LISTED_RECORDS {
        "\nskipped: more data, not listed here"
    } else {
        ""
    };
    lines.collect::<String>() + more
}

//! A synchronous proxy in front of PostgreSQL, which records one statement for each completion that the server reports.
//!
//! The proxy removes the database's sources of nondeterminism:
//!
//! - It runs one request at a time, and lets only one transaction write at a time, so that none waits for a lock.
//! - It sets the database's clock to the virtual time.
//! - It delivers no notifications, so nodes learn of each other's changes by polling.
//!
//! The message formats are specified in the chapter "Frontend/Backend Protocol" of the PostgreSQL manual.

use std::{
    collections::BTreeMap,
    io::{self, BufReader, Read, Write},
    iter::Peekable,
    net::TcpStream,
    os::unix::net::{UnixListener, UnixStream},
    str::Chars,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use sqlx::postgres::PgConnectOptions;
use tempfile::TempDir;
use testkit::databases::{Kind, TestDatabase, migrated};

/// Shadows the function through which Hearth reads the database's clock.
const VIRTUAL_CLOCK: &str = "CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz LANGUAGE sql \
     AS $$ SELECT to_timestamp(0) + current_setting('budgets.unix_millis')::bigint * interval '1 ms' $$";
/// Keeps query plans, and with them the order of rows, from changing at an unpredictable time.
const DISABLE_AUTOVACUUM: &str = "DO $$ DECLARE name text; BEGIN \
     FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'public' LOOP \
     EXECUTE format('ALTER TABLE %I SET (autovacuum_enabled = off)', name); END LOOP; END $$";
/// Real time after which a request is assumed to wait for a lock that the proxy did not anticipate.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A transaction, or a statement outside of one.
pub(crate) struct Transaction {
    pub(crate) node: u16,
    /// The virtual time of the first statement.
    pub(crate) at: Duration,
    pub(crate) statements: Vec<Statement>,
}

pub(crate) struct Statement {
    pub(crate) sql: String,
    /// Statements of the same round were in flight concurrently.
    pub(crate) round: u64,
}

impl Transaction {
    pub(crate) fn sql(&self) -> impl Iterator<Item = String> {
        self.statements.iter().map(|statement| statement.sql.clone())
    }
}

pub(crate) struct Proxy {
    listeners: Vec<(u16, UnixListener)>,
    sessions: Vec<Session>,
    round: u64,
    server: PgConnectOptions,
    socket_directory: TempDir,
    _database: TestDatabase,
}

impl Proxy {
    pub(crate) fn with_new_database() -> Result<Self> {
        // The setup needs real time, which only other threads have.
        let creation = thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let database = migrated(Kind::Postgres).await?;
                database.execute(VIRTUAL_CLOCK).await?;
                database.execute(DISABLE_AUTOVACUUM).await?;
                anyhow::Ok((database, TempDir::new()?))
            })
        });
        let (database, socket_directory) = creation.join().expect("the database setup panicked")?;
        Ok(Self {
            listeners: Vec::new(),
            sessions: Vec::new(),
            round: 0,
            server: database.url().parse()?,
            socket_directory,
            _database: database,
        })
    }

    /// Opens a socket for `node`, and returns its database URL.
    pub(crate) fn listen(&mut self, node: u16) -> Result<String> {
        let directory = self.socket_directory.path();
        let listener = UnixListener::bind(directory.join(format!(".s.PGSQL.{node}")))?;
        listener.set_nonblocking(true)?;
        self.listeners.push((node, listener));
        Ok(format!(
            "postgres://{}@localhost:{node}/{}?host={}&sslmode=disable",
            self.server.get_username(),
            self.server.get_database().context("the URL names no database")?,
            directory.display()
        ))
    }

    /// Returns the number of the latest round.
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Answers pending requests, and adds the transactions that end to `log`. Returns whether anything happened.
    pub(crate) fn serve(&mut self, now: Duration, unix_time: Duration, log: &mut Vec<Transaction>) -> Result<bool> {
        let mut has_progressed = self.accept()?;
        for session in &mut self.sessions {
            has_progressed |= session.transfer()?;
        }
        self.sessions.retain(|session| !session.is_closed);

        // Connecting and preparing happen only once per connection, so they are not counted as round trips.
        for session in &mut self.sessions {
            if session.request.as_ref().is_some_and(|request| request.sql.is_empty()) {
                session.forward(now, unix_time, self.round)?;
                has_progressed = true;
            }
        }
        if has_progressed {
            return Ok(true);
        }

        for index in 0..self.sessions.len() {
            if !self.may_execute(index) {
                continue;
            }
            if !has_progressed {
                self.round += 1;
                has_progressed = true;
            }
            log.extend(self.sessions[index].forward(now, unix_time, self.round)?);
        }
        Ok(has_progressed)
    }

    fn accept(&mut self) -> Result<bool> {
        let before = self.sessions.len();
        for (node, listener) in &self.listeners {
            while let Some((client, _)) = unless_blocked(listener.accept())? {
                client.set_nonblocking(true)?;
                self.sessions.push(Session::new(*node, client, connect(&self.server)?));
            }
        }
        Ok(self.sessions.len() > before)
    }

    fn may_execute(&self, index: usize) -> bool {
        let session = &self.sessions[index];
        let Some(request) = &session.request else {
            return false;
        };
        let is_lock_free = |sql: &String| sql.starts_with("SELECT ") && !sql.contains(" FOR ");
        session.transaction.is_some()
            || request.sql.iter().all(is_lock_free)
            || self.sessions.iter().all(|other| other.transaction.is_none())
    }
}

trait Upstream: Read + Write {}
impl<T: Read + Write> Upstream for T {}

fn connect(server: &PgConnectOptions) -> io::Result<Box<dyn Upstream>> {
    let port = server.get_port();
    if let Some(directory) = server.get_socket() {
        let stream = UnixStream::connect(directory.join(format!(".s.PGSQL.{port}")))?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        return Ok(Box::new(stream));
    }
    let stream = TcpStream::connect((server.get_host(), port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(Box::new(stream))
}

/// A node's connection, and the corresponding one to the server.
struct Session {
    node: u16,
    client: UnixStream,
    server: BufReader<Box<dyn Upstream>>,
    input: Vec<u8>,
    output: Vec<u8>,
    request: Option<Request>,
    has_started: bool,
    is_closed: bool,
    /// The text of each prepared statement, by name.
    prepared: BTreeMap<String, String>,
    transaction: Option<Transaction>,
    /// The time at which the server's clock stands for this session.
    clock: Option<Duration>,
}

/// The messages that a node sends before it waits for the server.
#[derive(Default)]
struct Request {
    bytes: Vec<u8>,
    /// The statements that it executes.
    sql: Vec<String>,
    /// The number of `ReadyForQuery` messages in the response.
    syncs: usize,
}

impl Session {
    fn new(node: u16, client: UnixStream, server: Box<dyn Upstream>) -> Self {
        Self {
            node,
            client,
            server: BufReader::new(server),
            input: Vec::new(),
            output: Vec::new(),
            request: None,
            has_started: false,
            is_closed: false,
            prepared: BTreeMap::new(),
            transaction: None,
            clock: None,
        }
    }

    /// Exchanges data with the node without blocking. Returns whether there was any.
    fn transfer(&mut self) -> Result<bool> {
        let mut written = 0;
        if !self.output.is_empty() {
            written = unless_blocked(self.client.write(&self.output))?.unwrap_or(0);
            self.output.drain(..written);
        }

        let before = self.input.len();
        self.is_closed = unless_blocked(self.client.read_to_end(&mut self.input))?.is_some();
        let has_read = self.input.len() > before;
        if self.request.is_none() {
            self.request = self.take_request();
        }
        Ok(written > 0 || has_read)
    }

    /// Takes the input if it is a complete request.
    fn take_request(&mut self) -> Option<Request> {
        let mut request = Request::default();
        let mut rest = &self.input[..];
        if !self.has_started {
            // Only the startup message has no type byte.
            (_, rest) = split_body(rest)?;
            request.syncs = 1;
        }

        let mut bound = String::new();
        while let Some((kind, tail)) = rest.split_first() {
            let body;
            (body, rest) = split_body(tail)?;
            let mut strings = body.split(|byte| *byte == 0).map(String::from_utf8_lossy);
            match kind {
                b'P' => {
                    _ = self
                        .prepared
                        .insert(strings.next()?.into(), normalize(&strings.next()?))
                }
                b'B' => bound.clone_from(self.prepared.get(&*strings.nth(1)?)?),
                b'E' => request.sql.push(bound.clone()),
                b'Q' => request.sql.extend(split_script(&normalize(&strings.next()?))),
                _ => {}
            }
            request.syncs += usize::from(matches!(kind, b'Q' | b'S'));
        }
        if request.syncs == 0 {
            return None;
        }
        request.bytes = std::mem::take(&mut self.input);
        Some(request)
    }

    /// Passes the pending request to the server and waits for the response. Returns the transaction that it ended.
    fn forward(&mut self, now: Duration, unix_time: Duration, round: u64) -> Result<Option<Transaction>> {
        let request = self.request.take().context("no request is pending")?;
        if self.has_started && self.clock != Some(unix_time) {
            self.set_clock(unix_time)?;
        }
        self.has_started = true;

        let response = self
            .exchange(&request.bytes, request.syncs)
            .with_context(|| format!("no response to {:?}", request.sql))?;
        self.output.extend(response.bytes);
        for index in 0..response.completions {
            let sql = request.sql.get(index).cloned().unwrap_or_default();
            let transaction = self.transaction.get_or_insert_with(|| Transaction {
                node: self.node,
                at: now,
                statements: Vec::new(),
            });
            transaction.statements.push(Statement { sql, round });
        }
        Ok(self.transaction.take_if(|_| response.is_idle))
    }

    /// Also disables the one timeout of the session that runs on real time.
    fn set_clock(&mut self, unix_time: Duration) -> Result<()> {
        let millis = unix_time.as_millis();
        let sql = format!(
            "SET budgets.unix_millis = {millis}; SET search_path = public, pg_catalog; \
             SET idle_in_transaction_session_timeout = 0\0"
        );
        let length = u32::try_from(sql.len() + 4)?.to_be_bytes();
        self.exchange(&[b"Q", &length[..], sql.as_bytes()].concat(), 1)?;
        self.clock = Some(unix_time);
        Ok(())
    }

    fn exchange(&mut self, request: &[u8], mut syncs: usize) -> Result<Response> {
        self.server.get_mut().write_all(request)?;
        let mut response = Response::default();
        while syncs > 0 {
            let mut header = [0; 5];
            self.server.read_exact(&mut header)?;
            let [kind, length @ ..] = header;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.server.read_exact(&mut body)?;
            match kind {
                // CommandComplete, PortalSuspended and ErrorResponse each end a statement.
                b'C' | b's' | b'E' => response.completions += 1,
                b'R' => ensure!(body == [0; 4], "the proxy supports only trust authentication"),
                b'Z' => {
                    response.is_idle = body == b"I";
                    syncs -= 1;
                }
                _ => {}
            }
            response.bytes.extend_from_slice(&header);
            response.bytes.extend_from_slice(&body);
        }
        Ok(response)
    }
}

#[derive(Default)]
struct Response {
    bytes: Vec<u8>,
    completions: usize,
    /// Whether the session is now outside a transaction.
    is_idle: bool,
}

/// Splits off a message body, which is preceded by a length that includes itself. Returns `None` if it is incomplete.
fn split_body(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize - 4)
}

/// Replaces parameters and string literals with `?`, and collapses whitespace and lists of parameters.
fn normalize(sql: &str) -> String {
    let mut text = String::new();
    let mut chars = sql.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '$' => while chars.next_if(char::is_ascii_digit).is_some() {},
            'E' if chars.next_if_eq(&'\'').is_some() => skip_literal(&mut chars, true),
            '\'' => skip_literal(&mut chars, false),
            _ => {
                text.push(next);
                continue;
            }
        }
        text.push('?');
    }

    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for (pattern, replacement) in [("?, ?", "?"), ("(?), (?)", "(?)")] {
        while text.contains(pattern) {
            text = text.replace(pattern, replacement);
        }
    }
    text
}

/// Skips the rest of a string literal. Only an escape string (`E'…'`) gives the backslash a meaning.
fn skip_literal(chars: &mut Peekable<Chars<'_>>, has_escapes: bool) {
    while let Some(next) = chars.next() {
        match next {
            '\\' if has_escapes => _ = chars.next(),
            '\'' if chars.next_if_eq(&'\'').is_none() => return,
            _ => {}
        }
    }
}

fn split_script(script: &str) -> Vec<String> {
    let statements = script.split(';').map(str::trim).filter(|sql| !sql.is_empty());
    statements.map(str::to_owned).collect()
}

fn unless_blocked<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}

//! Streams accounts from an XEP-0227 document that may span several files.
//!
//! The parser yields the document as a sequence of `DocumentPart`s: the start or end tag of a container (the root, a
//! host, a user or an archive), or one complete child element of a container. A malformed account is reported and
//! skipped, and reading resumes at the next one.
//!
//! XInclude `include` elements are resolved wherever XEP-0227 §5 allows them: directly inside the root, a host or a
//! user.
//!
//! Error strings in this module have no subject, as in "has no end tag", because they are displayed after a file name
//! or JID.

mod archive_file;
mod openfire;
mod user_reader;

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
};

use protocol::{
    Element, StreamError,
    element::Node,
    ns,
    stream::{DocumentPart, DocumentReader, Limits, tree},
};

use crate::xep0227::{DOCUMENT_MAX_BYTES, LenientXml, PORTABLE_MAX_DEPTH};
use user_reader::{UserReader, is_archive};

pub use archive_file::{ArchiveChunks, ArchiveFile};

/// Maximum include depth. The layout that the XEP suggests needs three levels.
const MAX_INCLUDE_DEPTH: usize = 8;
/// Maximum number of included files, enough for one per account on a large server.
const MAX_FILES: usize = 1_000_000;

/// Maximum number of element and text nodes per account.
const MAX_NODES: usize = 900_000;

/// Error for a file in Openfire's native format when the server has several hosts.
const NO_HOST_ERROR: &str = "does not specify which host its accounts belong to: use --host";

/// An iterator over the accounts in a document.
pub struct AccountReader {
    /// Host for accounts in Openfire's native format, which does not specify one. `None` if the server has several
    /// hosts.
    default_host: Option<String>,
    /// The root file's directory, to which includes are confined. `None` for standard input.
    directory: Option<PathBuf>,
    /// Stack of open files, with the root file at the bottom.
    open_files: Vec<OpenFile>,
    /// Host and account files opened so far. Each is read only once, which prevents include cycles.
    visited: HashSet<PathBuf>,
}

/// An account, or a problem that caused part of the document to be skipped.
pub enum ReaderItem {
    /// A parsed account. Its message archive is spooled to a temporary file, unless it came from an include.
    Account {
        /// Domain of the account's host.
        host: String,
        /// The `user` element, without the archive.
        user: Element,
        /// The spooled message archive, if any.
        archive: Option<ArchiveFile>,
        /// First line on which invalid XML characters were replaced, if any.
        replacement_line: Option<u64>,
    },
    /// An unreadable file or account. Iteration continues after it.
    Problem {
        /// File name or account JID.
        location: String,
        /// Description of the problem, phrased to follow the location.
        reason: String,
    },
}

struct OpenFile {
    name: String,
    /// Base directory for the file's relative includes.
    directory: PathBuf,
    source: LenientXml<'static>,
    reader: DocumentReader,
    /// The open ancestor elements of the current account, without their children.
    containers: Vec<Element>,
    /// Bytes to replay into the parser, ahead of the file's own, when recovering from a malformed account.
    replay: Vec<u8>,
    /// The host currently being read.
    host: Option<String>,
    /// The account currently being read.
    user: Option<UserReader>,
    /// Number of input bytes that the most recent `DocumentPart` occupied.
    part_bytes: usize,
}

impl AccountReader {
    /// Creates a reader over `source`. `file` is the document's path, without which includes cannot be resolved.
    pub fn new(file: Option<&Path>, source: Box<dyn BufRead>, default_host: Option<String>) -> Self {
        let path = file.and_then(|file| fs::canonicalize(file).ok());
        let directory = path.as_deref().and_then(Path::parent).map(Path::to_path_buf);
        let name = file.map_or_else(|| "standard input".to_owned(), |file| file.display().to_string());
        let first = OpenFile::new(name, directory.clone().unwrap_or_default(), source, None);
        Self {
            default_host,
            directory,
            open_files: vec![first],
            visited: path.into_iter().collect(),
        }
    }

    /// Handles one part from the innermost open file. On error, the caller resumes at the next account.
    fn handle_part(&mut self, part: DocumentPart) -> Result<Option<ReaderItem>, String> {
        let file = self.open_files.last_mut().expect("a file is open");
        if let Some(mut user) = file.user.take() {
            // If the next account starts while this one is still open, this one's end tag is missing.
            let next_user = match &part {
                DocumentPart::Start(next_user) if is_user(next_user) => Some(start_tag(next_user)),
                DocumentPart::Element(next_user) if is_user(next_user) => Some(next_user.to_xml()),
                _ => None,
            };
            if let Some(next_user) = next_user {
                file.user = Some(user);
                let skipped = file.abandon_account("has no end tag");
                file.restart_with(&next_user);
                return Ok(Some(skipped));
            }
            let is_complete = user.add(part, file.part_bytes);
            if is_complete == Ok(true) {
                let (user, archive) = user.finish();
                return Ok(self.handle_element(user, archive));
            }
            file.user = Some(user);
            return is_complete.map(|_| None);
        }

        match &part {
            DocumentPart::Start(head) if !is_user(head) => file.containers.push(head.clone()),
            DocumentPart::End => drop(file.containers.pop()),
            _ => {}
        }
        match part {
            DocumentPart::Start(head) if is_user(&head) => file.user = Some(UserReader::new(head)),
            DocumentPart::Start(head) if is_archive(&head) => {
                return Err("has a message archive outside any account".to_owned());
            }
            DocumentPart::Start(head) if openfire::is_root(&head) => {
                file.host = Some(self.default_host.clone().ok_or(NO_HOST_ERROR)?);
            }
            DocumentPart::Start(head) => file.host = head.get("jid").map(str::to_owned),
            DocumentPart::End => file.host = None,
            DocumentPart::Element(element) => return Ok(self.handle_element(element, None)),
        }
        Ok(None)
    }

    /// Handles a complete element, which is a child of the root or of a host, or is itself a file's root. If the
    /// element is an account, `archive` holds its messages.
    fn handle_element(&mut self, element: Element, archive: Option<ArchiveFile>) -> Option<ReaderItem> {
        let file = self.open_files.last()?;
        if element.is("include", ns::XINCLUDE) {
            let location = file.name.clone();
            return self
                .open_include(&element)
                .err()
                .map(|reason| ReaderItem::Problem { location, reason });
        }
        if let Some(host) = &file.host
            && openfire::is_user(&element)
        {
            let host = host.clone();
            return Some(self.finish_account(host, openfire::convert(&element), None));
        }

        let is_user = is_user(&element);
        let reason = match &file.host {
            Some(host) if is_user => {
                let host = host.clone();
                return Some(self.finish_account(host, element, archive));
            }
            None if is_user => "has an account outside any host",
            _ if file.reader.is_complete() && !is_container(&element) => {
                "is not an XEP-0227 document: its root element is not server-data"
            }
            _ => return None,
        };
        Some(ReaderItem::Problem {
            location: file.name.clone(),
            reason: reason.to_owned(),
        })
    }

    /// Opens an included file and pushes it onto the stack.
    fn open_include(&mut self, include: &Element) -> Result<(), String> {
        let parent = self.open_files.last().expect("a file is open");
        let path = self.resolve_include_path(include, &parent.directory)?;
        let name = path.display().to_string();
        if self.open_files.len() >= MAX_INCLUDE_DEPTH || self.visited.len() >= MAX_FILES {
            return Err(format!("includes {name}, which exceeds the limit on included files"));
        }
        let source = File::open(&path).map_err(|error| format!("includes {name}, which cannot be read: {error}"))?;
        let directory = path.parent().map_or_default(Path::to_path_buf);
        let file = OpenFile::new(name, directory, Box::new(BufReader::new(source)), parent.host.clone());
        self.open_files.push(file);
        self.visited.insert(path);
        Ok(())
    }

    fn finish_account(&mut self, host: String, mut user: Element, archive: Option<ArchiveFile>) -> ReaderItem {
        let replacement_line = self
            .open_files
            .last_mut()
            .and_then(|file| file.source.take_replacement());
        match self.resolve_user_includes(&mut user) {
            Ok(()) => ReaderItem::Account {
                host,
                user,
                archive,
                replacement_line,
            },
            Err(reason) => ReaderItem::Problem {
                location: account_jid(&host, &user),
                reason,
            },
        }
    }

    /// Resolves the `include` elements directly inside `user`. More deeply nested ones are user data and are left alone
    /// (§6).
    fn resolve_user_includes(&self, user: &mut Element) -> Result<(), String> {
        let base_dir = &self.open_files.last().expect("a file is open").directory;
        let mut bytes_left = DOCUMENT_MAX_BYTES as u64;
        for node in &mut user.nodes {
            let Node::Element(part) = node else { continue };
            if !part.is("include", ns::XINCLUDE) {
                continue;
            }
            let path = self.resolve_include_path(part, base_dir)?;
            let include_error = |reason: String| format!("includes {}, which {reason}", path.display());
            let mut xml = String::new();
            File::open(&path)
                .and_then(|file| {
                    LenientXml::new(BufReader::new(file))
                        .take(bytes_left)
                        .read_to_string(&mut xml)
                })
                .map_err(|error| include_error(format!("cannot be read: {error}")))?;
            bytes_left -= xml.len() as u64;
            *part = tree::parse_with_limits(xml.trim().as_bytes(), "", parser_limits())
                .map_err(|error| include_error(describe_parse_error(&error)))?;
        }
        Ok(())
    }

    /// Resolves an include's path. Documents are untrusted, so the path must not escape the root file's directory.
    fn resolve_include_path(&self, include: &Element, base_dir: &Path) -> Result<PathBuf, String> {
        let href = include.get("href").unwrap_or_default();
        let is_unsupported =
            include.get("xpointer").is_some() || include.get("parse").is_some_and(|kind| kind != "xml");
        let first_segment = href.split('/').next().unwrap_or_default();
        if is_unsupported || first_segment.is_empty() || first_segment.contains(':') {
            return Err(format!(
                "includes {href:?}: only relative paths to XML files are supported"
            ));
        }
        let Some(directory) = &self.directory else {
            return Err(format!(
                "includes {href:?}: pass the document as a file instead of on standard input"
            ));
        };

        // `href` is a URI, but some servers write the file name without percent-encoding it.
        let names = [percent_decode(href), href.to_owned()];
        let found = names.iter().find_map(|name| fs::canonicalize(base_dir.join(name)).ok());
        let path = found.ok_or_else(|| format!("includes {href:?}, which does not exist"))?;
        if self.visited.contains(&path) {
            return Err(format!("includes {href:?}, which has already been read"));
        }
        if path.starts_with(directory) && path.is_file() {
            return Ok(path);
        }
        Err(format!(
            "includes {href:?}, which is not a file in {}",
            directory.display()
        ))
    }
}

impl Iterator for AccountReader {
    type Item = ReaderItem;

    fn next(&mut self) -> Option<ReaderItem> {
        while let Some(file) = self.open_files.last_mut() {
            let item = match file.next_part() {
                Ok(Some(part)) => self.handle_part(part),
                Ok(None) => {
                    self.open_files.pop();
                    continue;
                }
                Err(reason) => Err(reason),
            };
            match item {
                Ok(None) => {}
                Ok(item) => return item,
                Err(reason) => {
                    let file = self.open_files.last_mut()?;
                    let problem = file.abandon_account(&reason);
                    if !file.find_next_account() {
                        self.open_files.pop();
                    }
                    return Some(problem);
                }
            }
        }
        None
    }
}

impl OpenFile {
    fn new(name: String, directory: PathBuf, source: Box<dyn BufRead>, host: Option<String>) -> Self {
        Self {
            name,
            directory,
            source: LenientXml::new(source),
            containers: Vec::new(),
            replay: Vec::new(),
            reader: DocumentReader::new(parser_limits(), is_container),
            host,
            user: None,
            part_bytes: 0,
        }
    }

    /// Abandons the current account and returns a report of the problem.
    fn abandon_account(&mut self, reason: &str) -> ReaderItem {
        let line = self.source.line();
        let name = &self.name;
        self.source.take_replacement();
        let (location, reason) = match self.user.take().zip(self.host.as_ref()) {
            Some((user, host)) => (
                account_jid(host, &user.finish().0),
                format!("{reason} ({name}, line {line})"),
            ),
            None => (name.clone(), format!("{reason} (line {line})")),
        };
        ReaderItem::Problem { location, reason }
    }

    /// Recovers from an error by skipping to the next account or host. Returns `false` if there is none.
    fn find_next_account(&mut self) -> bool {
        let mut tag = Vec::new();
        while self.host.is_some() && self.source.read_until(b'>', &mut tag).is_ok_and(|count| count > 0) {
            let text = String::from_utf8_lossy(&tag);
            let start = text.rfind('<').map_or("", |at| &text[at..]);
            let name = start.split(|ch: char| ch.is_whitespace() || ch == '>').next();
            if matches!(name, Some("<user") if start.contains("name")) || matches!(name, Some("<User" | "</host")) {
                self.restart_with(start);
                return true;
            }
            tag.clear();
        }
        false
    }

    /// Starts a fresh parser and primes it with the open ancestor elements, followed by `tag`.
    fn restart_with(&mut self, tag: &str) {
        let open: String = std::mem::take(&mut self.containers).iter().map(start_tag).collect();
        self.replay = (open + tag).into_bytes();
        self.reader = DocumentReader::new(parser_limits(), is_container);
    }

    /// Returns the next part, or `None` at EOF.
    fn next_part(&mut self) -> Result<Option<DocumentPart>, String> {
        self.part_bytes = 0;
        if !self.replay.is_empty() {
            let restart = std::mem::take(&mut self.replay);
            let mut rest = &restart[..];
            let part = self
                .reader
                .next(&mut rest)
                .map_err(|error| describe_parse_error(&error))?;
            self.replay = rest.to_vec();
            if part.is_some() {
                return Ok(part);
            }
        }

        loop {
            let bytes = self
                .source
                .fill_buf()
                .map_err(|error| format!("cannot be read: {error}"))?;
            if bytes.is_empty() {
                if self.reader.is_complete() {
                    return Ok(None);
                }
                return Err("is not well-formed XML: unexpected end of file".to_owned());
            }
            let mut rest = bytes;
            let part = self
                .reader
                .next(&mut rest)
                .map_err(|error| describe_parse_error(&error))?;
            let count = bytes.len() - rest.len();
            self.part_bytes += count;
            self.source.consume(count);
            if part.is_some() {
                return Ok(part);
            }
        }
    }
}

/// Returns the bare JID for a `user` element on `host`.
pub fn account_jid(host: &str, user: &Element) -> String {
    format!("{}@{host}", user.get("name").unwrap_or_default())
}

/// Serializes a childless element as a start tag.
fn start_tag(element: &Element) -> String {
    let empty = element.to_xml();
    let open = empty.strip_suffix("/>").unwrap_or(&empty);
    // The parser discards the file's namespace prefixes, so redeclare the common ones.
    format!(
        "{open} xmlns:xi='{}' xmlns:tigase='tigase:xep-0227:user:0'>",
        ns::XINCLUDE
    )
}

fn has_portable_namespace(element: &Element) -> bool {
    matches!(element.ns.as_str(), ns::PORTABLE | ns::PORTABLE_DRAFT)
}

fn is_user(element: &Element) -> bool {
    has_portable_namespace(element) && element.name == "user"
}

/// Returns whether the element's children are streamed individually rather than buffered.
fn is_container(element: &Element) -> bool {
    has_portable_namespace(element) && matches!(element.name.as_str(), "server-data" | "host" | "user")
        || is_archive(element)
        || openfire::is_root(element)
}

/// Returns the parser limits for one child element of an account.
///
/// The element is later sent to the server wrapped in `<server-data/>`, `<host/>` and `<user/>`. These limits leave
/// room for that wrapping, so that the server's own parser accepts the result.
fn parser_limits() -> Limits {
    Limits {
        stanza_bytes: DOCUMENT_MAX_BYTES,
        nodes: MAX_NODES,
        depth: PORTABLE_MAX_DEPTH - 3,
        ..Limits::server()
    }
}

fn describe_parse_error(error: &StreamError) -> String {
    let reason = error.text.as_deref().unwrap_or("unknown error");
    format!("is not well-formed XML, or has an account that is too large: {reason}")
}

/// Decodes percent-encoded bytes (RFC 3986 §2.1).
fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match code {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part.as_bytes()[2..]);
            }
            None => {
                bytes.push(b'%');
                bytes.extend_from_slice(part.as_bytes());
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::percent_decode;

    #[test]
    fn percent_decodes_file_names() {
        for (text, name) in [
            ("a.xml", "a.xml"),
            ("a%20%C3%a4.xml", "a ä.xml"),
            ("100%", "100%"),
            ("%zz%é1", "%zz%é1"),
        ] {
            assert_eq!(percent_decode(text), name);
        }
    }
}

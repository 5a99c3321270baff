//! Reads the accounts of an XEP-0227 document from its files. An `include` element (XInclude) stands for the element in
//! another file, and may be where §5 allows it: in the document, a host or a user.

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

use crate::xep0227::{LenientXml, PORTABLE_MAX_BYTES, PORTABLE_MAX_DEPTH};
use user_reader::{UserReader, is_archive};

pub use archive_file::{ArchiveFile, ArchiveParts};

/// Maximum number of files that include each other in a row. The layout that the XEP suggests needs three.
const DEPTH_MAX: usize = 8;
/// Maximum number of included files, enough for one per account of a large server.
const FILES_MAX: usize = 1_000_000;

/// Maximum number of elements and texts of one account.
const NODES_MAX: usize = 900_000;

/// Problem of a file in Openfire's own format if there are several hosts.
const NO_HOST: &str = "does not say to which host its accounts belong: name the host with --host";

/// The accounts of a document, one by one.
pub struct AccountReader {
    /// Host of the accounts in Openfire's own format, which does not name it. `None`: there are several.
    default_host: Option<String>,
    /// Directory of the first file. Only files in it are included. `None` for standard input.
    directory: Option<PathBuf>,
    /// Files that are being read, the first one first.
    open: Vec<OpenFile>,
    /// Files with hosts and accounts. Each is read once, so they cannot include each other without end.
    known: HashSet<PathBuf>,
}

/// An account, or a part of the document that is not imported.
pub enum Found {
    /// An account, as a `user` element. Its message archive is in a file, unless it was included from another one.
    Account {
        /// Domain of its host.
        host: String,
        /// The `user` element, without the archive.
        user: Element,
        /// Its message archive.
        archive: Option<ArchiveFile>,
        /// A line in which characters were replaced, because XML does not allow them.
        replaced_in: Option<u64>,
    },
    /// A file or an account that cannot be read. Reading goes on after it.
    Problem {
        /// Name of the file, or address of the account.
        place: String,
        /// What is wrong with it.
        why: String,
    },
}

struct OpenFile {
    name: String,
    /// Directory of the file, for the names in it.
    directory: PathBuf,
    source: LenientXml<'static>,
    reader: DocumentReader,
    /// The open elements around the accounts, without their content.
    containers: Vec<Element>,
    /// Bytes that the reader gets before those of the file, after a bad account.
    restart: Vec<u8>,
    /// Host of the accounts at the present position.
    host: Option<String>,
    /// The account at the present position.
    user: Option<UserReader>,
    /// Size of the last part, in bytes.
    part_bytes: usize,
}

impl AccountReader {
    /// Reads a document. `file` is its name; without one, it cannot include others.
    pub fn new(file: Option<&Path>, source: Box<dyn BufRead>, default_host: Option<String>) -> Self {
        let path = file.and_then(|file| fs::canonicalize(file).ok());
        let directory = path.as_deref().and_then(Path::parent).map(Path::to_path_buf);
        let name = file.map_or_else(|| "standard input".to_owned(), |file| file.display().to_string());
        let first = OpenFile::new(name, directory.clone().unwrap_or_default(), source, None);
        Self {
            default_host,
            directory,
            open: vec![first],
            known: path.into_iter().collect(),
        }
    }

    /// Handles a part of the last file. After an error, reading goes on with the next account.
    fn part(&mut self, part: DocumentPart) -> Result<Option<Found>, String> {
        let file = self.open.last_mut().expect("the part comes from a file");
        if let Some(mut user) = file.user.take() {
            let next = match &part {
                DocumentPart::Start(next) if is_user(next) => Some(start_tag(next)),
                DocumentPart::Element(next) if is_user(next) => Some(next.to_xml()),
                _ => None,
            };
            if let Some(next) = next {
                file.user = Some(user);
                let skipped = file.skipped("does not end");
                file.restart_with(&next);
                return Ok(Some(skipped));
            }
            let added = user.add(part, file.part_bytes);
            if added == Ok(true) {
                let (user, archive) = user.finish();
                return Ok(self.element(user, archive));
            }
            file.user = Some(user);
            return added.map(|_| None);
        }
        match &part {
            DocumentPart::Start(head) if !is_user(head) => file.containers.push(head.clone()),
            DocumentPart::End => drop(file.containers.pop()),
            _ => {}
        }
        match part {
            DocumentPart::Start(head) if is_user(&head) => file.user = Some(UserReader::new(head)),
            DocumentPart::Start(head) if is_archive(&head) => {
                return Err("has a message archive that belongs to no account".to_owned());
            }
            DocumentPart::Start(head) if openfire::is_root(&head) => {
                file.host = Some(self.default_host.clone().ok_or(NO_HOST)?);
            }
            DocumentPart::Start(head) => file.host = head.get("jid").map(str::to_owned),
            DocumentPart::End => file.host = None,
            DocumentPart::Element(element) => return Ok(self.element(element, None)),
        }
        Ok(None)
    }

    /// Handles an element of a document or host, or the root element of a file. An account may have an archive.
    fn element(&mut self, element: Element, archive: Option<ArchiveFile>) -> Option<Found> {
        let file = self.open.last()?;
        if element.is("include", ns::XINCLUDE) {
            let place = file.name.clone();
            return self.include(&element).err().map(|why| Found::Problem { place, why });
        }
        if let Some(host) = file.host.as_ref().filter(|_| openfire::is_user(&element)) {
            let host = host.clone();
            return Some(self.account(host, openfire::convert(&element), None));
        }
        let is_user = is_user(&element);
        let why = match &file.host {
            Some(host) if is_user => {
                let host = host.clone();
                return Some(self.account(host, element, archive));
            }
            None if is_user => "has an account that belongs to no host",
            _ if file.reader.is_complete() && !is_container(&element) => {
                "is not an XEP-0227 document: its root element is not server-data"
            }
            _ => return None,
        };
        Some(Found::Problem {
            place: file.name.clone(),
            why: why.to_owned(),
        })
    }

    /// Continues with another file.
    fn include(&mut self, include: &Element) -> Result<(), String> {
        let parent = self.open.last().expect("the element comes from a file");
        let path = self.locate(include, &parent.directory)?;
        let name = path.display().to_string();
        if self.open.len() >= DEPTH_MAX || self.known.len() >= FILES_MAX {
            return Err(format!("includes {name}, but too many files were included before it"));
        }
        let source = File::open(&path).map_err(|error| format!("includes {name}, which cannot be read: {error}"))?;
        let directory = path.parent().map(Path::to_path_buf).unwrap_or_default();
        let file = OpenFile::new(name, directory, Box::new(BufReader::new(source)), parent.host.clone());
        self.open.push(file);
        self.known.insert(path);
        Ok(())
    }

    fn account(&mut self, host: String, mut user: Element, archive: Option<ArchiveFile>) -> Found {
        let replaced_in = self.open.last_mut().and_then(|file| file.source.take_replacement());
        match self.include_parts(&mut user) {
            Ok(()) => Found::Account {
                host,
                user,
                archive,
                replaced_in,
            },
            Err(why) => Found::Problem {
                place: address(&host, &user),
                why,
            },
        }
    }

    /// Replaces the `include` elements of a user by the elements in their files. Those further inside are data of the
    /// user and stay (§6).
    fn include_parts(&self, user: &mut Element) -> Result<(), String> {
        let from = &self.open.last().expect("the user comes from a file").directory;
        let mut bytes_left = PORTABLE_MAX_BYTES as u64;
        for node in &mut user.nodes {
            let Node::Element(part) = node else { continue };
            if !part.is("include", ns::XINCLUDE) {
                continue;
            }
            let path = self.locate(part, from)?;
            let which = |why: String| format!("includes {}, which {why}", path.display());
            let mut xml = String::new();
            File::open(&path)
                .and_then(|file| {
                    LenientXml::new(BufReader::new(file))
                        .take(bytes_left)
                        .read_to_string(&mut xml)
                })
                .map_err(|error| which(format!("cannot be read: {error}")))?;
            bytes_left -= xml.len() as u64;
            *part = tree::parse_within(xml.trim().as_bytes(), "", limits()).map_err(|error| which(describe(&error)))?;
        }
        Ok(())
    }

    /// Finds an included file. A document from elsewhere must not be able to read any other file of this machine.
    fn locate(&self, include: &Element, from: &Path) -> Result<PathBuf, String> {
        let href = include.get("href").unwrap_or_default();
        let is_other_kind = include.get("xpointer").is_some() || include.get("parse").is_some_and(|kind| kind != "xml");
        let first = href.split('/').next().unwrap_or_default();
        if is_other_kind || first.is_empty() || first.contains(':') {
            return Err(format!(
                "includes {href:?}: only relative names of XML files are supported"
            ));
        }
        let Some(directory) = &self.directory else {
            return Err(format!(
                "includes {href:?}: give the name of the file instead of standard input"
            ));
        };
        // The value is a URI, but some servers write the plain name.
        let names = [decode(href), href.to_owned()];
        let found = names.iter().find_map(|name| fs::canonicalize(from.join(name)).ok());
        let path = found.ok_or_else(|| format!("includes {href:?}, which does not exist"))?;
        if self.known.contains(&path) {
            return Err(format!("includes {href:?}, which is read already"));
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
    type Item = Found;

    fn next(&mut self) -> Option<Found> {
        while let Some(file) = self.open.last_mut() {
            let found = match file.next_part() {
                Ok(Some(part)) => self.part(part),
                Ok(None) => {
                    self.open.pop();
                    continue;
                }
                Err(why) => Err(why),
            };
            match found {
                Ok(None) => {}
                Ok(found) => return found,
                Err(why) => {
                    let file = self.open.last_mut()?;
                    let problem = file.skipped(&why);
                    if !file.find_next_account() {
                        self.open.pop();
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
            restart: Vec::new(),
            reader: DocumentReader::new(limits(), is_container),
            host,
            user: None,
            part_bytes: 0,
        }
    }

    /// Gives up the present account, and describes its problem.
    fn skipped(&mut self, why: &str) -> Found {
        let (line, name) = (self.source.line(), &self.name);
        self.source.take_replacement();
        let (place, why) = match self.user.take().zip(self.host.as_ref()) {
            Some((user, host)) => (address(host, &user.finish().0), format!("{why} ({name}, line {line})")),
            None => (name.clone(), format!("{why} (line {line})")),
        };
        Found::Problem { place, why }
    }

    /// Skips to the next account or host, after an error. Returns `false` if there is none.
    fn find_next_account(&mut self) -> bool {
        let mut tag = Vec::new();
        while self.host.is_some() && self.source.read_until(b'>', &mut tag).is_ok_and(|count| count > 0) {
            let text = String::from_utf8_lossy(&tag);
            let start = text.rfind('<').map_or("", |at| &text[at..]);
            let name = start.split(|it: char| it.is_whitespace() || it == '>').next();
            if matches!(name, Some("<user") if start.contains("name")) || matches!(name, Some("<User" | "</host")) {
                self.restart_with(start);
                return true;
            }
            tag.clear();
        }
        false
    }

    /// Continues with a new parser, which gets this tag inside of the open elements.
    fn restart_with(&mut self, tag: &str) {
        let open: String = std::mem::take(&mut self.containers).iter().map(start_tag).collect();
        self.restart = (open + tag).into_bytes();
        self.reader = DocumentReader::new(limits(), is_container);
    }

    /// Returns the next part; `None` at the end of the file.
    fn next_part(&mut self) -> Result<Option<DocumentPart>, String> {
        self.part_bytes = 0;
        if !self.restart.is_empty() {
            let restart = std::mem::take(&mut self.restart);
            let mut rest = &restart[..];
            let part = self.reader.next(&mut rest).map_err(|error| describe(&error))?;
            self.restart = rest.to_vec();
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
                return Err("is not well-formed XML: it ends too early".to_owned());
            }
            let mut rest = bytes;
            let part = self.reader.next(&mut rest).map_err(|error| describe(&error))?;
            let count = bytes.len() - rest.len();
            self.part_bytes += count;
            self.source.consume(count);
            if part.is_some() {
                return Ok(part);
            }
        }
    }
}

/// Address of an account in a document.
pub fn address(host: &str, user: &Element) -> String {
    format!("{}@{host}", user.get("name").unwrap_or_default())
}

/// The start tag of an element without content.
fn start_tag(element: &Element) -> String {
    let empty = element.to_xml();
    let open = empty.strip_suffix("/>").unwrap_or(&empty);
    // The parser has not kept the prefixes of the file. These are the usual ones.
    format!(
        "{open} xmlns:xi='{}' xmlns:tigase='tigase:xep-0227:user:0'>",
        ns::XINCLUDE
    )
}

fn is_portable(element: &Element) -> bool {
    matches!(element.ns.as_str(), ns::PORTABLE | ns::PORTABLE_DRAFT)
}

fn is_user(element: &Element) -> bool {
    is_portable(element) && element.name == "user"
}

/// Whether the content of the element is read part by part.
fn is_container(element: &Element) -> bool {
    is_portable(element) && matches!(element.name.as_str(), "server-data" | "host" | "user")
        || is_archive(element)
        || openfire::is_root(element)
}

/// Limits for a part of an account, below those of the server, which gets it three levels deeper in a document.
fn limits() -> Limits {
    Limits {
        stanza_bytes: PORTABLE_MAX_BYTES,
        nodes: NODES_MAX,
        depth: PORTABLE_MAX_DEPTH - 3,
        ..Limits::server()
    }
}

fn describe(error: &StreamError) -> String {
    let why = error.text.as_deref().unwrap_or("unknown error");
    format!("is not well-formed XML, or has an account that is too large: {why}")
}

/// Decodes percent-encoded bytes (RFC 3986 §2.1).
fn decode(text: &str) -> String {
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
    use super::decode;

    #[test]
    fn names_are_decoded() {
        for (text, name) in [
            ("a.xml", "a.xml"),
            ("a%20%C3%a4.xml", "a ä.xml"),
            ("100%", "100%"),
            ("%zz%é1", "%zz%é1"),
        ] {
            assert_eq!(decode(text), name);
        }
    }
}

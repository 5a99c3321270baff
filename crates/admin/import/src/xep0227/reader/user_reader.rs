//! Reads one account of a document part by part, because its message archive may be larger than the memory.

use std::io;

use protocol::{Element, element::Node, ns, stream::DocumentPart};

use super::archive_file::ArchiveFile;
use crate::xep0227::PORTABLE_MAX_BYTES;

/// An account that is being read.
pub(super) struct UserReader {
    user: Element,
    /// Size of the parts so far, without the archive.
    bytes: usize,
    is_in_archive: bool,
    archive: Option<ArchiveFile>,
}

/// Whether this is a message archive.
pub(super) fn is_archive(element: &Element) -> bool {
    element.is("archive", ns::PORTABLE_ARCHIVE)
}

impl UserReader {
    /// Begins with the `user` element, which has no content yet.
    pub(super) fn new(user: Element) -> Self {
        Self {
            user,
            bytes: 0,
            is_in_archive: false,
            archive: None,
        }
    }

    /// Adds a part that had this many bytes. Returns whether the account is complete. The error is a clause about the
    /// document.
    pub(super) fn add(&mut self, part: DocumentPart, bytes: usize) -> Result<bool, String> {
        match part {
            DocumentPart::Start(head) if is_archive(&head) && !self.is_in_archive => self.is_in_archive = true,
            DocumentPart::Start(_) => return Err("has an account or an archive inside of another one".to_owned()),
            DocumentPart::Element(message) if self.is_in_archive => self
                .add_message(&message)
                .map_err(|error| format!("has a message archive that cannot be kept in a temporary file: {error}"))?,
            DocumentPart::Element(part) => {
                self.bytes += bytes;
                if self.bytes > PORTABLE_MAX_BYTES {
                    return Err("has an account that is too large".to_owned());
                }
                self.user.nodes.push(Node::Element(part));
            }
            DocumentPart::End if self.is_in_archive => self.is_in_archive = false,
            DocumentPart::End => return Ok(true),
        }
        Ok(false)
    }

    fn add_message(&mut self, message: &Element) -> io::Result<()> {
        let archive = match self.archive.take() {
            Some(archive) => archive,
            None => ArchiveFile::create()?,
        };
        self.archive.insert(archive).add(message)
    }

    /// The account, and its message archive.
    pub(super) fn finish(self) -> (Element, Option<ArchiveFile>) {
        (self.user, self.archive)
    }
}

//! Reads one account incrementally, because its message archive may not fit in memory.

use std::io;

use protocol::{Element, element::Node, ns, stream::DocumentPart};

use super::archive_file::ArchiveFile;
use crate::xep0227::DOCUMENT_MAX_BYTES;

/// A partially read account.
pub(super) struct UserReader {
    user: Element,
    /// Bytes read so far, excluding the archive.
    bytes_read: usize,
    is_in_archive: bool,
    archive: Option<ArchiveFile>,
}

pub(super) fn is_archive(element: &Element) -> bool {
    element.is("archive", ns::PORTABLE_ARCHIVE)
}

impl UserReader {
    /// Starts reading an account from its `user` start tag.
    pub(super) fn new(user: Element) -> Self {
        Self {
            user,
            bytes_read: 0,
            is_in_archive: false,
            archive: None,
        }
    }

    /// Adds the next tag or element, which occupied `bytes` bytes of input. Returns whether the account is now
    /// complete.
    ///
    /// Errors are sentence fragments, printed after a file name or JID.
    pub(super) fn add(&mut self, part: DocumentPart, bytes: usize) -> Result<bool, String> {
        match part {
            DocumentPart::Start(start_tag) if is_archive(&start_tag) && !self.is_in_archive => {
                self.is_in_archive = true;
            }
            DocumentPart::Start(_) => return Err("has an account or archive nested inside another".to_owned()),
            DocumentPart::Element(message) if self.is_in_archive => self.add_message(&message).map_err(|error| {
                format!("has a message archive that cannot be written to a temporary file: {error}")
            })?,
            DocumentPart::Element(part) => {
                self.bytes_read += bytes;
                if self.bytes_read > DOCUMENT_MAX_BYTES {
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

    /// Returns the `user` element and its spooled archive.
    pub(super) fn finish(self) -> (Element, Option<ArchiveFile>) {
        (self.user, self.archive)
    }
}

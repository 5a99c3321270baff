//! JIDs (RFC 7622): `localpart@domainpart/resourcepart`.
//!
//! - The localpart is normalized with nodeprep, as on other servers. Nodeprep treats more spellings as equivalent than
//!   RFC 8265 §3.3 does, and allows symbols.
//! - The domainpart is normalized with IDNA (RFC 7622 §3.2).
//! - The resourcepart is normalized with `OpaqueString` (RFC 7622 §3.4).
//!
//! Using RFC 8265 for localparts could misroute messages to a different account, because servers that use nodeprep
//! rewrite `straße` to `strasse` in transit.

pub mod escaping;
mod opaque_string;
mod prepare;
pub(crate) mod stringprep;

use std::{
    borrow::{Borrow, Cow},
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
    sync::Arc,
};

use i18n::{Text, Translatable, text};

/// Maximum length of each JID part, in bytes (RFC 7622 §3.1).
pub const PART_MAX_BYTES: usize = 1023;

/// A normalized JID. Clones share one allocation, and comparisons use the normalized string.
#[derive(Clone)]
pub struct Jid {
    text: Arc<str>,
    /// Byte offset of the domain: just past the `@`, or 0 if there is no localpart.
    domain_start: u16,
    /// Byte offset of the `/`, or the length of `text` for a bare JID.
    domain_end: u16,
}

/// An error from parsing or constructing a JID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JidError {
    /// The localpart is empty, as in `@example.org`.
    EmptyLocalpart,
    /// The domainpart is empty, as in `juliet@`.
    EmptyDomain,
    /// The resourcepart is empty, as in `juliet@example.org/`.
    EmptyResource,
    /// A part exceeds 1,023 bytes.
    TooLong,
    /// The localpart contains a forbidden character (RFC 7622 §3.3).
    Localpart,
    /// The domainpart is neither a valid hostname (IDNA) nor an IP address.
    Domain,
    /// The resourcepart contains a forbidden character (RFC 7622 §3.4).
    Resource,
}

impl Translatable for JidError {
    fn text(&self) -> Text {
        match self {
            Self::EmptyLocalpart => text!("the part before the @ is empty"),
            Self::EmptyDomain => text!("the domain is empty"),
            Self::EmptyResource => text!("the resource after the / is empty"),
            Self::TooLong => text!("a part is longer than 1023 bytes"),
            Self::Localpart => text!("the part before the @ contains an invalid character"),
            Self::Domain => text!("the domain is not a valid hostname"),
            Self::Resource => text!("the resource contains an invalid character"),
        }
    }
}

i18n::impl_display!(JidError);

impl Jid {
    /// Creates a JID from its parts, normalizing each one.
    ///
    /// # Errors
    /// Fails if a part is empty, is too long or contains forbidden characters.
    pub fn from_parts(local: Option<&str>, domain: &str, resource: Option<&str>) -> Result<Self, JidError> {
        let parts = Parts::prepare(local, domain, resource)?;
        Ok(Self::assemble(
            parts.local.as_deref(),
            &parts.domain,
            parts.resource.as_deref(),
        ))
    }

    /// Joins parts that are already normalized.
    fn assemble(local: Option<&str>, domain: &str, resource: Option<&str>) -> Self {
        let local_len = local.map_or(0, |local| local.len() + 1);
        let mut text =
            String::with_capacity(local_len + domain.len() + resource.map_or(0, |resource| resource.len() + 1));
        if let Some(local) = local {
            text.push_str(local);
            text.push('@');
        }
        text.push_str(domain);
        if let Some(resource) = resource {
            text.push('/');
            text.push_str(resource);
        }
        Self {
            text: text.into(),
            domain_start: to_u16(local_len),
            domain_end: to_u16(local_len + domain.len()),
        }
    }

    /// Returns the normalized JID as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the normalized localpart, if any.
    #[must_use]
    pub fn local(&self) -> Option<&str> {
        (self.domain_start > 0).then(|| &self.text[..usize::from(self.domain_start) - 1])
    }

    /// Returns the normalized domainpart.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.text[usize::from(self.domain_start)..usize::from(self.domain_end)]
    }

    /// Returns the [`registrable_domain`] of the domainpart.
    #[must_use]
    pub fn registrable_domain(&self) -> &str {
        registrable_domain(self.domain())
    }

    /// Returns the normalized resourcepart, or `None` for a bare JID.
    #[must_use]
    pub fn resource(&self) -> Option<&str> {
        self.text.get(usize::from(self.domain_end) + 1..)
    }

    /// Returns the bare JID as a string, without allocating.
    #[must_use]
    pub fn bare_str(&self) -> &str {
        &self.text[..usize::from(self.domain_end)]
    }

    /// Returns whether the JID has no resource.
    #[must_use]
    pub fn is_bare(&self) -> bool {
        usize::from(self.domain_end) == self.text.len()
    }

    /// Returns a copy of the JID without its resource.
    #[must_use]
    pub fn to_bare(&self) -> Self {
        if self.is_bare() {
            return self.clone();
        }
        Self {
            text: self.bare_str().into(),
            ..*self
        }
    }

    /// Returns a copy of the JID with its resource set to `resource`.
    ///
    /// # Errors
    /// Fails if the resource is empty, is too long or contains forbidden characters.
    pub fn with_resource(&self, resource: &str) -> Result<Self, JidError> {
        let resource = prepare::resource(resource)?;
        Ok(Self::assemble(self.local(), self.domain(), Some(&resource)))
    }

    /// Returns a JID consisting of just the domainpart.
    #[must_use]
    pub fn to_domain(&self) -> Self {
        Self::assemble(None, self.domain(), None)
    }
}

fn to_u16(len: usize) -> u16 {
    u16::try_from(len).expect("three 1023-byte parts fit in a u16")
}

impl FromStr for Jid {
    type Err = JidError;

    /// Parses a JID per RFC 7622 §3.2: splits off the resource at the first `/`, then the localpart at the first `@`.
    fn from_str(text: &str) -> Result<Self, JidError> {
        let (bare, resource) = match text.split_once('/') {
            Some((bare, resource)) => (bare, Some(resource)),
            None => (text, None),
        };
        let (local, domain) = match bare.split_once('@') {
            Some((local, domain)) => (Some(local), domain),
            None => (None, bare),
        };
        let parts = Parts::prepare(local, domain, resource)?;
        if parts.are_unchanged(text) {
            let domain_start = local.map_or(0, |local| local.len() + 1);
            return Ok(Self {
                text: text.into(),
                domain_start: to_u16(domain_start),
                domain_end: to_u16(bare.len()),
            });
        }
        Ok(Self::assemble(
            parts.local.as_deref(),
            &parts.domain,
            parts.resource.as_deref(),
        ))
    }
}

/// The normalized parts of a JID.
struct Parts<'a> {
    local: Option<Cow<'a, str>>,
    domain: Cow<'a, str>,
    resource: Option<Cow<'a, str>>,
}

impl<'a> Parts<'a> {
    fn prepare(local: Option<&'a str>, domain: &'a str, resource: Option<&'a str>) -> Result<Self, JidError> {
        Ok(Self {
            local: local.map(prepare::localpart).transpose()?,
            domain: prepare::domain(domain)?,
            resource: resource.map(prepare::resource).transpose()?,
        })
    }

    /// Returns whether `text` was already normalized and can be used as is.
    fn are_unchanged(&self, text: &str) -> bool {
        let is_unchanged = |part: &Option<Cow<'_, str>>| !matches!(part, Some(Cow::Owned(_)));
        is_unchanged(&self.local)
            && matches!(self.domain, Cow::Borrowed(_))
            && is_unchanged(&self.resource)
            && self.len() == text.len()
    }

    fn len(&self) -> usize {
        let length = |part: &Option<Cow<'_, str>>| part.as_ref().map_or(0, |part| part.len() + 1);
        length(&self.local) + self.domain.len() + length(&self.resource)
    }
}

impl PartialEq for Jid {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Jid {}

impl Hash for Jid {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl PartialOrd for Jid {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Jid {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.text.cmp(&other.text)
    }
}

impl Borrow<str> for Jid {
    fn borrow(&self) -> &str {
        &self.text
    }
}

impl AsRef<str> for Jid {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Jid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Jid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jid({})", self.text)
    }
}

/// Returns the registrable part of a normalized domain according to the Public Suffix List, such as `example.co.uk` for
/// `chat.example.co.uk`. Whoever owns that domain can create any number of subdomains.
///
/// IP addresses and public suffixes are returned unchanged.
#[must_use]
pub fn registrable_domain(domain: &str) -> &str {
    if domain.starts_with('[') || domain.parse::<std::net::Ipv4Addr>().is_ok() {
        return domain;
    }
    psl::domain_str(domain).unwrap_or(domain)
}

#[cfg(test)]
mod tests;

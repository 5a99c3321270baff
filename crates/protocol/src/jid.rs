//! JIDs (RFC 7622): `localpart@domainpart/resourcepart`.
//!
//! | part | normalised by |
//! |---|---|
//! | localpart | nodeprep, as by other servers: it equates more spellings than RFC 8265 §3.3, and accepts symbols |
//! | domainpart | IDNA (RFC 7622 §3.2) |
//! | resourcepart | `OpaqueString` (RFC 7622 §3.4) |
//!
//! With the localparts of RFC 8265, a message to one account could reach another one: servers with nodeprep change
//! `straße` to `strasse` on the way.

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

/// Longest part of a JID, in bytes (RFC 7622 §3.1).
pub const PART_MAX_BYTES: usize = 1023;

/// A normalised JID. Clones share the text; equality compares the normalised texts.
#[derive(Clone)]
pub struct Jid {
    text: Arc<str>,
    /// Start of the domain: 0, or the position after `@`.
    domain_start: u16,
    /// End of the domain: the position of `/`, or the end of the text.
    domain_end: u16,
}

/// Reason why a text is not a JID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JidError {
    /// `@example.org`.
    EmptyLocalpart,
    /// `juliet@`.
    EmptyDomain,
    /// `juliet@example.org/`.
    EmptyResource,
    /// A part of more than 1,023 bytes.
    TooLong,
    /// A character that RFC 7622 §3.3 forbids there.
    Localpart,
    /// Neither a valid host name (IDNA) nor an IP address.
    Domain,
    /// A character that RFC 7622 §3.4 forbids there.
    Resource,
}

impl Translatable for JidError {
    fn text(&self) -> Text {
        match self {
            Self::EmptyLocalpart => text!("the part before the @ is empty"),
            Self::EmptyDomain => text!("the domain is empty"),
            Self::EmptyResource => text!("the resource after the / is empty"),
            Self::TooLong => text!("a part is longer than 1023 bytes"),
            Self::Localpart => text!("the part before the @ has a character that is not allowed"),
            Self::Domain => text!("the domain is not a valid host name"),
            Self::Resource => text!("the resource has a character that is not allowed"),
        }
    }
}

i18n::impl_display!(JidError);

impl Jid {
    /// Creates a JID from parts and normalises each.
    ///
    /// # Errors
    /// If a part is empty, too long or contains forbidden characters.
    pub fn from_parts(local: Option<&str>, domain: &str, resource: Option<&str>) -> Result<Self, JidError> {
        let parts = Parts::prepare(local, domain, resource)?;
        Ok(Self::assemble(
            parts.local.as_deref(),
            &parts.domain,
            parts.resource.as_deref(),
        ))
    }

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

    /// The whole JID.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Localpart, normalised.
    #[must_use]
    pub fn local(&self) -> Option<&str> {
        (self.domain_start > 0).then(|| &self.text[..usize::from(self.domain_start) - 1])
    }

    /// Domainpart, normalised.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.text[usize::from(self.domain_start)..usize::from(self.domain_end)]
    }

    /// The [`registrable_domain`] of the domainpart.
    #[must_use]
    pub fn registrable_domain(&self) -> &str {
        registrable_domain(self.domain())
    }

    /// Resourcepart, normalised.
    #[must_use]
    pub fn resource(&self) -> Option<&str> {
        self.text.get(usize::from(self.domain_end) + 1..)
    }

    /// The JID's text without its resource.
    #[must_use]
    pub fn bare_str(&self) -> &str {
        &self.text[..usize::from(self.domain_end)]
    }

    /// Whether the JID has no resource.
    #[must_use]
    pub fn is_bare(&self) -> bool {
        usize::from(self.domain_end) == self.text.len()
    }

    /// The JID without its resource.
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

    /// The JID with this resource instead of the present one.
    ///
    /// # Errors
    /// If the resource is empty, too long or contains forbidden characters.
    pub fn with_resource(&self, resource: &str) -> Result<Self, JidError> {
        let resource = prepare::resource(resource)?;
        Ok(Self::assemble(self.local(), self.domain(), Some(&resource)))
    }

    /// The JID's domain as a JID.
    #[must_use]
    pub fn to_domain(&self) -> Self {
        Self::assemble(None, self.domain(), None)
    }
}

fn to_u16(len: usize) -> u16 {
    u16::try_from(len).expect("three parts of 1023 bytes fit")
}

impl FromStr for Jid {
    type Err = JidError;

    /// Splits as in RFC 7622 §3.2: the resource begins after the first `/`, the part before it is split at the first
    /// `@`.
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

/// The three parts of a JID, normalised.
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

    /// Whether normalisation has changed nothing, so that `text` can be used as it is.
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

/// The part of a normalised domain that somebody had to register, by the Public Suffix List: `example.co.uk` for
/// `chat.example.co.uk`. Its owner can invent any number of subdomains. An IP address, and a name that is a public
/// suffix itself, are returned whole.
#[must_use]
pub fn registrable_domain(domain: &str) -> &str {
    if domain.starts_with('[') || domain.parse::<std::net::Ipv4Addr>().is_ok() {
        return domain;
    }
    psl::domain_str(domain).unwrap_or(domain)
}

#[cfg(test)]
mod tests;

//! Normalization of JID parts. ASCII input takes a fast path; anything else goes through stringprep, `OpaqueString` or
//! IDNA.

use std::{borrow::Cow, net::Ipv6Addr};

use idna::{
    AsciiDenyList, punycode,
    uts46::{Hyphens, Uts46},
};

use super::{
    JidError, PART_MAX_BYTES, opaque_string,
    stringprep::{self, Profile},
};

/// Maximum length of a domain label in its ASCII form (RFC 1035 §2.3.4).
const LABEL_MAX_BYTES: usize = 63;
/// Length of the `xn--` prefix on the ASCII form of an internationalized label.
const ACE_PREFIX_BYTES: usize = 4;

/// Bit flags that classify a byte. A part whose bytes have no flags set is already normalized.
mod class {
    pub(super) const UPPER: u8 = 1;
    pub(super) const FORBIDDEN: u8 = 2;
    pub(super) const NOT_ASCII: u8 = 4;
}

/// Maps each byte to its `class` flags.
type Table = [u8; 256];

static LOCALPART: Table = build_table(b"!#$%()*+,-.0123456789;=?[\\]^_`abcdefghijklmnopqrstuvwxyz{|}~");
static DOMAIN: Table = build_table(b"-.0123456789_abcdefghijklmnopqrstuvwxyz");

const fn build_table(allowed: &[u8]) -> Table {
    let mut table = [class::FORBIDDEN; 256];
    let mut index = 0;
    while index < allowed.len() {
        table[allowed[index] as usize] = 0;
        index += 1;
    }
    let mut byte = 0;
    while byte < 256 {
        if byte >= 128 {
            table[byte] = class::NOT_ASCII;
        } else if b'A' as usize <= byte && byte <= b'Z' as usize {
            table[byte] = class::UPPER;
        }
        byte += 1;
    }
    table
}

/// Returns the union of the class flags of all bytes in `text`, without branching per byte.
fn classes(text: &str, table: &Table) -> u8 {
    text.bytes().fold(0, |all, byte| all | table[usize::from(byte)])
}

/// Lowercases valid ASCII `text`, allocating only if `classes` shows that it contains uppercase.
fn to_lowercase(text: &str, classes: u8) -> Cow<'_, str> {
    if classes & class::UPPER == 0 {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(text.to_ascii_lowercase())
    }
}

/// Normalizes a localpart (RFC 7622 §3.3) with nodeprep.
pub(super) fn localpart(text: &str) -> Result<Cow<'_, str>, JidError> {
    check_length(text, JidError::EmptyLocalpart)?;
    let classes = classes(text, &LOCALPART);
    if classes & class::NOT_ASCII != 0 {
        let prepared = stringprep::prepare(Profile::Nodeprep, text).ok_or(JidError::Localpart)?;
        check_length(&prepared, JidError::EmptyLocalpart)?;
        return Ok(Cow::Owned(prepared));
    }
    if classes & class::FORBIDDEN != 0 {
        return Err(JidError::Localpart);
    }
    Ok(to_lowercase(text, classes))
}

/// Normalizes a resourcepart (RFC 7622 §3.4).
pub(super) fn resource(text: &str) -> Result<Cow<'_, str>, JidError> {
    check_length(text, JidError::EmptyResource)?;
    if text
        .bytes()
        .fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~'))
    {
        return Ok(Cow::Borrowed(text));
    }
    let prepared = opaque_string::prepare(text).ok_or(JidError::Resource)?;
    check_length(&prepared, JidError::EmptyResource)?;
    Ok(Cow::Owned(prepared))
}

/// Normalizes a domainpart (RFC 7622 §3.2) to an IP address or a Unicode hostname with no trailing dot.
pub(super) fn domain(text: &str) -> Result<Cow<'_, str>, JidError> {
    check_length(text, JidError::EmptyDomain)?;
    if let Some(rest) = text.strip_prefix('[') {
        return normalize_ipv6(text, rest);
    }
    let text = text.strip_suffix('.').unwrap_or(text);
    if text.is_empty() {
        return Err(JidError::EmptyDomain);
    }
    let classes = classes(text, &DOMAIN);
    let pairs = byte_pairs(text);
    if classes & class::NOT_ASCII != 0 || pairs & pair::HYPHENS != 0 {
        return normalize_idn(text);
    }
    if classes & class::FORBIDDEN != 0 || pairs & pair::FORBIDDEN != 0 || !has_short_labels(text) {
        return Err(JidError::Domain);
    }
    Ok(to_lowercase(text, classes))
}

/// Returns whether every label fits in [`LABEL_MAX_BYTES`] bytes in its ASCII form.
fn has_short_labels(name: &str) -> bool {
    (name.len() <= LABEL_MAX_BYTES && name.is_ascii()) || name.split('.').all(is_short_label)
}

fn is_short_label(label: &str) -> bool {
    if label.is_ascii() {
        return label.len() <= LABEL_MAX_BYTES;
    }
    let max = LABEL_MAX_BYTES - ACE_PREFIX_BYTES;
    // Punycode needs at least one byte per character, so an overlong label can be rejected without encoding it.
    label.chars().count() <= max && punycode::encode_str(label).is_some_and(|ascii| ascii.len() <= max)
}

/// Bit flags that classify a pair of adjacent bytes in a hostname.
mod pair {
    /// An empty label, or one that begins or ends with a hyphen (RFC 5890 §2.3.1).
    pub(super) const FORBIDDEN: u8 = 1;
    /// Consecutive hyphens, which may indicate an A-label (`xn--…`).
    pub(super) const HYPHENS: u8 = 2;
}

/// Returns the union of the `pair` flags of all adjacent bytes in `name`.
fn byte_pairs(name: &str) -> u8 {
    let after = name.bytes().chain(std::iter::once(b'.'));
    let before = std::iter::once(b'.').chain(name.bytes());
    before.zip(after).fold(0, |classes, bytes| {
        classes
            | match bytes {
                (b'.', b'.' | b'-') | (b'-', b'.') => pair::FORBIDDEN,
                (b'-', b'-') => pair::HYPHENS,
                _ => 0,
            }
    })
}

/// Applies UTS 46. The Unicode form is canonical (RFC 7622 §3.2.1), so an A-label equals its U-label.
fn normalize_idn(text: &str) -> Result<Cow<'_, str>, JidError> {
    let (unicode, outcome) = Uts46::new().to_unicode(text.as_bytes(), AsciiDenyList::EMPTY, Hyphens::CheckFirstLast);
    outcome.map_err(|_| JidError::Domain)?;
    // UTS 46 maps ideographic full stops to dots, which may produce a new trailing dot.
    let unicode = unicode.strip_suffix('.').unwrap_or(&unicode);
    check_length(unicode, JidError::EmptyDomain)?;
    let is_host_name = classes(unicode, &DOMAIN) & (class::FORBIDDEN | class::UPPER) == 0
        && byte_pairs(unicode) & pair::FORBIDDEN == 0
        && has_short_labels(unicode);
    if !is_host_name {
        return Err(JidError::Domain);
    }
    Ok(Cow::Owned(unicode.to_owned()))
}

/// Normalizes a bracketed IPv6 address (RFC 3986 §3.2.2) to its shortest form (RFC 5952). `rest` is `text` without the
/// opening bracket.
fn normalize_ipv6<'a>(text: &'a str, rest: &str) -> Result<Cow<'a, str>, JidError> {
    let address: Ipv6Addr = rest
        .strip_suffix(']')
        .and_then(|address| address.parse().ok())
        .ok_or(JidError::Domain)?;
    let canonical = format!("[{address}]");
    Ok(if canonical == text {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(canonical)
    })
}

fn check_length(text: &str, empty_error: JidError) -> Result<(), JidError> {
    match text.len() {
        0 => Err(empty_error),
        1..=PART_MAX_BYTES => Ok(()),
        _ => Err(JidError::TooLong),
    }
}

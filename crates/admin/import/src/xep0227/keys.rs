//! Parses passwords and SCRAM keys (XEP-0227 §4.2, §4.3), including ejabberd's nonstandard encodings.

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};
use i18n::{Text, text};
use protocol::Element;
use serde::{Deserialize, Serialize};
use storage::{Credentials, ScramKeys};

use super::{AccountData, SCRAM_NS};

/// SCRAM keys (RFC 5802 §3) in their base64 text form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    /// Base64-encoded salt.
    pub salt: String,
    /// PBKDF2 iteration count.
    pub iterations: u32,
    /// Base64-encoded `StoredKey`.
    pub stored_key: String,
    /// Base64-encoded `ServerKey`.
    pub server_key: String,
}

/// Sanity limits for the salt length and the iteration count.
const MAX_SALT_BYTES: usize = 1024;
const ITERATION_RANGE: std::ops::RangeInclusive<u32> = 1..=10_000_000;

impl Keys {
    /// Encodes stored keys as base64.
    #[must_use]
    pub fn encode(keys: &ScramKeys) -> Self {
        Self {
            salt: STANDARD.encode(&keys.salt),
            iterations: keys.iterations,
            stored_key: STANDARD.encode(&keys.stored_key),
            server_key: STANDARD.encode(&keys.server_key),
        }
    }

    /// Decodes the keys, each of which must be `length` bytes long.
    ///
    /// # Errors
    /// Fails on invalid base64, a wrong key length, or an out-of-range salt length or iteration count.
    pub fn decode(&self, length: usize) -> Result<ScramKeys, Text> {
        let bytes = |text: &str| {
            STANDARD
                .decode(text)
                .map_err(|_| text!("a key or salt is not valid base64"))
        };
        let salt = bytes(&self.salt)?;
        let stored_key = bytes(&self.stored_key)?;
        let server_key = bytes(&self.server_key)?;
        if stored_key.len() != length || server_key.len() != length {
            return Err(text!("a key has the wrong length for its mechanism"));
        }
        if salt.is_empty() || salt.len() > MAX_SALT_BYTES || !ITERATION_RANGE.contains(&self.iterations) {
            return Err(text!("a salt or an iteration count is out of range"));
        }
        Ok(ScramKeys {
            salt,
            iterations: self.iterations,
            stored_key,
            server_key,
        })
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Name and key length in bytes for each supported mechanism.
const SHA1: (&str, usize) = ("SCRAM-SHA-1", 20);
const SHA256: (&str, usize) = ("SCRAM-SHA-256", 32);

/// Parses a user's credentials. A user with neither a password nor keys can log in only through an authentication
/// backend.
///
/// # Errors
/// Fails if keys are present but none are usable.
pub(super) fn read(user: &Element) -> Result<AccountData, Text> {
    let mut data = AccountData::default();
    let mut keys: Vec<(&str, Result<Keys, Text>)> = user
        .elements()
        .filter(|part| part.is("scram-credentials", SCRAM_NS))
        .map(|part| (part.get("mechanism").unwrap_or_default(), parse_scram_credentials(part)))
        .collect();
    // Tigase stores the password in a separate element.
    let plain = user.elements().find(|part| part.name == "plain-credentials");
    let plain = plain.map(|part| part.elements().next().unwrap_or(part).own_text());
    let password = user
        .get("password")
        .filter(|value| !value.is_empty())
        .or(plain.as_deref());
    if let Some(password) = password.filter(|password| !password.is_empty()) {
        match parse_legacy_keys(password) {
            Some((mechanism, legacy)) => keys.push((mechanism, Ok(legacy))),
            None => data.password = Some(password.to_owned()),
        }
    }

    let mut last_error = None;
    for (mechanism, keys) in keys {
        match keys.and_then(|keys| decode_credentials(mechanism, keys)) {
            Ok(Credentials { sha1, sha256 }) => {
                data.credentials.sha1 = sha1.or(data.credentials.sha1);
                data.credentials.sha256 = sha256.or(data.credentials.sha256);
            }
            Err(reason) => last_error = Some(reason),
        }
    }
    let has_keys = data.credentials.sha1.is_some() || data.credentials.sha256.is_some();
    if data.password.is_some() || has_keys {
        return Ok(data);
    }
    last_error.map_or(Ok(data), Err)
}

fn parse_scram_credentials(part: &Element) -> Result<Keys, Text> {
    let text = |name: &str| {
        let text = part.find(name, SCRAM_NS).map_or_default(Element::own_text);
        text.trim().to_owned()
    };
    Ok(Keys {
        salt: text("salt"),
        iterations: text("iter-count")
            .parse()
            .map_err(|_| text!("an iteration count is not a number"))?,
        stored_key: text("stored-key"),
        server_key: text("server-key"),
    })
}

/// Parses the keys that older ejabberd versions write in place of a password. Returns `None` for an ordinary password.
///
/// The format is `scram:[hash,]stored_key,server_key,salt,iterations`, where the hash defaults to SHA-1.
fn parse_legacy_keys(password: &str) -> Option<(&'static str, Keys)> {
    let parts: Vec<&str> = password.strip_prefix("scram:")?.split(',').collect();
    let (mechanism, keys) = match parts.as_slice() {
        ["sha256", keys @ ..] => (SHA256.0, keys),
        ["sha512", keys @ ..] => ("SCRAM-SHA-512", keys),
        keys => (SHA1.0, keys),
    };
    let [stored_key, server_key, salt, iterations] = *keys else {
        return None;
    };
    let keys = Keys {
        salt: salt.to_owned(),
        iterations: iterations.parse().ok()?,
        stored_key: stored_key.to_owned(),
        server_key: server_key.to_owned(),
    };
    Some((mechanism, keys))
}

/// Validates and decodes the keys for `mechanism`.
fn decode_credentials(mechanism: &str, keys: Keys) -> Result<Credentials, Text> {
    let (sha1, sha256) = match mechanism {
        "SCRAM-SHA-1" => (Some(strip_double_base64(keys, SHA1.1).decode(SHA1.1)?), None),
        "SCRAM-SHA-256" => (None, Some(strip_double_base64(keys, SHA256.1).decode(SHA256.1)?)),
        _ => {
            let mechanism: String = mechanism.chars().take(40).collect();
            return Err(text!(
                "the only keys are for {mechanism}, which this server does not support"
            ));
        }
    };
    Ok(Credentials { sha1, sha256 })
}

/// Undoes ejabberd's double base64 encoding, which is detected by the decoded key length.
fn strip_double_base64(keys: Keys, key_bytes: usize) -> Keys {
    let inner = |text: &str| String::from_utf8(STANDARD.decode(text).ok()?).ok();
    let is_key = |text: &String| STANDARD.decode(text).is_ok_and(|key| key.len() == key_bytes);
    let inner_key = |text: &str| inner(text).filter(is_key);
    let (Some(stored_key), Some(server_key)) = (inner_key(&keys.stored_key), inner_key(&keys.server_key)) else {
        return keys;
    };
    Keys {
        salt: inner(&keys.salt).unwrap_or(keys.salt),
        iterations: keys.iterations,
        stored_key,
        server_key,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::tree;
    use storage::ScramKeys;

    use super::*;

    /// Key material, truncated to the length that each mechanism needs.
    const KEY: [u8; 32] = *b"0123456789abcdef0123456789ABCDEF";
    const SALT: &[u8] = b"salt";

    fn encode(bytes: &[u8], layers: usize) -> String {
        (1..layers).fold(STANDARD.encode(bytes), |text, _| STANDARD.encode(text))
    }

    fn element(mechanism: &str, key_bytes: usize, layers: usize) -> String {
        let key = encode(&KEY[..key_bytes], layers);
        let salt = encode(SALT, layers);
        format!(
            "<scram-credentials xmlns='urn:xmpp:pie:0#scram' mechanism='{mechanism}'><iter-count>\n4096 </iter-count>\
             <salt>{salt}</salt><server-key>{key}</server-key><stored-key>{key}</stored-key></scram-credentials>"
        )
    }

    fn legacy(prefix: &str, key_bytes: usize) -> String {
        let key = encode(&KEY[..key_bytes], 1);
        let salt = encode(SALT, 1);
        format!("{prefix}{key},{key},{salt},4096")
    }

    /// The password, the SHA-1 key length and the SHA-256 key length.
    type CredentialSummary<'a> = (Option<&'a str>, Option<usize>, Option<usize>);

    fn check(password: Option<&str>, children: &str, expected: Result<CredentialSummary<'_>, &str>) {
        let user = tree::parse(format!("<user>{children}</user>").as_bytes(), "").unwrap();
        let read = read(&user.maybe_attr("password", password));
        let length = |keys: Option<ScramKeys>| {
            keys.map(|keys| {
                assert_eq!((keys.salt.as_slice(), keys.iterations), (SALT, 4096), "{children}");
                assert_eq!(keys.stored_key, keys.server_key);
                keys.stored_key.len()
            })
        };
        let actual = match &read {
            Ok(data) => {
                let Credentials { sha1, sha256 } = data.credentials.clone();
                Ok((data.password.as_deref(), length(sha1), length(sha256)))
            }
            Err(reason) => Err(reason.to_string()),
        };
        assert_eq!(actual, expected.map_err(str::to_owned), "{password:?} {children}");
    }

    #[test]
    fn parses_all_credential_formats() {
        for layers in [1, 2] {
            check(None, &element("SCRAM-SHA-1", 20, layers), Ok((None, Some(20), None)));
            check(None, &element("SCRAM-SHA-256", 32, layers), Ok((None, None, Some(32))));
        }
        let both = element("SCRAM-SHA-512", 32, 1) + &element("SCRAM-SHA-1", 20, 1) + &element("SCRAM-SHA-256", 32, 1);
        check(None, &both, Ok((None, Some(20), Some(32))));
        check(Some(&legacy("scram:", 20)), "", Ok((None, Some(20), None)));
        check(Some(&legacy("scram:sha256,", 32)), "", Ok((None, None, Some(32))));
        check(Some(""), "", Ok((None, None, None)));
        let tigase =
            "<plain-credentials xmlns='tigase:xep-0227:sasl:0#plain'><password>pw</password></plain-credentials>";
        check(None, tigase, Ok((Some("pw"), None, None)));
        for password in ["secret", "scram:", "scram:secret", "scram:a,b,c", "scram:a,b,c,d"] {
            check(Some(password), "", Ok((Some(password), None, None)));
        }
    }

    #[test]
    fn unusable_keys_are_rejected() {
        let length = "a key has the wrong length for its mechanism";
        check(None, "", Ok((None, None, None)));
        check(Some("scram:aaaa,bbbb,cccc,4096"), "", Err(length));
        check(None, &element("SCRAM-SHA-1", 32, 1), Err(length));
        check(None, &element("SCRAM-SHA-256", 20, 2), Err(length));
        check(
            None,
            &element("SCRAM-SHA-512", 32, 1),
            Err("the only keys are for SCRAM-SHA-512, which this server does not support"),
        );
    }
}

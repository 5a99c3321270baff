//! Accessors for LDAP entries. Attribute names are case-insensitive.

use data_encoding::HEXLOWER_PERMISSIVE;
use jiff::Timestamp;
use ldap3::SearchEntry;

use crate::Identity;

/// Attributes that hold an entry's stable ID, as defined by Active Directory, 389 Directory Server and RFC 4530
/// respectively. The first one present is used. The vendor attributes come first, so that IDs do not change when a
/// server upgrade adds `entryUUID` to existing entries.
pub(super) const ID_ATTRIBUTES: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];

/// Account status attributes used by Active Directory, 389 Directory Server, OpenLDAP and Unix shadow accounts.
pub(super) const STATUS_ATTRIBUTES: [&str; 5] = [
    "userAccountControl",
    "accountExpires",
    "nsAccountLock",
    "pwdAccountLockedTime",
    "shadowExpire",
];

/// Password change timestamps used by Active Directory, OpenLDAP password policies, 389 Directory Server and FreeIPA,
/// followed by fallbacks that change whenever the entry does.
pub(super) const PASSWORD_VERSION_ATTRIBUTES: [&str; 6] = [
    "pwdLastSet",
    "pwdChangedTime",
    "pwdUpdateTime",
    "krbLastPwdChange",
    "entryCSN",
    "modifyTimestamp",
];
/// Number of leading [`PASSWORD_VERSION_ATTRIBUTES`] attributes that change only with the password.
pub(super) const PASSWORD_SPECIFIC_COUNT: usize = 4;

/// Attributes for [`is_built_in`].
pub(super) const TYPE_ATTRIBUTES: [&str; 2] = ["objectClass", "isCriticalSystemObject"];

/// Returns the string values of an attribute.
pub(super) fn values<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    let found = entry
        .attrs
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(attribute));
    found.map_or(&[][..], |(_, values)| values.as_slice())
}

/// Returns an attribute's first value, or an empty string if there is none.
pub(super) fn value<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a str {
    values(entry, attribute).first().map_or("", String::as_str)
}

/// Returns the first non-empty value among `attributes`, or an empty string if there is none.
pub(super) fn first_value<'a>(entry: &'a SearchEntry, attributes: &[impl AsRef<str>]) -> &'a str {
    let mut all = attributes.iter().map(|attribute| value(entry, attribute.as_ref()));
    all.find(|value| !value.is_empty()).unwrap_or_default()
}

/// Returns the first value of a binary attribute.
pub(super) fn bytes(entry: &SearchEntry, attribute: &str) -> Option<Vec<u8>> {
    let binary = entry.bin_attrs.iter();
    let mut binary = binary.filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
    binary.next().and_then(|(_, values)| values.first().cloned())
}

/// Returns an entry's first stable ID, hex-encoded. `ldap3` returns a binary GUID as text if it happens to be valid
/// UTF-8.
pub(super) fn identity(entry: &SearchEntry) -> Identity {
    let id = ID_ATTRIBUTES
        .iter()
        .map(|attribute| bytes(entry, attribute).unwrap_or_else(|| value(entry, attribute).as_bytes().to_vec()))
        .find(|id| !id.is_empty());
    id.map_or(Identity::Name, |id| Identity::Id(HEXLOWER_PERMISSIVE.encode(&id)))
}

/// Moves the values of an attribute such as `member;range=0-1499` to `members`. Returns whether more follow.
pub(super) fn take_range(entry: &mut SearchEntry, members: &mut Vec<String>) -> bool {
    let mut ranges = entry
        .attrs
        .iter_mut()
        .filter(|(name, _)| name.to_lowercase().starts_with("member;range="));
    ranges.any(|(name, values)| {
        members.append(values);
        !name.ends_with('*')
    })
}

/// Returns whether an entry is an Active Directory built-in group or computer account. Computers also have the `person`
/// object class.
pub(super) fn is_built_in(entry: &SearchEntry) -> bool {
    let has_class = |class: &str| {
        values(entry, TYPE_ATTRIBUTES[0])
            .iter()
            .any(|candidate| candidate.eq_ignore_ascii_case(class))
    };
    has_class("computer") || (value(entry, TYPE_ATTRIBUTES[1]) == "TRUE" && !has_class("person"))
}

/// Returns whether the account has expired or been disabled by a directory administrator.
pub(super) fn is_disabled(entry: &SearchEntry, now: Timestamp) -> bool {
    /// The `ACCOUNTDISABLE` flag in `userAccountControl`.
    const DISABLED: u32 = 0x2;
    /// Marks a permanent lock. Other values are temporary lockouts after wrong passwords.
    const LOCKED_PERMANENTLY: &str = "000001010000Z";
    /// Active Directory timestamps count 100 ns intervals since 1601.
    const UNIX_EPOCH_OFFSET_SECS: i64 = 11_644_473_600;
    let [control, expires, lock, locked_since, last_day] = STATUS_ATTRIBUTES.map(|attribute| value(entry, attribute));
    let positive = |text: &str| text.parse::<i64>().ok().filter(|number| *number > 0);
    control.parse::<u32>().is_ok_and(|control| control & DISABLED != 0)
        || positive(expires).is_some_and(|time| time / 10_000_000 - UNIX_EPOCH_OFFSET_SECS <= now.as_second())
        || lock.eq_ignore_ascii_case("true")
        || locked_since == LOCKED_PERMANENTLY
        || positive(last_day).is_some_and(|day| day <= now.as_second() / base::settings::DAY)
}

/// Normalizes a DN for comparison, since servers differ in case, whitespace and escaping (RFC 4514 §2.4).
pub(super) fn normalize_dn(dn: &str) -> String {
    // Unescape the DN, and replace its separators with NUL to keep them distinct from escaped commas and the like.
    let mut unescaped = Vec::with_capacity(dn.len());
    let mut rest = dn.as_bytes();
    while let [first, after @ ..] = rest {
        let (byte, length) = match (first, after) {
            (b'\\', [next, ..]) => {
                let hex = after
                    .get(..2)
                    .and_then(|digits| HEXLOWER_PERMISSIVE.decode(digits).ok());
                hex.map_or((*next, 2), |bytes| (bytes[0], 3))
            }
            (b',' | b'=' | b'+', _) => (0, 1),
            _ => (*first, 1),
        };
        unescaped.push(byte);
        rest = &rest[length..];
    }
    let unescaped = String::from_utf8_lossy(&unescaped).to_lowercase();
    unescaped.split('\0').map(str::trim).collect::<Vec<_>>().join("\0")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in super::super) fn entry(dn: &str, attributes: &[(&str, &str)]) -> SearchEntry {
        let attributes = attributes
            .iter()
            .map(|&(name, value)| (name.to_owned(), vec![value.to_owned()]));
        SearchEntry {
            dn: dn.to_owned(),
            attrs: attributes.collect(),
            bin_attrs: std::collections::HashMap::new(),
        }
    }

    #[test]
    fn disabled_status_is_detected_for_each_vendor() {
        let now = Timestamp::constant(1_764_266_400, 0);
        for (attribute, value, expected) in [
            ("userAccountControl", "512", false),
            ("userAccountControl", "514", true),
            ("useraccountcontrol", "66050", true),
            ("accountExpires", "134087400000000000", true),
            ("accountExpires", "134087400010000000", false),
            ("accountExpires", "9223372036854775807", false),
            ("accountExpires", "0", false),
            ("nsAccountLock", "TRUE", true),
            ("nsAccountLock", "false", false),
            ("pwdAccountLockedTime", "000001010000Z", true),
            ("pwdAccountLockedTime", "20261128120000Z", false),
            ("shadowExpire", "1", true),
            ("shadowExpire", "-1", false),
            ("description", "disabled", false),
        ] {
            assert_eq!(
                is_disabled(&entry("", &[(attribute, value)]), now),
                expected,
                "{attribute}={value}"
            );
        }
    }

    #[test]
    fn binary_guid_is_used_as_identity() {
        let mut user = entry("cn=kim", &[]);
        assert_eq!(identity(&user), Identity::Name);
        user.bin_attrs.insert("objectguid".to_owned(), vec![vec![0xff, 0]]);
        assert_eq!(identity(&user), Identity::from_id("ff00"));
    }

    #[test]
    fn equivalent_dns_normalize_identically() {
        for (one, other, is_same) in [
            ("cn=admins,dc=org", "CN = Admins, DC=org", true),
            (r"cn=Smith\, Mary,dc=org", r"cn=Smith\2C Mary,dc=org", true),
            ("cn=Zoë", r"cn=zo\C3\AB", true),
            (r"cn=a\,ou\=b,dc=org", "cn=a,ou=b,dc=org", false),
        ] {
            assert_eq!(normalize_dn(one) == normalize_dn(other), is_same, "{one}");
        }
    }
}

//! Entries of a directory. Names of attributes are compared in any case.

use jiff::Timestamp;
use std::ops::Range;

use ldap3::SearchEntry;
use protocol::xep::datetime;

/// Attributes that say whether an account is disabled: of Active Directory, 389 Directory Server and OpenLDAP.
pub(crate) const STATUS: [&str; 3] = ["userAccountControl", "nsAccountLock", "pwdAccountLockedTime"];

/// Attributes with the time at which the password was changed: of Active Directory, OpenLDAP with password policies, 389
/// Directory Server and FreeIPA. Without them, any change of the entry counts.
pub(crate) const PASSWORD_CHANGED: [&str; 5] = [
    "pwdLastSet",
    "pwdChangedTime",
    "pwdUpdateTime",
    "krbLastPwdChange",
    "modifyTimestamp",
];

/// Values of an attribute that are text.
pub(crate) fn values<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    let found = entry
        .attrs
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(attribute));
    found.map_or(&[][..], |(_, values)| values.as_slice())
}

/// The first value of an attribute; empty if there is none.
pub(crate) fn value<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a str {
    values(entry, attribute).first().map_or("", String::as_str)
}

/// The first value of an attribute with binary data.
pub(crate) fn bytes(entry: &SearchEntry, attribute: &str) -> Option<Vec<u8>> {
    let binary = entry.bin_attrs.iter();
    let mut binary = binary.filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
    binary.next().and_then(|(_, values)| values.first().cloned())
}

/// Whether an administrator of the directory has disabled the account.
pub(crate) fn is_disabled(entry: &SearchEntry) -> bool {
    /// `ACCOUNTDISABLE`
    const DISABLED: u32 = 0x2;
    /// A lock without end. Other times are short locks after wrong passwords.
    const LOCKED_FOR_EVER: &str = "000001010000Z";
    let [control, lock, locked_since] = STATUS.map(|attribute| value(entry, attribute));
    control.parse::<u32>().is_ok_and(|control| control & DISABLED != 0)
        || lock.eq_ignore_ascii_case("true")
        || locked_since == LOCKED_FOR_EVER
}

/// Time at which the password was changed, if the entry has it. It is rounded up to a second.
pub(crate) fn password_changed_at(entry: &SearchEntry) -> Option<Timestamp> {
    const SECOND: i64 = 1_000_000;
    let mut times = PASSWORD_CHANGED.into_iter().map(|attribute| value(entry, attribute));
    let time = times.find(|time| !time.is_empty())?;
    let micros = filetime(time).or_else(|| generalized_time(time))?;
    Some(
        Timestamp::from_microsecond(micros.saturating_add(SECOND)).unwrap_or(if micros < 0 {
            Timestamp::MIN
        } else {
            Timestamp::MAX
        }),
    )
}

/// Time of Active Directory: 100 ns since 1601. With 0, the user has to choose a new password first.
fn filetime(text: &str) -> Option<i64> {
    const UNTIL_1970: i64 = 11_644_473_600_000_000;
    match text.parse::<i64>().ok()? {
        0 => Some(i64::MAX),
        time => Some(time / 10 - UNTIL_1970),
    }
}

/// Time in UTC as other servers write it: `20261128120000Z` (RFC 4517 §3.3.13).
fn generalized_time(text: &str) -> Option<i64> {
    let part = |range: Range<usize>| text.get(range).unwrap_or_default();
    let [year, month, day, hour, minute, second] = [0..4, 4..6, 6..8, 8..10, 10..12, 12..14].map(part);
    let time = datetime::parse(&format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z"))?;
    Some(time.as_microsecond())
}

/// DN in a form for comparisons. Servers differ in the case of letters and in spaces.
pub(crate) fn comparable_dn(dn: &str) -> String {
    let parts: Vec<&str> = dn.split(',').map(str::trim).collect();
    parts.join(",").to_lowercase()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn entry(attribute: &str, value: &str) -> SearchEntry {
        SearchEntry {
            dn: "uid=juliet,dc=example,dc=org".to_owned(),
            attrs: HashMap::from([(attribute.to_owned(), vec![value.to_owned()])]),
            bin_attrs: HashMap::new(),
        }
    }

    #[test]
    fn accounts_are_disabled_as_each_server_says_it() {
        for (attribute, value, expected) in [
            ("userAccountControl", "512", false),
            ("userAccountControl", "514", true),
            ("useraccountcontrol", "66050", true),
            ("nsAccountLock", "TRUE", true),
            ("nsAccountLock", "false", false),
            ("pwdAccountLockedTime", "000001010000Z", true),
            ("pwdAccountLockedTime", "20261128120000Z", false),
            ("description", "disabled", false),
        ] {
            assert_eq!(is_disabled(&entry(attribute, value)), expected, "{attribute}={value}");
        }
    }

    #[test]
    fn the_last_change_of_a_password_is_read_as_each_server_writes_it() {
        for (attribute, value, expected) in [
            ("pwdLastSet", "134087400000000000", Some(1_764_266_401_000_000)),
            ("pwdLastSet", "0", Some(Timestamp::MAX.as_microsecond())),
            ("pwdChangedTime", "20251127180000Z", Some(1_764_266_401_000_000)),
            ("krblastpwdchange", "20251127180000.5Z", Some(1_764_266_401_000_000)),
            ("modifyTimestamp", "yesterday", None),
            ("description", "20251127180000Z", None),
        ] {
            let changed_at = password_changed_at(&entry(attribute, value)).map(Timestamp::as_microsecond);
            assert_eq!(changed_at, expected, "{attribute}={value}");
        }
    }

    #[test]
    fn the_same_dn_can_be_written_in_several_ways() {
        let expected = "cn=admins,dc=example,dc=org";
        for dn in ["cn=admins,dc=example,dc=org", "CN=Admins, DC=example, DC=org"] {
            assert_eq!(comparable_dn(dn), expected);
        }
    }
}

//! Policy for user-chosen passwords. Imported passwords are exempt.

use base::settings::{Check, Properties, StaticText};
use std::sync::Arc;

use crate::{Authenticator, PasswordError};

/// Rules for new passwords.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct PasswordRules {
    /// New passwords with fewer characters than this are rejected.
    #[property("passwords.min_length", "Minimum password length", range = 1..=100)]
    #[effects(none)]
    #[default(8)]
    pub min_length: usize,
    /// New administrator passwords must have at least this many characters. They also must not be a blocklisted
    /// password with digits or symbols added to either end.
    #[property("passwords.admin_min_length", "Minimum password length for administrators", range = 8..=100)]
    #[effects(PersistentAccess)]
    #[default(12)]
    pub admin_min_length: usize,
    /// These passwords cannot be chosen, regardless of case. The default list contains the most common passwords.
    #[property("passwords.blocklist", "Password blocklist", list = PASSWORDS)]
    #[effects(none)]
    #[default(COMMON.map(str::to_owned).into())]
    pub blocklist: Vec<String>,
}

/// The most common passwords that meet the default minimum length, which attackers try first.
const COMMON: [&str; 44] = [
    "00000000",
    "11111111",
    "12341234",
    "12345678",
    "123456789",
    "1234567890",
    "12344321",
    "123123123",
    "1q2w3e4r",
    "1qaz2wsx",
    "87654321",
    "abc12345",
    "abcd1234",
    "admin123",
    "administrator",
    "asdfghjkl",
    "baseball",
    "changeme",
    "computer",
    "football",
    "geheim123",
    "hallo123",
    "iloveyou",
    "internet",
    "letmein1",
    "passw0rd",
    "password",
    "password1",
    "password123",
    "passwort",
    "princess",
    "qwerty12",
    "qwerty123",
    "qwertyui",
    "qwertyuiop",
    "qwertz123",
    "qwertzui",
    "schatzi1",
    "starwars",
    "sunshine",
    "superman",
    "trustno1",
    "welcome1",
    "whatever",
];

impl PasswordRules {
    fn effective_admin_min_length(&self) -> usize {
        self.min_length.max(self.admin_min_length)
    }

    /// Validates a password for the account with localpart `name`. For administrators, the blocklist check also ignores
    /// leading and trailing digits and symbols.
    fn check(&self, name: &str, password: &str, is_administrator: bool) -> Result<(), PasswordError> {
        let min = if is_administrator {
            self.effective_admin_min_length()
        } else {
            self.min_length
        };
        if password.chars().count() < min {
            return Err(PasswordError::TooShort(min));
        }
        let folded = password.to_lowercase();
        let stem = folded.trim_matches(|character: char| !character.is_alphabetic());
        if stem == name {
            return Err(PasswordError::SameAsName);
        }
        let is_blocklisted = |text: &str| self.blocklist.iter().any(|entry| entry.to_lowercase() == text);
        if is_blocklisted(&folded) || is_administrator && is_blocklisted(stem) {
            return Err(PasswordError::Common);
        }
        Ok(())
    }
}

impl Authenticator {
    /// Sets the rules for new passwords. Until this is called, any valid password is allowed.
    pub fn set_password_rules(&self, rules: PasswordRules) {
        self.inner.password_rules.store(Some(Arc::new(rules)));
    }

    /// Returns the minimum length of an administrator password, in characters.
    #[must_use]
    pub fn admin_password_min_length(&self) -> usize {
        match &*self.inner.password_rules.load() {
            Some(rules) => rules.effective_admin_min_length(),
            None => 1,
        }
    }

    /// Validates a new password for the account with localpart `name`.
    ///
    /// # Errors
    /// Fails if the password violates the rules.
    pub fn check_new_password(&self, name: &str, password: &str, is_administrator: bool) -> Result<(), PasswordError> {
        match &*self.inner.password_rules.load() {
            Some(rules) => rules.check(name, password, is_administrator),
            None => Ok(()),
        }
    }
}

const PASSWORDS: Check = Check {
    allowed: StaticText("passwords of up to 100 characters"),
    is_allowed: |text| (1..=100).contains(&text.chars().count()) && !text.contains(char::is_control),
};

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(password: &str, is_administrator: bool) -> String {
        let result = PasswordRules::default().check("juliet", password, is_administrator);
        result.map_or_else(|error| error.to_string(), |()| "allowed".to_owned())
    }

    #[test]
    fn short_and_common_passwords_are_rejected() {
        const SHORT: &str = "the password is too short: it needs at least 8 characters";
        const SHORT_FOR_ADMINISTRATORS: &str = "the password is too short: it needs at least 12 characters";
        const COMMON: &str = "this password is too common and easy to guess; choose another one";
        const NAME: &str = "the password must not be the same as the account name";
        for (password, for_users, for_administrators) in [
            ("", SHORT, SHORT_FOR_ADMINISTRATORS),
            ("a", SHORT, SHORT_FOR_ADMINISTRATORS),
            ("pässwor", SHORT, SHORT_FOR_ADMINISTRATORS),
            ("Password", COMMON, SHORT_FOR_ADMINISTRATORS),
            ("PASSWORD123", COMMON, SHORT_FOR_ADMINISTRATORS),
            ("password-2026", "allowed", COMMON),
            ("juliet-2026!", NAME, NAME),
            ("wherefore", "allowed", SHORT_FOR_ADMINISTRATORS),
            ("wherefore art thou", "allowed", "allowed"),
            // No alphabetic characters.
            ("7391-5528-0046", "allowed", "allowed"),
        ] {
            assert_eq!(verdict(password, false), for_users, "{password:?}");
            assert_eq!(verdict(password, true), for_administrators, "{password:?}");
        }
    }

    #[test]
    fn admin_minimum_is_never_below_user_minimum() {
        let rules = PasswordRules {
            min_length: 20,
            ..PasswordRules::default()
        };
        let result = rules.check("juliet", "wherefore art thou", true);
        assert!(matches!(result, Err(PasswordError::TooShort(20))), "{result:?}");
    }
}

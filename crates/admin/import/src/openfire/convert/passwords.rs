//! Recovers passwords. An `ofUser` row may hold any combination of a plaintext password, an encrypted password and
//! SCRAM-SHA-1 keys.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use i18n::{Text, text};
use protocol::sasl::scram::{DerivedKeys, Hash};

use crate::{
    openfire::{Snapshot, security::Ciphers, tables::Row},
    records::RecordPart,
    xep0227::Keys,
};

/// Name prefixes of the properties that the import must be able to decrypt.
const REQUIRED_PREFIXES: [&str; 4] = ["ldap.", "jdbc", "mail.smtp.", "plugin.restapi."];

/// Decrypts account passwords with the ciphers derived from Openfire's `passwordKey`, if it is set.
pub(super) struct PasswordDecryptor(Option<Ciphers>);

impl PasswordDecryptor {
    pub(super) fn new(snapshot: &Snapshot) -> Self {
        Self(
            snapshot
                .properties
                .get("passwordKey")
                .map(|key| snapshot.security.derive_ciphers(key)),
        )
    }

    /// Returns the user's password, falling back to the SCRAM keys. `scram` holds the user's `ofUserScram` rows (schema
    /// 40 and later).
    ///
    /// # Errors
    /// Returns the reason if neither is available.
    pub(super) fn recover(&self, user: &Row, scram: &[Row]) -> Result<RecordPart, Text> {
        let keys = scram_keys(
            scram
                .iter()
                .find(|row| row.text("mechanism") == "SCRAM-SHA-1")
                .unwrap_or(user),
        );
        let encrypted = user.non_empty("encryptedpassword");
        let password = match encrypted {
            Some(value) => self
                .decrypt(value)
                .find(|password| keys.as_ref().is_none_or(|keys| keys_match(keys, password))),
            None => user.get("plainpassword").map(str::to_owned),
        };

        // A fingerprint that lets a repeated import detect a password change. Plaintext passwords go through key
        // derivation, so that the fingerprint does not make them easy to guess.
        let fingerprint = match (encrypted, &password, &keys) {
            (Some(value), Some(_), _) => value.as_bytes().to_vec(),
            (_, Some(plain), _) => stored_key(plain, user.text("username").as_bytes(), 4096),
            (_, None, Some(keys)) => keys.salt.as_bytes().to_vec(),
            (Some(_), None, None) => {
                return Err(text!(
                    "the password cannot be decrypted: send the user a password reset link"
                ));
            }
            (None, None, None) => {
                return Err(text!(
                    "Openfire has no password for this account: send the user a password reset link"
                ));
            }
        };
        match password {
            Some(password) if password.is_empty() => {
                Err(text!("the password is empty: send the user a password reset link"))
            }
            Some(_) => Ok(RecordPart::Password {
                password,
                keys: None,
                fingerprint,
            }),
            None => Ok(RecordPart::Password {
                password,
                keys,
                fingerprint,
            }),
        }
    }

    fn decrypt(&self, value: &str) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(move |ciphers| ciphers.decrypt(value))
    }
}

/// Returns whether the passwords in `ofUser` are current, rather than left over from before a switch to another
/// authentication provider.
pub(super) fn stored_passwords_are_current(snapshot: &Snapshot) -> bool {
    snapshot.options.stored_passwords || snapshot.properties.uses_default_provider("auth")
}

/// Verifies that Openfire's keys decrypt its data, so that a mismatch is caught before anything is imported.
pub(crate) fn check_decryption_keys(snapshot: &Snapshot) -> Result<(), Text> {
    if snapshot.options.without_key {
        return Ok(());
    }
    let mut undecryptable_names = snapshot.properties.undecryptable.iter();
    if let Some(name) = undecryptable_names.find(|name| REQUIRED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
    {
        return Err(snapshot.security.wrong_key_error(Text::untranslated(name)));
    }

    let passwords = PasswordDecryptor::new(snapshot);
    let mut encrypted = 0;
    let mut decrypted = 0;
    let mut without_scram_keys = 0;
    snapshot.tables.for_each_row("ofuser", |user| {
        if let Some(value) = user.non_empty("encryptedpassword")
            && stored_passwords_are_current(snapshot)
        {
            encrypted += 1;
            decrypted += u64::from(passwords.decrypt(value).next().is_some());
            without_scram_keys +=
                u64::from(scram_keys(&user).is_none() && snapshot.tables.row_count("ofuserscram") == 0);
        }
        Ok(())
    })?;

    // A wrong key still appears to decrypt one value in several thousand by chance, so the key counts as wrong if it
    // decrypts at most one password in 1,000. This is tolerated only if there is no security.xml and the affected
    // accounts have SCRAM keys to fall back on.
    match decrypted * 1000 <= encrypted && encrypted > 0 && (without_scram_keys > 0 || snapshot.security.has_file()) {
        true => Err(snapshot.security.wrong_key_error(text!("the passwords"))),
        false => Ok(()),
    }
}

fn scram_keys(row: &Row) -> Option<Keys> {
    let keys = Keys {
        salt: row.non_empty("salt")?.trim().to_owned(),
        iterations: u32::try_from(row.int("iterations")?).ok()?,
        stored_key: row.non_empty("storedkey")?.trim().to_owned(),
        server_key: row.non_empty("serverkey")?.trim().to_owned(),
    };
    // SHA-1 keys are 20 bytes long.
    keys.decode(20).is_ok().then_some(keys)
}

/// Returns whether `keys` were derived from `password`. Openfire does not apply SASLprep.
fn keys_match(keys: &Keys, password: &str) -> bool {
    let salt = STANDARD.decode(&keys.salt).unwrap_or_default();
    STANDARD.encode(stored_key(password, &salt, keys.iterations)) == keys.stored_key
}

fn stored_key(password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    DerivedKeys::from_password(Hash::Sha1, password, salt, iterations)
        .stored_key
        .to_vec()
}

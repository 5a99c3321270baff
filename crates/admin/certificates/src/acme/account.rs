//! Account at a certificate authority (RFC 8555 §7.3).

use std::sync::Arc;

use i18n::text;
use instant_acme::{AccountCredentials, ExternalAccountKey};
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};

use super::{Failure, client::Client};
use crate::binding_key;

/// An existing account, ready to order certificates.
pub(super) struct Account {
    pub(super) account: instant_acme::Account,
    pub(super) client: Client,
}

/// Parameters of a new account. Creating it accepts the authority's terms of service.
pub(super) struct NewAccount<'a> {
    /// URL of the authority's ACME directory.
    pub(super) directory: &'a str,
    /// Mail address for notices from the authority; may be empty.
    pub(super) contact: &'a str,
    /// External account binding, if the authority requires one.
    pub(super) binding: Option<ExternalAccountBinding>,
}

/// External account binding (§7.3.4): links the new account to an existing customer account at the authority.
pub(super) struct ExternalAccountBinding {
    id: String,
    key: Vec<u8>,
}

/// Stored form of an account: its credentials and the contact last sent to the authority.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    contact: String,
    credentials: AccountCredentials,
}

impl ExternalAccountBinding {
    /// Parses the key ID and the base64url key that the authority issued. `None` if the key is not valid.
    pub(super) fn parse(id: &str, key: &str) -> Option<Self> {
        binding_key(key).map(|key| Self { id: id.to_owned(), key })
    }
}

impl Account {
    /// Creates an account. Also returns its credentials, which must be stored secretly.
    ///
    /// # Errors
    /// If the authority refuses.
    pub(super) async fn create(new: NewAccount<'_>, tls: Arc<ClientConfig>) -> Result<(Self, Vec<u8>), Failure> {
        let client = Client::new(tls);
        let address = mail(new.contact);
        let contact: Vec<&str> = address.iter().map(String::as_str).collect();
        let request = instant_acme::NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let binding = new
            .binding
            .map(|binding| ExternalAccountKey::new(binding.id, &binding.key));
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let made = builder
            .create(&request, new.directory.to_owned(), binding.as_ref())
            .await;
        let (account, credentials) = made.map_err(|error| client.failure(error))?;
        let kept = StoredAccount {
            contact: new.contact.to_owned(),
            credentials,
        };
        let kept = serde_json::to_vec(&kept).map_err(|error| Failure::new(error.to_string()))?;
        Ok((Self { account, client }, kept))
    }

    /// Opens an account from stored credentials. If `contact` has changed, updates it at the authority and returns new
    /// credentials to store.
    ///
    /// # Errors
    /// If the authority does not answer or no longer knows the account.
    pub(super) async fn restore(
        kept: &[u8],
        contact: &str,
        tls: Arc<ClientConfig>,
    ) -> Result<(Self, Option<Vec<u8>>), Failure> {
        let unreadable = |error: serde_json::Error| {
            Failure::translatable(text!("cannot read the account's stored credentials: {error}"))
        };
        let found: StoredAccount = serde_json::from_slice(kept).map_err(unreadable)?;
        let client = Client::new(tls);
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let account = builder.from_credentials(found.credentials).await;
        let account = account.map_err(|error| client.failure(error))?;
        let mut updated = None;
        if found.contact != contact {
            let address = mail(contact);
            let contacts: Vec<&str> = address.iter().map(String::as_str).collect();
            let result = account.update_contacts(&contacts).await;
            result.map_err(|error| client.failure(error))?;
            let found: StoredAccount = serde_json::from_slice(kept).map_err(unreadable)?;
            let kept = StoredAccount {
                contact: contact.to_owned(),
                ..found
            };
            updated = Some(serde_json::to_vec(&kept).map_err(unreadable)?);
        }
        Ok((Self { account, client }, updated))
    }
}

impl Client {
    /// Converts an error and adds the `Retry-After` of the last response.
    pub(super) fn failure(&self, error: impl Into<Failure>) -> Failure {
        Failure {
            retry_after: self.retry_after(),
            ..error.into()
        }
    }
}

fn mail(contact: &str) -> Option<String> {
    (!contact.is_empty()).then(|| format!("mailto:{contact}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binding_accepts_base64_keys_only() {
        for key in ["AAECAw", "AAECAw==", " AAECAw \n", "-_-_", "+/+/"] {
            assert!(ExternalAccountBinding::parse("kid", key).is_some(), "{key}");
        }
        for key in ["", "=", "A", "a key"] {
            assert!(ExternalAccountBinding::parse("kid", key).is_none(), "{key}");
        }
    }
}

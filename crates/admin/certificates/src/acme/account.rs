//! ACME accounts (RFC 8555 §7.3).

use std::sync::Arc;

use i18n::text;
use instant_acme::{AccountCredentials, ExternalAccountKey};
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};

use super::{Failure, client::Client};
use crate::decode_binding_key;

/// An account registered with the CA, ready to order certificates.
pub(super) struct Account {
    pub(super) account: instant_acme::Account,
    pub(super) client: Client,
}

/// Parameters for registering an account. Registration accepts the CA's terms of service.
pub(super) struct NewAccount<'a> {
    /// The CA's ACME directory URL.
    pub(super) directory: &'a str,
    /// Email address for notices from the CA. May be empty.
    pub(super) contact: &'a str,
    /// External account binding, if the CA requires one.
    pub(super) binding: Option<ExternalAccountBinding>,
}

/// External account binding (§7.3.4), which links the new account to an existing customer account with the CA.
pub(super) struct ExternalAccountBinding {
    id: String,
    key: Vec<u8>,
}

/// Persisted account state: the credentials and the contact last sent to the CA.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    contact: String,
    credentials: AccountCredentials,
}

impl ExternalAccountBinding {
    /// Parses the key ID and base64url key issued by the CA. Returns `None` if the key is invalid.
    pub(super) fn parse(id: &str, key: &str) -> Option<Self> {
        decode_binding_key(key).map(|key| Self { id: id.to_owned(), key })
    }
}

impl Account {
    /// Registers an account and returns it with its serialized credentials, which must be kept secret.
    ///
    /// # Errors
    /// Fails if the CA rejects the registration.
    pub(super) async fn create(params: NewAccount<'_>, tls: Arc<ClientConfig>) -> Result<(Self, Vec<u8>), Failure> {
        let client = Client::new(tls);
        let address = mailto_uri(params.contact);
        let contact: Vec<&str> = address.iter().map(String::as_str).collect();
        let request = instant_acme::NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let binding = params
            .binding
            .map(|binding| ExternalAccountKey::new(binding.id, &binding.key));
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let created = builder
            .create(&request, params.directory.to_owned(), binding.as_ref())
            .await;
        let (account, credentials) = created.map_err(|error| client.failure(error))?;

        let stored = StoredAccount {
            contact: params.contact.to_owned(),
            credentials,
        };
        let stored = serde_json::to_vec(&stored).map_err(|error| Failure::new(error.to_string()))?;
        Ok((Self { account, client }, stored))
    }

    /// Opens an account from stored credentials. If `contact` has changed, updates it with the CA and also returns the
    /// new serialized state to store.
    ///
    /// # Errors
    /// Fails if the CA is unreachable or no longer recognizes the account.
    pub(super) async fn restore(
        stored: &[u8],
        contact: &str,
        tls: Arc<ClientConfig>,
    ) -> Result<(Self, Option<Vec<u8>>), Failure> {
        let json_error = |error: serde_json::Error| {
            Failure::translatable(text!("cannot read the account's stored credentials: {error}"))
        };
        let parsed: StoredAccount = serde_json::from_slice(stored).map_err(json_error)?;
        let client = Client::new(tls);
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let account = builder.from_credentials(parsed.credentials).await;
        let account = account.map_err(|error| client.failure(error))?;

        let mut updated = None;
        if parsed.contact != contact {
            let address = mailto_uri(contact);
            let contacts: Vec<&str> = address.iter().map(String::as_str).collect();
            let result = account.update_contacts(&contacts).await;
            result.map_err(|error| client.failure(error))?;
            let parsed: StoredAccount = serde_json::from_slice(stored).map_err(json_error)?;
            let stored = StoredAccount {
                contact: contact.to_owned(),
                ..parsed
            };
            updated = Some(serde_json::to_vec(&stored).map_err(json_error)?);
        }
        Ok((Self { account, client }, updated))
    }
}

impl Client {
    /// Converts an error, attaching the last response's `Retry-After`.
    pub(super) fn failure(&self, error: impl Into<Failure>) -> Failure {
        Failure {
            retry_after: self.retry_after(),
            ..error.into()
        }
    }
}

fn mailto_uri(contact: &str) -> Option<String> {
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

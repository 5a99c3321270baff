//! Cluster-wide secrets, stored encrypted in the database: certificate private keys and ACME account credentials.

use cluster::secrets::{SealError, SecretCipher};
use i18n::text;
use ops::{OpsError, Services, accounts::Password};
use storage::{CertificateOrigin, Host, Storage, StoredCertificate};

/// Encrypted secret store. Performs no authorization, so any holder can read every key.
#[derive(Clone)]
pub struct Vault {
    storage: Storage,
    cipher: SecretCipher,
}

impl Vault {
    /// Creates a vault that encrypts values with `cipher` before writing them to `storage`.
    #[must_use]
    pub fn new(storage: Storage, cipher: SecretCipher) -> Self {
        Self { storage, cipher }
    }

    pub(crate) fn from_services(services: &Services) -> Self {
        Self::new(services.storage.clone(), services.sealing.clone())
    }

    /// Checks that this node has the encryption key or can create one.
    ///
    /// # Errors
    /// Fails with recovery instructions if the key is missing, or on a database error.
    #[crate::boxed]
    pub async fn check_key(&self) -> Result<(), OpsError> {
        Ok(self.cipher.check_can_seal().await?)
    }

    /// Lists the cluster-wide certificates, with their keys still sealed.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn certificates(&self) -> Result<Vec<StoredCertificate>, OpsError> {
        Ok(self.storage.stored_certificates().list().await?)
    }

    /// Decrypts a certificate's PEM private key.
    ///
    /// # Errors
    /// Fails with recovery instructions if the key cannot be decrypted.
    #[crate::boxed]
    pub async fn key(&self, stored: &StoredCertificate) -> Result<Password, OpsError> {
        let key = self
            .cipher
            .open(&certificate_context(&stored.domain), &stored.sealed_key)
            .await?;
        let text = String::from_utf8(key);
        text.map(Password::new)
            .map_err(|_| OpsError::Encryption(text!("the decrypted value is not a key")))
    }

    /// Stores an imported certificate for all current and future nodes. Returns `false` if the host does not exist.
    ///
    /// # Errors
    /// Fails on an encryption or database error.
    pub(crate) async fn store_imported(&self, domain: &str, chain: &str, key: &Password) -> Result<bool, OpsError> {
        let Some(host) = self.storage.hosts().find(domain).await? else {
            return Ok(false);
        };
        let sealed = self
            .cipher
            .seal(&certificate_context(domain), key.reveal().as_bytes())
            .await?;
        let store = self.storage.stored_certificates();
        store.put(host, chain, &sealed, CertificateOrigin::Import).await?;
        Ok(true)
    }

    /// Stores the certificate from a completed order. Returns `false` if another node has since claimed the order.
    ///
    /// # Errors
    /// Fails on an encryption or database error.
    #[crate::boxed]
    pub async fn store_issued(&self, host: &Host, claim: &str, chain: &str, key: &str) -> Result<bool, OpsError> {
        let sealed = self
            .cipher
            .seal(&certificate_context(&host.domain), key.as_bytes())
            .await?;
        Ok(self
            .storage
            .acme()
            .record_success(host.id, claim, chain, &sealed)
            .await?)
    }

    /// Returns the ACME account credentials for `directory`, or `None` if no account is registered yet.
    ///
    /// # Errors
    /// Fails with recovery instructions if the credentials cannot be decrypted.
    #[crate::boxed]
    pub async fn account(&self, directory: &str) -> Result<Option<Vec<u8>>, OpsError> {
        let account = self.storage.acme().account(directory).await?;
        match account.and_then(|account| account.sealed_credentials) {
            Some(sealed) => Ok(Some(self.cipher.open(&account_context(directory), &sealed).await?)),
            None => Ok(None),
        }
    }

    /// Deletes secrets whose encryption key is lost, and returns how many were deleted.
    pub(crate) async fn delete_unreadable(&self) -> Result<usize, OpsError> {
        let mut count = 0;
        for (directory, sealed) in self.storage.acme().credentials().await? {
            if let Err(SealError::Key(_)) = self.cipher.open(&account_context(&directory), &sealed).await {
                self.storage.acme().set_credentials(&directory, None).await?;
                count += 1;
            }
        }

        // Delete certificates last, because that notifies all nodes and triggers new orders.
        for stored in self.certificates().await? {
            if let Err(OpsError::Encryption(_)) = self.key(&stored).await {
                self.storage.stored_certificates().remove(stored.host).await?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Stores ACME account credentials. Pass `None` to clear them when the CA no longer recognizes the account.
    ///
    /// # Errors
    /// Fails on an encryption or database error.
    #[crate::boxed]
    pub async fn store_account(&self, directory: &str, credentials: Option<&[u8]>) -> Result<(), OpsError> {
        let sealed = match credentials {
            Some(credentials) => Some(self.cipher.seal(&account_context(directory), credentials).await?),
            None => None,
        };
        let acme = self.storage.acme();
        acme.set_credentials(directory, sealed.as_deref()).await?;
        Ok(())
    }
}

/// Returns the context that a private key is encrypted under, which ties the ciphertext to its domain.
fn certificate_context(domain: &str) -> String {
    format!("certificate {domain}")
}

fn account_context(directory: &str) -> String {
    format!("acme account {directory}")
}

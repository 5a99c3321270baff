//! Secrets that all servers share: private keys of certificates, and accounts at certificate authorities. They are
//! encrypted in the database.

use cluster::secrets::{SealError, Sealing};
use i18n::text;
use ops::{OpsError, Services, accounts::Password};
use storage::{CertificateOrigin, Host, Storage, StoredCertificate};

/// Encrypted store. It checks no permissions: whoever has it can read all keys.
#[derive(Clone)]
pub struct Vault {
    storage: Storage,
    sealing: Sealing,
}

impl Vault {
    /// Store in this database, with this encryption.
    #[must_use]
    pub fn new(storage: Storage, sealing: Sealing) -> Self {
        Self { storage, sealing }
    }

    pub(crate) fn of(services: &Services) -> Self {
        Self::new(services.storage.clone(), services.sealing.clone())
    }

    /// Checks that this server has the encryption key, or can create one.
    ///
    /// # Errors
    /// If the key is missing (the error says what to do), or the database fails.
    #[crate::boxed]
    pub async fn check_key(&self) -> Result<(), OpsError> {
        Ok(self.sealing.can_seal().await?)
    }

    /// Certificates that all servers share.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn certificates(&self) -> Result<Vec<StoredCertificate>, OpsError> {
        Ok(self.storage.stored_certificates().list().await?)
    }

    /// Private key of a certificate, PEM.
    ///
    /// # Errors
    /// If it cannot be decrypted; the error says what to do.
    #[crate::boxed]
    pub async fn key(&self, kept: &StoredCertificate) -> Result<Password, OpsError> {
        let key = self
            .sealing
            .open(&certificate_context(&kept.domain), &kept.sealed_key)
            .await?;
        let text = String::from_utf8(key);
        text.map(Password::new)
            .map_err(|_| OpsError::Sealed(text!("the decrypted value is not a key")))
    }

    /// Stores an imported certificate for all servers, including those that join later. `false` if there is no such
    /// host.
    ///
    /// # Errors
    /// If it cannot be encrypted, or the database fails.
    pub(crate) async fn put_in(&self, domain: &str, chain: &str, key: &Password) -> Result<bool, OpsError> {
        let Some(host) = self.storage.hosts().find(domain).await? else {
            return Ok(false);
        };
        let sealed = self
            .sealing
            .seal(&certificate_context(domain), key.reveal().as_bytes())
            .await?;
        let kept = self.storage.stored_certificates();
        kept.put(host, chain, &sealed, CertificateOrigin::Import).await?;
        Ok(true)
    }

    /// Stores the certificate of a finished order; `false` if another server has claimed the order since.
    ///
    /// # Errors
    /// If it cannot be encrypted, or the database fails.
    #[crate::boxed]
    pub async fn issued(&self, host: &Host, claim: &str, chain: &str, key: &str) -> Result<bool, OpsError> {
        let sealed = self
            .sealing
            .seal(&certificate_context(&host.domain), key.as_bytes())
            .await?;
        Ok(self.storage.acme().succeed(host.id, claim, chain, &sealed).await?)
    }

    /// Credentials of the account at the authority with this directory; none: no account yet.
    ///
    /// # Errors
    /// If it cannot be decrypted; the error says what to do.
    #[crate::boxed]
    pub async fn account(&self, directory: &str) -> Result<Option<Vec<u8>>, OpsError> {
        let account = self.storage.acme().account(directory).await?;
        match account.and_then(|account| account.sealed_credentials) {
            Some(sealed) => Ok(Some(self.sealing.open(&account_context(directory), &sealed).await?)),
            None => Ok(None),
        }
    }

    /// Deletes secrets that cannot be decrypted because their key is lost. Returns their number.
    pub(crate) async fn forget_unreadable(&self) -> Result<usize, OpsError> {
        let mut count = 0;
        for (directory, sealed) in self.storage.acme().credentials().await? {
            if let Err(SealError::Key(_)) = self.sealing.open(&account_context(&directory), &sealed).await {
                self.storage.acme().keep_credentials(&directory, None).await?;
                count += 1;
            }
        }
        // Certificates last: their removal notifies all servers, which then order new ones.
        for kept in self.certificates().await? {
            if let Err(OpsError::Sealed(_)) = self.key(&kept).await {
                self.storage.stored_certificates().remove(kept.host).await?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Stores the account credentials; none: the authority no longer knows the account.
    ///
    /// # Errors
    /// If it cannot be encrypted, or the database fails.
    #[crate::boxed]
    pub async fn keep_account(&self, directory: &str, credentials: Option<&[u8]>) -> Result<(), OpsError> {
        let sealed = match credentials {
            Some(credentials) => Some(self.sealing.seal(&account_context(directory), credentials).await?),
            None => None,
        };
        let acme = self.storage.acme();
        acme.keep_credentials(directory, sealed.as_deref()).await?;
        Ok(())
    }
}

fn certificate_context(domain: &str) -> String {
    format!("certificate {domain}")
}

fn account_context(directory: &str) -> String {
    format!("acme account {directory}")
}

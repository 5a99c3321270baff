//! Secret properties, whose values are encrypted in the database and always redacted.

use base64::{Engine, engine::general_purpose::STANDARD};
use storage::{NewValue, Redaction, Scope};

use super::{Properties, Property};
use crate::{cluster, operation::prelude::*};
use base::settings::{Definition, Value, is_secret_name};

/// Encrypt a property's value. From then on it is treated as a secret and never shown.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct EncryptProperty {
    /// Property name, as listed.
    pub name: String,
}

impl Operation for EncryptProperty {
    const NAME: &str = "property.encrypt";
    const ROUTE: Route = Route::post("/properties/{name}/encrypt").aliases(NameKind::Property, "name");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = Property;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.name).with_log(|actor, _, name| tracing::info!(%actor, name, "property encrypted")))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        // A node that lacks the encryption key falls back to the property's default. Encrypting can therefore change
        // the effective value, so it has the same effects as setting the property.
        Ok(cx.properties.definition(&self.name)?.effects.contains(&effect))
    }

    async fn run(self, cx: Call<'_>) -> Result<Property, OpsError> {
        let name = cx.properties.unpinned_definition(&self.name)?.name;
        let stored = cx.storage.properties();
        if cluster::is_cluster_wide(name) {
            return Err(OpsError::UnsupportedValue(text!(
                "this property cannot be encrypted: nodes read it before they have the encryption key"
            )));
        }

        // Encrypt the cluster-wide value and every per-node override. Values set later are encrypted as well, until the
        // property has been unset in every scope.
        let mut values = stored.list().await?;
        values.retain(|property| property.name == name);
        if values.is_empty() {
            return Err(OpsError::NothingToEncrypt(name));
        }
        for property in values.iter().filter(|property| !property.is_sealed) {
            let encrypted = cx.properties.encrypt(name, &property.value).await?;
            stored
                .set_all(&property.scope, &[encrypted.to_new_value(name)], &cx.actor.to_string())
                .await?;
        }
        stored.redact_history(name).await?;
        cx.storage.audit().redact_property(name).await?;
        cx.properties.get(name).await
    }
}

impl Command for EncryptProperty {
    fn print(&self, property: &Property) -> Printout {
        property.printout()
    }
}

/// A stored value after decryption. `text` holds the error if decryption failed.
pub(super) struct DecryptedValue {
    pub(super) scope: Scope,
    pub(super) name: String,
    pub(super) text: Result<String, Text>,
    pub(super) is_sealed: bool,
}

/// A value as it is written to the database: Base64-encoded ciphertext if `is_sealed` is set, otherwise plain text.
pub(super) struct StoredValue {
    pub(super) text: String,
    pub(super) is_sealed: bool,
}

impl StoredValue {
    pub(super) fn to_new_value<'a>(&'a self, name: &'a str) -> NewValue<'a> {
        NewValue {
            name,
            value: Some(&self.text),
            is_sealed: self.is_sealed,
            redaction: if self.is_sealed {
                Redaction::Redacted
            } else {
                Redaction::Verbatim
            },
        }
    }
}

impl Properties {
    /// Returns whether a property's value must be redacted.
    pub(super) async fn is_secret(&self, name: &str) -> bool {
        // Treat an unknown property as secret, because its name may be a misspelling of a secret property's name.
        let is_declared_secret = self.catalogue.find(name).is_none_or(|definition| definition.is_secret);
        is_declared_secret || is_secret_name(name) || self.storage.properties().is_sealed(name).await.unwrap_or(true)
    }

    /// Validates a value, redacting it from the error if it may be a secret.
    pub(super) async fn check_value_redacted(
        &self,
        actor: &Actor,
        name: &str,
        text: &str,
    ) -> Result<(&Definition, Value), OpsError> {
        match self.check_value_for_actor(actor, name, text) {
            Err(OpsError::BadValue { name, allowed, .. }) if self.is_secret(name).await => Err(OpsError::BadValue {
                name,
                value: Redaction::MASK.to_owned(),
                allowed,
            }),
            checked => checked,
        }
    }

    /// Converts a value to its stored form and encrypts it if necessary.
    pub(super) async fn to_stored(&self, definition: &Definition, text: &str) -> Result<StoredValue, OpsError> {
        if definition.is_secret || self.storage.properties().is_sealed(definition.name).await? {
            // A form was submitted with the redaction placeholder unchanged.
            if text == Redaction::MASK {
                return Err(OpsError::Placeholder(definition.name));
            }
            return self.encrypt(definition.name, text).await;
        }
        // Likewise, reject a URL that still contains the placeholder.
        if definition.effects.contains(&Effect::Outbound) && text.contains(Redaction::MASK) {
            return Err(OpsError::Placeholder(definition.name));
        }
        Ok(StoredValue {
            text: text.to_owned(),
            is_sealed: false,
        })
    }

    async fn encrypt(&self, name: &str, text: &str) -> Result<StoredValue, OpsError> {
        let sealed = Box::pin(self.cipher.seal(&associated_data(name), text.as_bytes())).await?;
        Ok(StoredValue {
            text: STANDARD.encode(sealed),
            is_sealed: true,
        })
    }

    /// Reads and decrypts all stored values.
    pub(super) async fn load_decrypted(&self) -> Result<Vec<DecryptedValue>, OpsError> {
        let mut all = Vec::new();
        for property in self.storage.properties().list().await? {
            let text = if property.is_sealed {
                match Box::pin(self.decrypt(&property)).await {
                    Err(error @ OpsError::Storage(_)) => return Err(error),
                    decrypted => decrypted.map_err(|error| error.text()),
                }
            } else {
                Ok(property.value)
            };
            all.push(DecryptedValue {
                scope: property.scope,
                name: property.name,
                text,
                is_sealed: property.is_sealed,
            });
        }
        Ok(all)
    }

    async fn decrypt(&self, property: &storage::Property) -> Result<String, OpsError> {
        let corrupt = || OpsError::Encryption(text!("the stored value is corrupt: set it again"));
        let sealed = STANDARD.decode(&property.value).map_err(|_| corrupt())?;
        let text = self.cipher.open(&associated_data(&property.name), &sealed).await?;
        String::from_utf8(text).map_err(|_| corrupt())
    }

    /// Logs a decryption failure once, unless this node is still waiting to receive the encryption key.
    pub(super) fn log_once(&self, name: &str, problem: &Text) {
        if !self.cipher.is_awaiting_key() && self.logged_errors.lock().insert(format!("{name} {problem}")) {
            tracing::error!(name, "{problem}; using the default until then");
        }
    }
}

/// Returns the associated data that binds an encrypted value to its property.
fn associated_data(name: &str) -> String {
    // Use the property's original name, so that values encrypted before it was renamed can still be decrypted.
    format!("property {}", NameKind::Property.original(name))
}

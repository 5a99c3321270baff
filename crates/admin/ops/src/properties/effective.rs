//! Resolves each property's effective value and its source.

use std::collections::HashMap;

use i18n::{Text, text};
use storage::Scope;

use super::{Properties, secrets::DecryptedValue};
use crate::OpsError;
use base::settings::{Definition, Value, Values};

/// Source of an effective value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Default: no value is set.
    Default,
    /// Set for all nodes.
    Cluster,
    /// Set for this node only.
    Node,
    /// Pinned in the configuration, by this file and line or environment variable.
    Pinned(String),
}

/// Effective value of a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The value, not redacted.
    pub value: Value,
    /// Source of the value.
    pub source: Source,
    /// Whether the value must be redacted before it is shown.
    pub is_secret: bool,
    /// Explains why the stored value is being ignored, and how to fix it.
    pub problem: Option<Text>,
}

impl Properties {
    /// Returns the effective values of all properties.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn effective_values(&self) -> Result<HashMap<&'static str, EffectiveValue>, OpsError> {
        // Boxed because the futures of nested operations would otherwise overflow the thread's stack.
        let stored = Box::pin(self.load_decrypted()).await?;
        Ok(self
            .catalogue
            .iter()
            .map(|definition| (definition.name, self.resolve(definition, &stored)))
            .collect())
    }

    /// Returns the effective values without their metadata, for populating each crate's `Settings` struct.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn values(&self) -> Result<Values, OpsError> {
        let values = self.effective_values().await?.into_iter();
        Ok(Values(
            values.map(|(name, effective)| (name, effective.value)).collect(),
        ))
    }

    /// Returns a list property's effective value, for operations that edit individual entries.
    ///
    /// # Errors
    /// Fails if the stored value is unreadable, because writing the list back would lose its entries.
    pub async fn effective_list(&self, name: &str) -> Result<Vec<String>, OpsError> {
        let Some(effective) = self.effective_values().await?.remove(name) else {
            return Ok(Vec::new());
        };
        match effective.problem {
            Some(problem) => Err(OpsError::Rejected(problem)),
            None => Ok(effective.value.as_list().unwrap_or_default().to_vec()),
        }
    }

    /// Picks the effective value. In order of precedence: pinned, per-node, cluster-wide, default.
    fn resolve(&self, definition: &Definition, stored: &[DecryptedValue]) -> EffectiveValue {
        let own_values = || stored.iter().filter(|decrypted| decrypted.name == definition.name);
        let is_secret = definition.is_secret || own_values().any(|decrypted| decrypted.is_sealed);
        let mut problem = None;
        if let Some(pinned) = self.pinned_values.load().get(definition.name) {
            return EffectiveValue {
                value: pinned.value.clone(),
                source: Source::Pinned(pinned.by.clone()),
                is_secret,
                problem,
            };
        }

        let scopes = [
            (Scope::Node(self.node.clone()), Source::Node),
            (Scope::Cluster, Source::Cluster),
        ];
        for (scope, source) in scopes {
            let Some(decrypted) = own_values().find(|decrypted| decrypted.scope == scope) else {
                continue;
            };
            let plaintext = decrypted.text.clone().map_err(OpsError::Encryption);
            match plaintext.and_then(|text| self.parse_value(definition, &text)) {
                Ok(value) => {
                    return EffectiveValue {
                        value,
                        source,
                        is_secret,
                        problem,
                    };
                }
                Err(error @ OpsError::Encryption(_)) => {
                    let message = text!("the stored value cannot be read: {error}");
                    self.log_once(definition.name, &message);
                    problem = problem.or(Some(message));
                }
                Err(_) if is_secret => {
                    tracing::warn!(
                        name = definition.name,
                        "ignoring the stored secret: its value is not allowed"
                    );
                }
                // The value may have been valid in a different version or with a different database type.
                Err(error) => tracing::warn!(name = definition.name, "ignoring the stored value: {error}"),
            }
        }
        EffectiveValue {
            value: definition.default.clone(),
            source: Source::Default,
            is_secret,
            problem,
        }
    }
}

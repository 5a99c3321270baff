//! Properties and extra operations for the Openfire-compatible REST API.
//!
//! The routes are in the `api` crate, and the `logins` crate authenticates callers.

mod accounts;
mod rooms;

use std::net::IpAddr;

use auth::admission::{Denial, EntryPoint};
use base::settings::{Check, Choice, Properties};
use protocol::jid::escaping;
use transport::Network;

use crate::{accounts::Password, operation::prelude::*};

pub use accounts::*;
pub use protocol::Element;
pub use rooms::*;

/// Actor name under which the audit log records Openfire API requests. No API token can have this name, because it
/// contains a space.
pub const OPENFIRE_ACTOR_NAME: &str = "Openfire API";

/// Name of the property that holds the secret key.
pub(crate) const SECRET_PROPERTY: &str = "openfire_api.secret";

/// Properties for the Openfire-compatible REST API.
#[derive(Debug, Clone, Properties)]
#[effects(PersistentAccess, FullControl)]
pub struct OpenfireApiSettings {
    /// Serves /plugins/restapi/v1 on the console's listener, for clients written for Openfire's REST API plugin.
    #[property("openfire_api.enabled", "Enable the Openfire REST API")]
    pub is_enabled: bool,
    /// Selects how API clients authenticate. If set to "secret", a client sends the secret key and can administer one
    /// host. If set to "basic", a client sends an administrator's name and password and acts with that administrator's
    /// role, which works only if the administrator has not enabled two-factor authentication.
    #[property("openfire_api.authentication", "Openfire REST API clients authenticate with")]
    #[default(Authentication::Secret)]
    pub authentication: Authentication,
    /// Clients send this key as the entire Authorization header. It has the same permissions as an API token for one
    /// host. Clients can send an API token instead.
    #[property("openfire_api.secret", "Secret key for the Openfire REST API", text = SINGLE_LINE)]
    pub secret: String,
    /// The host that API requests apply to. Openfire has only one domain, so its API paths do not include a host. If
    /// empty, the first host is used.
    #[property("openfire_api.host", "Host for the Openfire REST API", text = SINGLE_LINE)]
    pub host: String,
    /// Restricts the API to clients in these networks. If empty, any network that can access the console can use the
    /// API.
    #[property("openfire_api.allowed", "Networks allowed to access the Openfire REST API", list = Network::CHECK)]
    pub allowed: Vec<Network>,
}

const SINGLE_LINE: Check = Check {
    allowed: StaticText("a single line of up to 200 characters"),
    is_allowed: |text| text.chars().count() <= 200 && !text.contains(char::is_control),
};

/// Authentication method for Openfire API clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    /// The secret key.
    Secret,
    /// HTTP basic authentication (RFC 7617).
    Basic,
}

impl Choice for Authentication {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Secret, "secret", StaticText("the secret key")),
        (Self::Basic, "basic", StaticText("an administrator's password")),
    ];
}

/// The reason an Openfire API request was rejected.
#[derive(Debug)]
pub enum Rejection {
    /// The API is disabled, or not available to the client's network.
    Disabled,
    /// The secret or the password is wrong or missing.
    Unauthorized,
    /// The request came from a browser and used basic authentication, so it may be a cross-site request forgery.
    Browser,
    /// Too many attempts from this IP address.
    Blocked,
    /// The client failed an admission check.
    Denied(Denial),
    /// A database error.
    Failed(OpsError),
}

impl From<Denial> for Rejection {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Busy | Denial::Blocked => Self::Blocked,
            _ => Self::Denied(denial),
        }
    }
}

/// The credential presented with a request.
pub enum Credential<'a> {
    /// The value of the `Authorization` header.
    Header(&'a str),
    /// The secret key in the `/userservice` query string. As in Openfire, it is accepted regardless of the configured
    /// method.
    Secret(&'a str),
}

impl Services {
    /// Returns the Openfire API's settings, with `host` resolved to a domain.
    ///
    /// # Errors
    /// Fails if the API is disabled or not available to this IP address.
    #[crate::boxed]
    pub async fn openfire_api_settings(&self, from: IpAddr) -> Result<OpenfireApiSettings, Rejection> {
        if !self.authenticator.is_network_allowed(EntryPoint::OpenfireToken, from) {
            return Err(Rejection::Disabled);
        }
        // Reading the settings queries the database, so run the admission check first. The returned guard counts this
        // request against the IP address's limit on pending requests.
        let _admission = self.authenticator.begin_admission(EntryPoint::OpenfireToken, from)?;
        let mut settings: OpenfireApiSettings = self.properties.values().await.map_err(Rejection::Failed)?.read();
        if !settings.is_enabled {
            return Err(Rejection::Disabled);
        }
        if settings.host.is_empty() {
            let hosts = self
                .storage
                .hosts()
                .list()
                .await
                .map_err(|error| Rejection::Failed(error.into()))?;
            settings.host = hosts.into_iter().next().map_or_default(|host| host.domain);
        }
        Ok(settings)
    }
}

impl Call<'_> {
    /// Enforces the password policy.
    ///
    /// Clients written for Openfire do not expect passwords to be rejected as too weak. For Openfire API requests, the
    /// policy therefore applies only to administrators' passwords.
    pub(crate) fn check_new_password(
        self,
        name: &str,
        password: &Password,
        is_administrator: bool,
    ) -> Result<(), OpsError> {
        match self.actor {
            Actor::Token { name, .. } if name == OPENFIRE_ACTOR_NAME && !is_administrator => Ok(()),
            _ => Ok(self
                .authenticator
                .check_new_password(name, password.reveal(), is_administrator)?),
        }
    }
}

/// Converts a username to a normalized localpart, applying XEP-0106 escaping where needed.
#[must_use]
pub fn localpart(name: &str) -> String {
    escaping::to_localpart(name).unwrap_or_else(|| escaping::escape(name))
}

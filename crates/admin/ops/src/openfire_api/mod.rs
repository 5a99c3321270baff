//! What the REST paths of Openfire need besides the usual operations. The crate `api` has the paths.
//!
//! | topic | file |
//! |---|---|
//! | settings; the crate `logins` authenticates callers | here |
//! | names, vCards and contacts; values that programs keep | `accounts` |
//! | subjects, history and invitations | `rooms` |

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

/// Name of the caller in the audit log. No API token can have it.
pub const CALLER: &str = "Openfire API";

/// Name of the property with the secret key.
pub(crate) const SECRET_PROPERTY: &str = "openfire_api.secret";

/// Settings of the REST paths of Openfire.
#[derive(Debug, Clone, Properties)]
#[effects(LastingAccess, FullControl)]
pub struct OpenfireApiSettings {
    /// Programs written for Openfire's REST API plugin can use /plugins/restapi/v1 at the console's address.
    #[property("openfire_api.enabled", "Enable the Openfire REST API")]
    pub is_enabled: bool,
    /// With the secret key (secret), a program administers one host. With the name and password of an administrator
    /// (basic), it has that administrator's role. The administrator must not have a second factor.
    #[property("openfire_api.authentication", "Programs for Openfire log in with")]
    #[default(Authentication::Secret)]
    pub authentication: Authentication,
    /// Programs send this key as the entire Authorization header. It has the rights of an API token for one host.
    /// Programs can send an API token instead.
    #[property("openfire_api.secret", "Secret key for the Openfire REST API", text = LINE)]
    pub secret: String,
    /// Openfire has only one domain, so its API paths do not include a host. Empty: the first host.
    #[property("openfire_api.host", "Host for the Openfire REST API", text = LINE)]
    pub host: String,
    /// Empty: all networks that may use the console.
    #[property("openfire_api.allowed", "Networks that may use the Openfire REST API", list = Network::CHECK)]
    pub allowed: Vec<Network>,
}

const LINE: Check = Check {
    allowed: StaticText("single lines of up to 200 characters"),
    is_allowed: |text| text.chars().count() <= 200 && !text.contains(char::is_control),
};

/// The way in which programs prove who they are.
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
        (Self::Basic, "basic", StaticText("the password of an administrator")),
    ];
}

/// Reason why a request is not handled.
#[derive(Debug)]
pub enum Refusal {
    /// The paths are off, or not for this network.
    Off,
    /// The secret or the password is wrong or missing.
    Unauthorized,
    /// A browser sent Basic credentials, possibly on behalf of another site.
    Browser,
    /// The address has tried too often.
    Blocked,
    /// The client was not admitted.
    Denied(Denial),
    /// The database has failed.
    Failed(OpsError),
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Busy | Denial::Blocked => Self::Blocked,
            _ => Self::Denied(denial),
        }
    }
}

/// The proof that a request has.
pub enum Proof<'a> {
    /// The value of the header `Authorization`.
    Header(&'a str),
    /// The secret key in the query of `/userservice`. It counts whatever the setting says, as in Openfire.
    Secret(&'a str),
}

impl Services {
    /// Checks that the paths are on for this address. Returns their settings, with the domain of their host.
    ///
    /// # Errors
    /// If they are not.
    #[crate::boxed]
    pub async fn openfire_api(&self, from: IpAddr) -> Result<OpenfireApiSettings, Refusal> {
        if !self.authenticator.is_network_allowed(EntryPoint::OpenfireToken, from) {
            return Err(Refusal::Off);
        }
        // Reading the settings queries the database, so it counts against the address too.
        let _arrival = self.authenticator.arrive(EntryPoint::OpenfireToken, from)?;
        let mut settings: OpenfireApiSettings = self.properties.values().await.map_err(Refusal::Failed)?.read();
        if !settings.is_enabled {
            return Err(Refusal::Off);
        }
        if settings.host.is_empty() {
            let hosts = self
                .storage
                .hosts()
                .list()
                .await
                .map_err(|error| Refusal::Failed(error.into()))?;
            settings.host = hosts.into_iter().next().map(|host| host.domain).unwrap_or_default();
        }
        Ok(settings)
    }
}

impl Call<'_> {
    /// Applies the rules for new passwords. Programs for Openfire know none, so for them only those for administrators apply.
    pub(crate) fn check_new_password(
        self,
        name: &str,
        password: &Password,
        is_administrator: bool,
    ) -> Result<(), OpsError> {
        match self.actor {
            Actor::Token { name, .. } if name == CALLER && !is_administrator => Ok(()),
            _ => Ok(self
                .authenticator
                .check_new_password(name, password.reveal(), is_administrator)?),
        }
    }
}

/// The normalised localpart for a user name, which may have characters that need the escapes of XEP-0106.
#[must_use]
pub fn localpart(name: &str) -> String {
    escaping::localpart(name).unwrap_or_else(|| escaping::escape(name))
}

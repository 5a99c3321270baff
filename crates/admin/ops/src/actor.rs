//! Authorization for operations: who is calling (`Actor`), which role they have (`Role`), and what an operation
//! requires (`Permission`).

use std::{fmt, net::IpAddr};

use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use protocol::Jid;

use crate::{Effect, Grant, OpsError, integrations::Scope};

/// The user or API client on whose behalf an operation runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Actor {
    /// An OS user with access to the control socket or the database file. Has all permissions, since such a user could
    /// modify the data directly anyway.
    Local {
        /// OS username, for the audit log.
        user: String,
    },
    /// An administrator.
    Account {
        /// Bare JID.
        jid: Jid,
        /// Role of the account.
        role: Role,
        /// IP address, for the audit log.
        address: Option<IpAddr>,
    },
    /// An API client authenticated by a token.
    Token {
        /// Name of the token.
        name: String,
        /// Bare JID of the administrator on whose behalf the token acts.
        jid: Jid,
        /// Role of the token.
        role: Role,
        /// IP address, for the audit log.
        address: Option<IpAddr>,
        /// Expiry time, or `None` if the token never expires.
        expires_at: Option<Timestamp>,
    },
}

/// An actor's permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// All permissions.
    Owner,
    /// Can manage everything that belongs to this host.
    Host(String),
    /// Can read everything but change nothing.
    ReadOnly,
    /// Can only add and remove members of certain groups. Held implicitly by a group's administrators if they have no
    /// other role.
    GroupAdmin,
    /// Can only access its own account. Held implicitly by all other accounts.
    User,
    /// The role of a scoped token, which can only do what its scopes allow.
    Scoped {
        /// The role the token would have without scopes: [`Role::Owner`] or [`Role::Host`].
        base_role: Box<Role>,
        /// The permitted actions.
        scopes: Vec<Scope>,
    },
}

/// The permission that an operation requires, expressed as the roles that may call it. The operation itself then checks
/// which accounts and hosts the actor can access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Any account, including ordinary users.
    AnyAccount,
    /// Any server or host administrator.
    AnyAdmin,
    /// A role that can read the whole server.
    ReadServer,
    /// A role that can modify the whole server or one host.
    Write,
    /// A role that can manage a group's members.
    ManageMembers,
    /// A scoped token, or a role that can modify the whole server or one host. The operation checks the scope itself.
    Scope,
    /// The owner role.
    Owner,
}

impl Permission {
    /// Returns whether `role` meets this requirement.
    #[must_use]
    pub fn allows(self, role: &Role) -> bool {
        match self {
            Self::AnyAccount => !matches!(role, Role::Scoped { .. }),
            Self::Scope => matches!(role, Role::Owner | Role::Host(_) | Role::Scoped { .. }),
            Self::AnyAdmin => matches!(role, Role::Owner | Role::Host(_) | Role::ReadOnly),
            Self::ReadServer => matches!(role, Role::Owner | Role::ReadOnly),
            Self::Write => matches!(role, Role::Owner | Role::Host(_)),
            Self::ManageMembers => matches!(role, Role::Owner | Role::Host(_) | Role::GroupAdmin),
            Self::Owner => matches!(role, Role::Owner),
        }
    }
}

impl Actor {
    /// Returns the actor that scheduled jobs run as.
    #[must_use]
    pub fn server() -> Self {
        Self::Local {
            user: "the server itself".to_owned(),
        }
    }

    /// Builds the actor for an API request that has passed admission control. `grant` holds the administrator's bare
    /// JID and role, and `name` is the token's name.
    pub fn api_client(grant: &Grant<(Jid, Role)>, name: String, expires_at: Option<Timestamp>) -> Self {
        Self::Token {
            name,
            jid: grant.0.clone(),
            role: grant.1.clone(),
            address: Some(grant.address()),
            expires_at,
        }
    }

    /// Checks that the actor's role has the given permission.
    pub(crate) fn require(&self, permission: Permission) -> Result<(), OpsError> {
        match permission.allows(self.role()) {
            true => Ok(()),
            false => Err(self.permission_denied(text!("the server"))),
        }
    }

    /// Checks that the actor can access this host.
    ///
    /// # Errors
    /// Fails if the actor administers a different host, or none at all.
    pub fn require_host(&self, domain: &str) -> Result<(), OpsError> {
        match self.role() {
            Role::Host(own) if own != domain => Err(self.permission_denied(Text::untranslated(domain))),
            Role::GroupAdmin | Role::User | Role::Scoped { .. } => {
                Err(self.permission_denied(Text::untranslated(domain)))
            }
            Role::Owner | Role::Host(_) | Role::ReadOnly => Ok(()),
        }
    }

    /// Returns whether the actor can read this host's data.
    #[must_use]
    pub fn can_access(&self, domain: &str) -> bool {
        self.require_host(domain).is_ok()
    }

    /// Returns the actor's role. Local users are always owners.
    #[must_use]
    pub fn role(&self) -> &Role {
        match self {
            Self::Local { .. } => &Role::Owner,
            Self::Account { role, .. } | Self::Token { role, .. } => role,
        }
    }

    /// Returns the actor's IP address, or `None` for a local user.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Local { .. } => None,
            Self::Account { address, .. } | Self::Token { address, .. } => *address,
        }
    }

    /// Returns when the actor's token expires, if it does.
    pub(crate) fn expires_at(&self) -> Option<Timestamp> {
        match self {
            Self::Local { .. } | Self::Account { .. } => None,
            Self::Token { expires_at, .. } => *expires_at,
        }
    }

    /// Checks that the actor may cause `effect`, a security-relevant consequence such as revealing message content.
    /// Both operations and properties declare their effects, and all of them are checked here.
    pub(crate) fn authorize(&self, effect: Effect) -> Result<(), OpsError> {
        // A scoped token passes this check because it can read only the event feeds that an owner listed in its scopes.
        let may_read = matches!(self.role(), Role::Owner | Role::Scoped { .. });
        let (is_allowed, rejection) = match effect {
            Effect::RevealsContent => (
                may_read,
                self.permission_denied(text!("message content, which requires the owner role")),
            ),
            Effect::RevealsMetadata => (
                may_read,
                self.permission_denied(text!("message metadata, which requires the owner role")),
            ),
            Effect::PersistentAccess => (self.expires_at().is_none(), OpsError::ExpiringToken),
            Effect::FullControl => (
                *self.role() == Role::Owner && !matches!(self, Self::Token { .. }),
                self.permission_denied(text!(
                    "backups, mail, authentication or owner access: an owner must use the console or the command line"
                )),
            ),
            Effect::Outbound => (
                Permission::Write.allows(self.role()),
                self.permission_denied(text!("the server")),
            ),
        };
        is_allowed.then_some(()).ok_or(rejection)
    }

    /// Builds an access-denied error for the resource described by `what`.
    pub fn permission_denied(&self, what: Text) -> OpsError {
        OpsError::PermissionDenied {
            actor: self.to_string(),
            what,
        }
    }
}

impl fmt::Display for Actor {
    /// Formats the actor for the audit log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local { user } => write!(f, "local:{user}"),
            Self::Account { jid, .. } => jid.fmt(f),
            Self::Token { name, jid, .. } => write!(f, "token {name} of {jid}"),
        }
    }
}

impl Translatable for Role {
    fn text(&self) -> Text {
        match self {
            Self::Owner => text!("owner"),
            Self::Host(domain) => text!("administrator of {domain}"),
            Self::ReadOnly => text!("read-only"),
            Self::GroupAdmin => text!("group administrator"),
            Self::User => text!("user"),
            Self::Scoped { scopes, .. } => {
                let scopes: Vec<_> = scopes.iter().map(Scope::to_string).collect();
                text!("only {scopes}", scopes = scopes.join(", "))
            }
        }
    }
}

i18n::impl_display!(Role);

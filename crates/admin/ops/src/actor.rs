//! Actors and their permissions.

use std::{fmt, net::IpAddr};

use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use protocol::Jid;

use crate::{Effect, Grant, OpsError, integrations::Scope};

/// A person or program that requests an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Actor {
    /// A user of this machine with access to the control socket or the database file. Has all permissions, because such
    /// a user could change the data without this server.
    Local {
        /// User name, for the audit log.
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
    /// A program with an API token.
    Token {
        /// Name of the token.
        name: String,
        /// Bare JID of the administrator that the token acts for.
        jid: Jid,
        /// Role of the token.
        role: Role,
        /// IP address, for the audit log.
        address: Option<IpAddr>,
        /// Expiry time; none: never.
        ends_at: Option<Timestamp>,
    },
}

/// Permissions of an actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// All permissions.
    Owner,
    /// Permission for everything that belongs to this host.
    Host(String),
    /// Permission to read everything and change nothing.
    ReadOnly,
    /// Permission to add and remove members of certain groups, and nothing else. Nobody grants this role: an account
    /// without another role has it while it is administrator of a group.
    GroupAdmin,
    /// No permissions beyond the own account. Nobody grants this role: every other account has it.
    User,
    /// Permission for these scopes, and nothing else. A token with scopes has it.
    Program {
        /// The role that the token would have without them: [`Role::Owner`] or [`Role::Host`].
        within: Box<Role>,
        /// The scopes.
        scopes: Vec<Scope>,
    },
}

/// Minimum role for an operation. The operation itself decides which accounts and hosts the actor can access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Any account of the host, also of an ordinary user.
    Account,
    /// Any role of an administrator of the server or a host.
    Login,
    /// A role that can read the whole server.
    Server,
    /// A role that can change the whole server or one host.
    Change,
    /// A role that can change the members of a group.
    Members,
    /// A token with scopes, or a role that can change the whole server or one host. The operation checks the scope.
    Program,
    /// Role of an owner.
    Owner,
}

impl Needs {
    /// Whether this role is sufficient.
    #[must_use]
    pub fn allows(self, role: &Role) -> bool {
        match self {
            Self::Account => !matches!(role, Role::Program { .. }),
            Self::Program => matches!(role, Role::Owner | Role::Host(_) | Role::Program { .. }),
            Self::Login => matches!(role, Role::Owner | Role::Host(_) | Role::ReadOnly),
            Self::Server => matches!(role, Role::Owner | Role::ReadOnly),
            Self::Change => matches!(role, Role::Owner | Role::Host(_)),
            Self::Members => matches!(role, Role::Owner | Role::Host(_) | Role::GroupAdmin),
            Self::Owner => matches!(role, Role::Owner),
        }
    }
}

impl Actor {
    /// The actor of jobs.
    #[must_use]
    pub fn server() -> Self {
        Self::Local {
            user: "the server itself".to_owned(),
        }
    }

    /// The actor of an admitted API request, which acts for this bare JID with this role.
    pub fn program(grant: &Grant<(Jid, Role)>, name: String, ends_at: Option<Timestamp>) -> Self {
        Self::Token {
            name,
            jid: grant.0.clone(),
            role: grant.1.clone(),
            address: Some(grant.address()),
            ends_at,
        }
    }

    /// Checks that the actor has this role.
    pub(crate) fn require(&self, needs: Needs) -> Result<(), OpsError> {
        match needs.allows(self.role()) {
            true => Ok(()),
            false => Err(self.denied(text!("the server"))),
        }
    }

    /// Checks that the actor's role is for this host.
    ///
    /// # Errors
    /// If it is for another host, or for none.
    pub fn require_host(&self, domain: &str) -> Result<(), OpsError> {
        match self.role() {
            Role::Host(own) if own != domain => Err(self.denied(Text::untranslated(domain))),
            Role::GroupAdmin | Role::User | Role::Program { .. } => Err(self.denied(Text::untranslated(domain))),
            Role::Owner | Role::Host(_) | Role::ReadOnly => Ok(()),
        }
    }

    /// Whether the actor may read the data of this host.
    #[must_use]
    pub fn reaches(&self, domain: &str) -> bool {
        self.require_host(domain).is_ok()
    }

    /// Role of the actor.
    #[must_use]
    pub fn role(&self) -> &Role {
        match self {
            Self::Local { .. } => &Role::Owner,
            Self::Account { role, .. } | Self::Token { role, .. } => role,
        }
    }

    /// IP address of the actor; none for users of this machine.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Local { .. } => None,
            Self::Account { address, .. } | Self::Token { address, .. } => *address,
        }
    }

    /// Expiry time of the actor's token.
    pub(crate) fn ends_at(&self) -> Option<Timestamp> {
        match self {
            Self::Local { .. } | Self::Account { .. } => None,
            Self::Token { ends_at, .. } => *ends_at,
        }
    }

    /// Checks that the actor may cause this effect. This is the only policy for operations and properties.
    pub(crate) fn authorize(&self, effect: Effect) -> Result<(), OpsError> {
        // A scoped token reaches only the feeds that an owner has named in its scopes.
        let may_read = matches!(self.role(), Role::Owner | Role::Program { .. });
        let (is_allowed, refusal) = match effect {
            Effect::RevealsContent => (may_read, self.denied(text!("message content, which needs an owner"))),
            Effect::RevealsMetadata => (may_read, self.denied(text!("message metadata, which needs an owner"))),
            Effect::LastingAccess => (self.ends_at().is_none(), OpsError::TokenExpires),
            Effect::FullControl => (
                *self.role() == Role::Owner && !matches!(self, Self::Token { .. }),
                self.denied(text!(
                    "backups, mail, authentication or owner access: an owner must use the console or the command line"
                )),
            ),
            Effect::Outbound => (Needs::Change.allows(self.role()), self.denied(text!("the server"))),
        };
        is_allowed.then_some(()).ok_or(refusal)
    }

    /// The error for an actor who may not access `what`.
    pub fn denied(&self, what: Text) -> OpsError {
        OpsError::Denied {
            actor: self.to_string(),
            what,
        }
    }
}

impl fmt::Display for Actor {
    /// Format of the audit log.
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
            Self::GroupAdmin => text!("administrator of groups"),
            Self::User => text!("user"),
            Self::Program { scopes, .. } => {
                let scopes: Vec<_> = scopes.iter().map(Scope::to_string).collect();
                text!("only {scopes}", scopes = scopes.join(", "))
            }
        }
    }
}

i18n::impl_display!(Role);

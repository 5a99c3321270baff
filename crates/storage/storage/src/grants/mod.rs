//! The revocation policy: which kinds of access end with which event.
//!
//! **Invariant:** an event and its revocations commit together, and every node enforces what the database says.
//!
//! 1. The transaction that causes a [`RevocationEvent`] calls `Transaction::revoke`, which applies
//!    [`GrantKind::after`] to every kind and journals the change.
//! 2. Tokens, cookies and links are looked up on each use, so they stop working with the commit.
//! 3. Each node validates its sessions against [`AccountAccess`](crate::AccountAccess) when the journal names the account.
//! 4. A grant that is created concurrently is checked against its [`Parent`] or login under the account's row lock.

mod parents;
mod restore;
mod revoke;

pub use parents::{ChildGrant, Parent};
pub(crate) use restore::Leavers;
pub(crate) use revoke::{Extent, Holders};

/// Declares an enum together with the list of its variants and their descriptions for the manual.
macro_rules! described {
    ($(#[$attribute:meta])* $name:ident { $($variant:ident = $description:literal,)* }) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = $description] $variant,)*
        }

        impl $name {
            /// Every variant, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// English description for the manual.
            #[must_use]
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $description,)*
                }
            }
        }
    };
}

described! {
    /// A kind of access that an account holds or has created.
    GrantKind {
        Session = "XMPP sessions",
        UnboundStream = "authenticated streams without a resource",
        DetachedSession = "resumable and hibernating sessions",
        PushRegistration = "push registrations",
        FastToken = "FAST tokens",
        DevicePassword = "device passwords",
        WebChatLogin = "web chat logins",
        PortalCookie = "account portal logins",
        ConsoleCookie = "console logins",
        Role = "administrator role",
        ApiToken = "API tokens",
        ScopedToken = "scoped tokens (bots and feed readers)",
        // Kinds are revoked in this order, and `bind_recovery_link` relies on the address preceding the links.
        RecoveryAddress = "recovery address",
        RecoveryConfirmation = "pending recovery address confirmation",
        PasswordLink = "password links for the account",
        IssuedPasswordLink = "password links it created",
        Invitation = "invitations it created",
        Webhook = "webhooks",
        Hook = "policy hooks",
        RoomWebhook = "room webhooks",
    }
}

described! {
    /// A change that takes access away from an account.
    RevocationEvent {
        PasswordChanged = "Password changed (the client that changed it keeps its session and push; a reset by email keeps the recovery address)",
        BackendPasswordChanged = "Password changed in the authentication backend",
        BackendEntryChanged = "Entry changed in a directory that does not record password changes",
        BackendChanged = "Account moved to another backend",
        BackendRemoved = "Backend removed",
        DroppedByBackend = "User removed or disabled in the backend (with stable IDs, the last owner's role and an SSO user's manually granted role remain)",
        IdentityReplaced = "Account relinked to a new backend identity of the same person",
        SignOnEnded = "SSO provider no longer confirms the user (other providers' device passwords remain)",
        DeviceLoggedOut = "Device logged out (affects only that device)",
        LoggedOutEverywhere = "Log out everywhere",
        SecondFactorReset = "Second factor reset",
        RoleGranted = "Role granted",
        RoleReduced = "Role reduced (affects only what the new role could not create)",
        RoleRevoked = "Role revoked",
        TokenRevoked = "API token revoked (affects only that token and what was created with it)",
        Locked = "Account locked, or restored from a backup after its deletion",
        Deleted = "Account deleted",
        HostDisabled = "Host disabled",
    }
}

described! {
    /// What an event does to a grant.
    GrantOutcome {
        End = "Ends",
        Disable = "Disabled until it is saved again",
        Suspend = "Refused until the event is undone",
        Keep = "Remains",
    }
}

impl GrantKind {
    /// The revocation policy. It has no wildcards, so a new kind or event does not compile until it is decided.
    ///
    /// Console logins, API tokens and ad-hoc commands always act with the account's current role.
    #[must_use]
    #[rustfmt::skip]
    pub fn after(self, event: RevocationEvent) -> GrantOutcome {
        use GrantKind::*;
        use GrantOutcome::*;
        use RevocationEvent::*;

        match event {
            PasswordChanged => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | PasswordLink | RecoveryConfirmation => End,
                RecoveryAddress => Disable,
                Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook => Keep,
            },
            BackendPasswordChanged | BackendChanged | BackendRemoved | IdentityReplaced => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | PasswordLink | RecoveryAddress | RecoveryConfirmation => End,
                Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook => Keep,
            },
            // The change may be a new phone number, which must not disconnect anybody.
            BackendEntryChanged => match self {
                FastToken | PortalCookie | ConsoleCookie | PasswordLink => End,
                Session | UnboundStream | DetachedSession | PushRegistration | DevicePassword | WebChatLogin | Role
                | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook
                | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            DroppedByBackend | Deleted => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | RecoveryAddress | RecoveryConfirmation => End,
                Webhook | Hook | RoomWebhook => Disable,
            },
            // After this event and the next, apps that hold another credential reconnect.
            SignOnEnded => match self {
                Session | UnboundStream | DetachedSession | DevicePassword | WebChatLogin | PortalCookie
                | ConsoleCookie => End,
                PushRegistration | FastToken | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            LoggedOutEverywhere => match self {
                Session | UnboundStream | DetachedSession | WebChatLogin | PortalCookie | ConsoleCookie => End,
                PushRegistration | FastToken | DevicePassword | Role | ApiToken | ScopedToken | PasswordLink
                | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress
                | RecoveryConfirmation => Keep,
            },
            DeviceLoggedOut => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword
                | WebChatLogin => End,
                PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            SecondFactorReset => match self {
                ConsoleCookie => End,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink | Invitation
                | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            // Somebody with fewer rights may hold a password link for the account.
            RoleGranted => match self {
                PasswordLink | RecoveryConfirmation => End,
                RecoveryAddress => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation
                | Webhook | Hook | RoomWebhook => Keep,
            },
            RoleReduced => match self {
                PasswordLink | IssuedPasswordLink | Invitation | RecoveryConfirmation => End,
                Webhook | Hook | RoomWebhook | RecoveryAddress => Disable,
                ScopedToken => Suspend,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken => Keep,
            },
            RoleRevoked => match self {
                ConsoleCookie | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation => End,
                Webhook | Hook | RoomWebhook => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | PasswordLink | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            TokenRevoked => match self {
                ApiToken | ScopedToken | IssuedPasswordLink | Invitation => End,
                Webhook | Hook | RoomWebhook => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebChatLogin
                | PortalCookie | ConsoleCookie | Role | PasswordLink | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            Locked => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | PasswordLink | IssuedPasswordLink
                | Invitation | RecoveryConfirmation => End,
                Webhook | Hook | RoomWebhook => Disable,
                FastToken | DevicePassword | WebChatLogin | PortalCookie | ConsoleCookie | ApiToken | ScopedToken
                | RecoveryAddress => Suspend,
                Role => Keep,
            },
            // A disabled host accepts no messages, so its push registrations are idle.
            HostDisabled => match self {
                Session | UnboundStream | DetachedSession | ConsoleCookie | PasswordLink | RecoveryConfirmation => End,
                FastToken | DevicePassword | WebChatLogin | PortalCookie => Suspend,
                PushRegistration | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook
                | RoomWebhook | RecoveryAddress => Keep,
            },
        }
    }
}

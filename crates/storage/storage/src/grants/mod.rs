//! The revocation policy, which defines the kinds of access that each event revokes.
//!
//! A *grant* is anything that gives continued access, such as a session, a token or an invitation link. An *event* is a
//! change that should end some of that access, such as a password change or an account lock.
//!
//! **Invariant:** an event and its revocations commit together, and every node enforces what the database says.
//!
//! 1. The transaction that causes a [`RevocationEvent`] calls `Transaction::revoke`. That applies [`GrantKind::outcome_after`]
//!    to every kind of grant and records the change in the journal, a table that all nodes poll.
//! 2. Tokens, cookies and links are looked up on each use, so they stop working as soon as the transaction commits.
//! 3. Each node revalidates an account's sessions against [`AccountAccess`](crate::AccountAccess) when the account
//!    appears in the journal.
//! 4. A transaction that creates a grant first locks the account's row, and then checks that the login or [`GrantParent`]
//!    that authorized it is still valid. A new grant therefore cannot slip past a concurrent revocation.

mod parents;
mod restore;
mod revoke;

pub use parents::{ChildGrant, GrantParent};
pub(crate) use restore::RevokedAccounts;
pub(crate) use revoke::{GrantHolders, RevocationScope};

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

            /// Returns the English description used in the manual.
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
        WebClientLogin = "web client logins",
        PortalCookie = "account portal logins",
        ConsoleCookie = "admin console logins",
        Role = "administrator role",
        ApiToken = "API tokens",
        ScopedToken = "scoped tokens (bots and feed readers)",
        // Kinds are revoked in this order. `bind_recovery_link` relies on the recovery email address being revoked
        // before the links.
        RecoveryAddress = "recovery email address",
        RecoveryConfirmation = "pending recovery email confirmation",
        PasswordLink = "password reset links for the account",
        IssuedPasswordLink = "password reset links created by the account",
        Invitation = "invitations created by the account",
        Webhook = "webhooks",
        Hook = "policy hooks",
        RoomWebhook = "room webhooks",
    }
}

described! {
    /// A change that takes access away from an account.
    RevocationEvent {
        PasswordChanged = "Password changed (the client that changed it keeps its session and push registration; a reset by email keeps the recovery email address)",
        BackendPasswordChanged = "Password changed in the authentication backend",
        BackendEntryChanged = "Entry changed in a directory that does not record password changes",
        BackendChanged = "Account moved to another backend",
        BackendRemoved = "Backend removed",
        Deprovisioned = "User removed or disabled in the backend (with stable IDs, the last owner's role and an SSO user's manually granted role remain)",
        IdentityReplaced = "Account relinked to a new backend identity for the same user",
        SsoEnded = "SSO provider no longer confirms the user (other providers' device passwords remain)",
        DeviceLoggedOut = "Device logged out (affects only that device)",
        LoggedOutEverywhere = "Log out everywhere",
        SecondFactorReset = "2FA reset",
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
    /// The effect of an event on a grant.
    GrantOutcome {
        Revoke = "Revoked",
        Disable = "Disabled until saved again",
        Suspend = "Suspended while the condition lasts",
        Keep = "Unaffected",
    }
}

impl GrantKind {
    /// Returns the effect of `event` on this kind of grant. The match deliberately has no wildcards, so a new kind or
    /// event does not compile until its policy is defined.
    ///
    /// Console logins, API tokens and ad-hoc commands always act with the account's current role.
    #[must_use]
    #[rustfmt::skip]
    pub fn outcome_after(self, event: RevocationEvent) -> GrantOutcome {
        use GrantKind::*;
        use GrantOutcome::*;
        use RevocationEvent::*;

        match event {
            PasswordChanged => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | PasswordLink | RecoveryConfirmation => Revoke,
                RecoveryAddress => Disable,
                Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook => Keep,
            },
            BackendPasswordChanged | BackendChanged | BackendRemoved | IdentityReplaced => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | PasswordLink | RecoveryAddress | RecoveryConfirmation => Revoke,
                Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook => Keep,
            },
            // The change may be as trivial as a new phone number, which must not disconnect the user.
            BackendEntryChanged => match self {
                FastToken | PortalCookie | ConsoleCookie | PasswordLink => Revoke,
                Session | UnboundStream | DetachedSession | PushRegistration | DevicePassword | WebClientLogin | Role
                | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook
                | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            Deprovisioned | Deleted => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | RecoveryAddress | RecoveryConfirmation => Revoke,
                Webhook | Hook | RoomWebhook => Disable,
            },
            // After `SsoEnded` and `LoggedOutEverywhere`, clients that hold another credential can reconnect.
            SsoEnded => match self {
                Session | UnboundStream | DetachedSession | DevicePassword | WebClientLogin | PortalCookie
                | ConsoleCookie => Revoke,
                PushRegistration | FastToken | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            LoggedOutEverywhere => match self {
                Session | UnboundStream | DetachedSession | WebClientLogin | PortalCookie | ConsoleCookie => Revoke,
                PushRegistration | FastToken | DevicePassword | Role | ApiToken | ScopedToken | PasswordLink
                | IssuedPasswordLink | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress
                | RecoveryConfirmation => Keep,
            },
            DeviceLoggedOut => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword
                | WebClientLogin => Revoke,
                PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink
                | Invitation | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            SecondFactorReset => match self {
                ConsoleCookie => Revoke,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | Role | ApiToken | ScopedToken | PasswordLink | IssuedPasswordLink | Invitation
                | Webhook | Hook | RoomWebhook | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            // A less privileged user may hold a password reset link for the account, and could use it to gain the new
            // role.
            RoleGranted => match self {
                PasswordLink | RecoveryConfirmation => Revoke,
                RecoveryAddress => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation
                | Webhook | Hook | RoomWebhook => Keep,
            },
            RoleReduced => match self {
                PasswordLink | IssuedPasswordLink | Invitation | RecoveryConfirmation => Revoke,
                Webhook | Hook | RoomWebhook | RecoveryAddress => Disable,
                ScopedToken => Suspend,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | Role | ApiToken => Keep,
            },
            RoleRevoked => match self {
                ConsoleCookie | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation => Revoke,
                Webhook | Hook | RoomWebhook => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | PasswordLink | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            TokenRevoked => match self {
                ApiToken | ScopedToken | IssuedPasswordLink | Invitation => Revoke,
                Webhook | Hook | RoomWebhook => Disable,
                Session | UnboundStream | DetachedSession | PushRegistration | FastToken | DevicePassword | WebClientLogin
                | PortalCookie | ConsoleCookie | Role | PasswordLink | RecoveryAddress | RecoveryConfirmation => Keep,
            },
            Locked => match self {
                Session | UnboundStream | DetachedSession | PushRegistration | PasswordLink | IssuedPasswordLink
                | Invitation | RecoveryConfirmation => Revoke,
                Webhook | Hook | RoomWebhook => Disable,
                FastToken | DevicePassword | WebClientLogin | PortalCookie | ConsoleCookie | ApiToken | ScopedToken
                | RecoveryAddress => Suspend,
                Role => Keep,
            },
            // Push registrations can stay, because a disabled host accepts no messages that would trigger them.
            HostDisabled => match self {
                Session | UnboundStream | DetachedSession | ConsoleCookie | PasswordLink | RecoveryConfirmation => Revoke,
                FastToken | DevicePassword | WebClientLogin | PortalCookie => Suspend,
                PushRegistration | Role | ApiToken | ScopedToken | IssuedPasswordLink | Invitation | Webhook | Hook
                | RoomWebhook | RecoveryAddress => Keep,
            },
        }
    }
}

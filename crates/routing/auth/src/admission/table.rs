//! Defines which access checks (*barriers*) apply to each way of gaining access to the server (*entry point*).

use crate::LoginKind;

/// Declares an enum together with `ALL`, so that the list cannot miss a variant.
macro_rules! listed {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];
        }
    };
}

listed! {
    /// A path through which a client can gain access.
    EntryPoint {
        /// A SASL login with any mechanism on any transport, whether it goes on to bind a resource or resume a stream.
        Xmpp,
        /// In-band registration (XEP-0077), with or without an invitation (XEP-0445).
        XmppRegistration,
        /// Password login or password confirmation at the account portal.
        PortalPassword,
        /// SSO at the account portal or the web client.
        PortalSso,
        /// A request with an account portal cookie.
        PortalCookie,
        /// The ticket that carries a console login over to the web client.
        ChatTicket,
        /// Password login or password confirmation at the console.
        ConsolePassword,
        /// SSO at the console.
        ConsoleSso,
        /// A request with a console cookie, including the one that submits the second factor.
        ConsoleCookie,
        /// A REST request with an API token.
        Rest,
        /// An Openfire API request with Basic authentication.
        OpenfirePassword,
        /// An Openfire API request with the secret key.
        OpenfireSecret,
        /// An Openfire API request with an API token in place of the secret key.
        OpenfireToken,
        /// Registration on an invitation page.
        Invitation,
        /// A password reset link.
        PasswordLink,
        /// The confirmation page for a recovery email address. Submitting it also goes through
        /// [`Self::PortalPassword`].
        RecoveryLink,
        /// The setup token of a new server.
        Setup,
        /// The secret URL of a room webhook.
        RoomWebhook,
    }
}

listed! {
    /// A check that can reject a client even if its credential is valid.
    Barrier {
        /// The IP address has too many requests awaiting admission.
        AddressBudget,
        /// The IP address is blocked after failed logins.
        Lockout,
        /// The `c2s.allowed` allowlist.
        UserNetworks,
        /// The `console.allowed` allowlist.
        AdminNetworks,
        /// The `openfire_api.allowed` allowlist.
        OpenfireNetworks,
        /// The account is locked.
        AccountLock,
        /// The host is disabled.
        DisabledHost,
        /// Login rules configured by an administrator.
        Rules,
        /// External policy hooks that can reject a login.
        Hooks,
    }
}

impl EntryPoint {
    /// Returns whether `barrier` applies to this entry point. In the table, `X` means that it does and `O` that it does
    /// not. The notable exemptions are:
    ///
    /// - XMPP needs no per-IP budget, because `c2s` bounds pending logins and serves IP addresses round-robin.
    /// - Cookies, tokens and most links cannot be guessed, so they keep working from a blocked IP address.
    /// - Hooks run once per login, not on every request with a cookie or token.
    /// - Invitations and password links open no session, so users can set up their account from any network.
    pub(super) fn has_barrier(self, barrier: Barrier) -> bool {
        const X: bool = true;
        const O: bool = false;
        #[rustfmt::skip]
        let [budget, lockout, users, admins, openfire, lock, host, rules, hooks] = match self {
            Self::Xmpp             => [O, X, X, O, O, X, X, X, X],
            Self::XmppRegistration => [O, X, X, O, O, O, X, O, O],
            Self::PortalPassword   => [X, X, X, O, O, X, X, X, X],
            Self::PortalSso        => [X, O, X, O, O, X, X, X, X],
            Self::PortalCookie     => [X, O, X, O, O, X, X, X, O],
            Self::ChatTicket       => [X, O, X, O, O, X, X, X, X],
            Self::ConsolePassword  => [X, X, O, X, O, X, X, X, X],
            Self::ConsoleSso       => [X, O, O, X, O, X, X, X, X],
            Self::ConsoleCookie    => [X, O, O, X, O, X, X, X, O],
            Self::Rest             => [X, O, O, X, O, X, O, X, O],
            Self::OpenfirePassword => [X, X, O, X, X, X, X, X, X],
            Self::OpenfireSecret   => [X, X, O, X, X, O, O, O, O],
            Self::OpenfireToken    => [X, O, O, X, X, X, O, X, O],
            Self::Invitation       => [X, X, O, O, O, O, X, O, O],
            Self::PasswordLink     => [X, O, O, O, O, X, X, O, O],
            Self::RecoveryLink     => [X, O, X, O, O, X, X, X, O],
            Self::Setup            => [X, O, O, X, O, O, O, O, O],
            Self::RoomWebhook      => [X, O, O, O, O, O, X, O, O],
        };
        match barrier {
            Barrier::AddressBudget => budget,
            Barrier::Lockout => lockout,
            Barrier::UserNetworks => users,
            Barrier::AdminNetworks => admins,
            Barrier::OpenfireNetworks => openfire,
            Barrier::AccountLock => lock,
            Barrier::DisabledHost => host,
            Barrier::Rules => rules,
            Barrier::Hooks => hooks,
        }
    }

    /// Returns whether this entry point verifies an account password. If so, the password check enforces the `Lockout`
    /// barrier itself, because an account may still log in from a blocked IP address that it has used before.
    pub(super) fn checks_passwords(self) -> bool {
        matches!(
            self,
            Self::Xmpp | Self::PortalPassword | Self::ConsolePassword | Self::OpenfirePassword
        )
    }

    /// Returns the kind that failed logins are counted under, and the name that hooks receive as `entry_point`.
    pub(super) fn kind_and_name(self) -> (LoginKind, &'static str) {
        match self {
            Self::Xmpp | Self::XmppRegistration => (LoginKind::Xmpp, "xmpp"),
            Self::PortalPassword | Self::PortalSso | Self::PortalCookie | Self::ChatTicket | Self::RecoveryLink => {
                (LoginKind::Xmpp, "portal")
            }
            Self::Invitation | Self::PasswordLink => (LoginKind::Xmpp, "link"),
            Self::ConsolePassword | Self::ConsoleSso | Self::ConsoleCookie | Self::Setup => {
                (LoginKind::Console, "console")
            }
            Self::OpenfirePassword => (LoginKind::Console, "api"),
            Self::Rest | Self::OpenfireSecret | Self::OpenfireToken | Self::RoomWebhook => (LoginKind::Api, "api"),
        }
    }
}

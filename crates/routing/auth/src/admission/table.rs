//! Which barrier applies at which entry point.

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
    /// A way to get access.
    EntryPoint {
        /// SASL with any mechanism on any transport. Resource binding and stream resumption both need its grant.
        Xmpp,
        /// In-band registration (XEP-0077), with or without an invitation (XEP-0445).
        XmppRegistration,
        /// Password login or password confirmation at the account portal.
        PortalPassword,
        /// SSO at the account portal or the web chat.
        PortalSso,
        /// A request with an account portal cookie.
        PortalCookie,
        /// The ticket that hands a console login over to the web chat.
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
        /// Registration on the page of an invitation.
        Invitation,
        /// A password reset link.
        PasswordLink,
        /// The page that confirms a recovery address. Submitting it also passes [`Self::PortalPassword`].
        RecoveryLink,
        /// The setup token of a new server.
        Setup,
        /// The secret URL of a room webhook.
        RoomWebhook,
    }
}

listed! {
    /// A reason to refuse a client even if its credential is valid.
    Barrier {
        /// The address has too many requests awaiting admission.
        AddressBudget,
        /// The address is blocked after failed logins.
        Lockout,
        /// `c2s.allowed`.
        UserNetworks,
        /// `console.allowed`.
        AdminNetworks,
        /// `openfire_api.allowed`.
        OpenfireNetworks,
        /// The account is locked.
        AccountLock,
        /// The host is disabled.
        DisabledHost,
        /// Login rules.
        Rules,
        /// Login hooks.
        Hooks,
    }
}

impl EntryPoint {
    /// Whether `barrier` applies here.
    ///
    /// - XMPP needs no address budget: `c2s` bounds pending logins and serves addresses in turn.
    /// - Cookies, tokens and most links cannot be guessed, so they keep working from a blocked address.
    /// - Hooks are called when somebody logs in, not for each request with a cookie or token.
    /// - Invitations and password links open no session, so people can set up their account from any network.
    pub(super) fn has(self, barrier: Barrier) -> bool {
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

    /// Whether the password check enforces the lockout. It exempts accounts that have used the address before.
    pub(super) fn checks_passwords(self) -> bool {
        matches!(
            self,
            Self::Xmpp | Self::PortalPassword | Self::ConsolePassword | Self::OpenfirePassword
        )
    }

    /// The counter for failed logins, and the name that hooks receive as `entry_point`.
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

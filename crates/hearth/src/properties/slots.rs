//! Conversions for settings that are not a plain number, text or list.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use auth::CertificateAccount;
use cluster::discovery::Method;
use component::ComponentSecret;
use data_encoding::HEXLOWER;
use features::{OfflinePolicy, PushText, VcardAudience};
use files::StoreChoice;
use ldap::{BindPasswords, DirectoryList};
use mail::Encryption;
use muc::Creation;
use ops::{SecondFactorRule, Value};
use protocol::{Jid, xep::external_services::ExternalService};
use router::{ConflictPolicy, IqSenders};
use s2s::{DomainName, Route};
use storage::ArchiveRule;
use transport::{Network, TlsVersion};

use crate::setting::{Slot, lists};

/// Openfire's numbers: how often a new session is refused before the old one is closed; −1 means always.
impl Slot for ConflictPolicy {
    fn get(&self) -> Value {
        Value::Int(match self {
            Self::Kick => 0,
            Self::Refuse => -1,
            Self::KickAfter(refusals) => i64::from(*refusals),
        })
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = match value.as_int()? {
            -1 => Self::Refuse,
            0 => Self::Kick,
            refusals => Self::KickAfter(u32::try_from(refusals).ok()?),
        };
        Some(())
    }
}

/// Implements [`Slot`] for an enum with a fixed text for each variant.
macro_rules! choices {
    ($choice:ty { $($word:literal => $variant:ident),+ $(,)? }) => {
        impl Slot for $choice {
            fn get(&self) -> Value {
                Value::Text(match self { $(Self::$variant => $word,)+ }.to_owned())
            }

            fn set(&mut self, value: &Value) -> Option<()> {
                *self = match value.as_text()? {
                    $($word => Self::$variant,)+
                    _ => return None,
                };
                Some(())
            }
        }
    };
}

choices!(TlsVersion { "1.2" => Tls12, "1.3" => Tls13 });

// Openfire's five policies.
choices!(OfflinePolicy {
    "store-or-bounce" => StoreOrBounce,
    "always" => Always,
    "store-or-drop" => StoreOrDrop,
    "bounce" => Bounce,
    "drop" => Drop,
});

choices!(ArchiveRule { "always" => Always, "never" => Never, "roster" => Roster });

choices!(IqSenders { "contacts" => Contacts, "usual" => Usual, "everybody" => Everybody });

choices!(PushText { "none" => None, "placeholder" => Placeholder, "full" => Full });

choices!(VcardAudience { "contacts" => Contacts, "everybody" => Everybody });

choices!(StoreChoice {
    "auto" => Auto,
    "directory" => Directory,
    "database" => Database,
    "s3" => S3,
});

choices!(Creation {
    "everybody" => Everybody,
    "local" => LocalUsers,
    "administrators" => Administrators,
});

choices!(Encryption { "tls" => Tls, "starttls" => StartTls, "none" => None });

choices!(SecondFactorRule { "optional" => Optional, "required" => Required });

choices!(Method {
    "database" => Database,
    "multicast" => Multicast,
    "static" => Static,
    "dns" => Dns,
});

lists!(
    Jid,
    Network,
    IpAddr,
    ExternalService,
    DomainName,
    Route,
    ComponentSecret
);

/// Implements [`Slot`] for types that are printed and parsed as text.
macro_rules! texts {
    ($($text:ty),*) => { $(
        impl Slot for $text {
            fn get(&self) -> Value {
                Value::Text(self.to_string())
            }

            fn set(&mut self, value: &Value) -> Option<()> {
                *self = value.as_text()?.parse().ok()?;
                Some(())
            }
        }
    )* };
}

texts!(Ipv4Addr, SocketAddrV4, BindPasswords, DirectoryList);

/// `<fingerprint>=<account>`, as [`CertificateAccount`] reads it.
impl Slot for Vec<CertificateAccount> {
    fn get(&self) -> Value {
        let text = |mapped: &CertificateAccount| {
            let fingerprint = HEXLOWER.encode(&mapped.fingerprint);
            format!("{fingerprint}={}", mapped.account)
        };
        Value::List(self.iter().map(text).collect())
    }

    fn set(&mut self, value: &Value) -> Option<()> {
        *self = value
            .as_list()?
            .iter()
            .map(|text| text.parse().ok())
            .collect::<Option<_>>()?;
        Some(())
    }
}

//! Sources of accounts: the places where an organisation has its people. The source is the truth: whoever it knows has
//! an account here, with its profile and groups. Hearth never writes to a source.
//!
//! Each host has an ordered list of sources. Hearth's own accounts are one of them. An account belongs to one source,
//! and a source can take a name only from those after it.
//!
//! | topic | module |
//! |---|---|
//! | the trait [`AccountSource`], and its answers | `account_source` |
//! | LDAP, SQL, HTTP, tokens, OpenID Connect | `kinds/` |
//! | parts that kinds share: hashes of passwords, JSON over HTTP, issuers of tokens | `password_hash`, `json_client`, `issuer` |
//! | the stored lists | `settings` |
//! | one source in use: names, limits, outages | `source` |
//! | the sources of all hosts, and who has a name | `registry` |
//! | which identity owns an account, and how an owner changes that | `identity`, `relink` |
//! | logins, and stanzas for people without an account | `logins` |
//! | single sign-on, the later questions to the provider, and roles | `sign_on`, `confirmation`, `roles` |
//! | the regular comparison, its schedule, and its result | `comparison`, `schedule`, `report` |
//! | writing accounts, vCards and groups | `accounts`, `vcard`, `groups` |

mod account_source;
mod accounts;
mod comparison;
mod confirmation;
mod groups;
mod identity;
mod issuer;
mod json_client;
mod kinds;
mod logins;
mod password_hash;
mod redact;
mod registry;
mod relink;
mod report;
mod roles;
mod schedule;
mod settings;
mod sign_on;
mod source;
mod vcard;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use account_source::{AccountSource, Answer, Identity, Listing, Person, Profile, SourceError};
pub use kinds::{KINDS, Kind};
pub use redact::redact_urls;
pub use registry::Sources;
pub use report::{LeftOut, SourceReport};
pub use settings::{Settings, SourceConfig};
pub use sign_on::{Attempt, ProviderName, SignedOn};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&source::REQUESTS, &source::PASSWORDS, &logins::LOOKUPS];

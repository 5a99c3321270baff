//! Accounts in LDAP directories, such as OpenLDAP and Active Directory. The only crate that uses ldap3.
//!
//! A host can have a directory. Its users log in with the passwords that they have there: the server searches for their
//! entry, and then binds as that entry with the password. `auth` decides when it asks a directory; `ops` takes over
//! groups and vCards from it. This crate knows no stanzas, and writes nothing to a directory.
//!
//! | topic | module |
//! |---|---|
//! | settings of a directory, and their text form | `settings` |
//! | all directories, for `auth` and `ops` | `directories` |
//! | requests to one directory | `directory` |
//! | everybody in a directory, and the groups | `snapshot` |
//! | connections, encryption | `connection` |
//! | log of times without an answer | `outage` |
//! | entries and their attributes | `entry` |

mod connection;
mod directories;
mod directory;
mod entry;
mod error;
mod outage;
mod settings;
mod snapshot;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use connection::TlsSource;
pub use directories::Directories;
pub use directory::{Directory, DirectorySample, Profile};
pub use error::DirectoryError;
pub use settings::{BindPasswords, DirectoryList, DirectorySettings, Settings};
pub use snapshot::{DirectoryGroup, Snapshot};

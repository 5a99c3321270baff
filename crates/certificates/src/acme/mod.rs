//! Certificates from authorities by ACME (RFC 8555): ordered and renewed automatically.
//!
//! | to find | look in |
//! |---|---|
//! | the job that orders certificates, on one server of the cluster | `job` |
//! | this server's part in the operations of administrators | `local` |
//! | the page with the answers to challenges | `challenge` |
//! | the protocol: an authority's directory, an account, an order | `directory`, `account`, `order` |
//! | requests with limits; errors | `client`; `failure` |

mod account;
mod challenge;
mod client;
mod directory;
mod failure;
mod job;
mod local;
mod order;

use account::{Account, ExternalAccountBinding, NewAccount};
pub use challenge::{CHALLENGE_LIMITS, challenge_router};
use directory::fetch_directory;
use failure::{Failure, Kind};
pub use job::AcmeJob;
pub use local::AcmeLocal;
use order::Issued;

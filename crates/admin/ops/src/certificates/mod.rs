//! Certificate types used in cluster requests and the server status. The operations live in the `certificates` crate.

mod advice;
mod expiry;
mod info;

pub use self::{advice::*, expiry::*, info::*};

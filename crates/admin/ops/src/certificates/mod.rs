//! Certificate descriptions that cluster requests and the server status carry. The crate `certificates` has the operations.

mod advice;
mod expiry;
mod info;

pub use self::{advice::*, expiry::*, info::*};

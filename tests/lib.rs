//! Tests of complete servers, from the clients' point of view.
//!
//! One test binary per folder. This library has what several of them use.

/// Code shared by the test binaries.
pub mod support {
    pub mod child;
    pub mod markdown;
    pub mod monitoring;
    pub mod namespaces;
    pub mod oidc;
    pub mod process;
    pub mod random;
    pub mod receiver;
    pub mod tools;

    pub use testenv::ports;
}

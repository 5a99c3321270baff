//! End-to-end tests that exercise complete servers from the outside.
//!
//! Each directory builds one test binary. This library holds their shared helpers.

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

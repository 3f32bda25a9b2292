//! Re-exports `trireme-client` under the package name `client`, for manifests that depend on
//! `client = { git = "…" }`.

pub use trireme_client::*;

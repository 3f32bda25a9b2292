//! Java property files, with command-line overrides and a typed [`Reader`] that collects *every* error and
//! warning, so that an operator can fix a file in one pass.
//!
//! Usage has four steps: [`Properties::parse`] a file, apply overrides with [`Properties::set`], read each
//! known property from a [`Reader`], and call [`Reader::finish`]. The properties that were read *are* the
//! list of known properties, so there is no second list to keep in sync. This crate knows no property by
//! name, and opens no files except secret files.

mod duration;
mod endpoint;
mod nearest;
mod networks;
mod notice;
mod path;
mod place;
mod properties;
mod reader;
mod secret;
mod summary;
mod syntax;

pub use duration::parse_duration;
pub use endpoint::{Endpoint, HOST_AND_PORT, is_host_name};
pub use nearest::is_typo_of;
pub use networks::{ADMIN_NETWORKS, CLIENT_NETWORKS, Networks, Standing, parse_range};
pub use notice::{Notice, SettingError, SettingErrors};
pub use place::Place;
pub use properties::{Entry, InvalidPair, Properties};
pub use reader::{EffectiveValue, Reader, Values, Vocabulary};
pub use summary::summarize;
pub use syntax::SyntaxError;

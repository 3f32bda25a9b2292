//! Java property files: read with line numbers, overridden from the command line, and taken apart by a typed
//! [`Reader`] that gathers *every* error and warning, so that an operator mends a file in one go.
//!
//! Four steps: [`Properties::parse`] one file, [`Properties::set`] what the command line says, ask a [`Reader`]
//! for each known name, and [`Reader::finish`]. The names asked for *are* the table of known names: there is no
//! second list that could differ. This crate knows no property by name, and reads no file but those that hold a
//! secret.

mod encoding;
mod endpoint;
mod nearest;
mod notice;
mod path;
mod place;
mod properties;
mod reader;
mod secret;
mod summary;
mod syntax;

pub use endpoint::{Endpoint, HOST_AND_PORT};
pub use notice::{Notice, SettingError, SettingErrors};
pub use place::Place;
pub use properties::{Entry, InvalidPair, Properties};
pub use reader::{EffectiveValue, Reader, Values, Vocabulary};
pub use summary::summarize;
pub use syntax::SyntaxError;

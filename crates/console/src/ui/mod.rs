//! Building blocks for pages: languages, formatting, charts, widgets and the HTML document.

#[macro_use]
mod lang;

pub mod alarm;
pub mod chart;
pub mod condition;
pub mod document;
pub mod format;
pub mod widgets;

pub use lang::Lang;
pub(crate) use lang::cookies;

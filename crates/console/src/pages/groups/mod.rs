//! The pages about consumer groups: the list, one group, and resetting its offsets.

mod details;
pub mod edit;
mod list;
mod lite;
mod members;
mod parts;
mod query;
pub mod reset;

use crate::context::Context;
use crate::page::{Page, PageError};

/// Serves `groups`, `groups?name=`, and the preview of a reset, which also has the parameter `to`.
pub async fn page(cx: &Context) -> Result<Page, PageError> {
    match cx.param("name") {
        Some(name) if cx.param("to").is_some() => reset::preview(cx, name).await,
        Some(name) => details::page(cx, name).await,
        None => list::page(cx).await,
    }
}

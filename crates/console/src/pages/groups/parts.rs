//! How a consumer group's summary is shown, both in the list and on its own page.

use maud::{Markup, html};
use protocol::command::catalog::GroupSummary;

use crate::ui::widgets::{Tone, badge};
use crate::ui::{Lang, format};

/// Labels for what is unusual about a group.
pub fn badges(lang: Lang, group: &GroupSummary) -> Markup {
    html! {
        @if !group.is_enabled { " " (badge(Tone::Warning, lang.pick("disabled", "已禁用"))) }
        @if group.is_broadcasting { " " (badge(Tone::Plain, lang.pick("broadcasting", "广播"))) }
    }
}

/// The number of a group's dead letters, as a link to them.
pub fn dead_letters(group: &GroupSummary) -> Markup {
    html! {
        @if group.dead_letters > 0 {
            a href=(dead_letters_url(&group.name)) { (format::count(group.dead_letters)) }
        } @else { "0" }
    }
}

pub fn dead_letters_url(group: &str) -> String {
    format::url("dlq", &[("group", group)])
}

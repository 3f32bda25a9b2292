//! Fields that several forms share.

use maud::{Markup, html};

use crate::context::Context;
use crate::page::PageError;

/// Remembers the value that a field had when its form was rendered, for [`edited`].
pub fn original(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name={ "old-" (name) } value=(value); }
}

/// A field's value if the visitor changed it. Applying only these keeps an old form from undoing someone else's change.
pub fn edited<'a>(cx: &'a Context, name: &str) -> Option<&'a str> {
    (cx.param(name) != cx.param(&format!("old-{name}"))).then(|| cx.param(name).unwrap_or_default())
}

/// A choice among values with their labels.
pub fn select(label: &str, name: &str, current: &str, choices: &[(&str, &str)]) -> Markup {
    html! {
        (original(name, current))
        label {
            (label)
            select name=(name) { @for (value, text) in choices { option value=(value) selected[*value == current] { (text) } } }
        }
    }
}

/// The fields of a form that deletes `name` once the visitor has typed it.
pub fn deletion(cx: &Context, name: &str, button: &str) -> Markup {
    html! {
        input type="hidden" name="name" value=(name);
        div.fields {
            label.wide {
                (cx.lang.pick("Type the name to confirm", "输入名称以确认"))
                input name="confirm" required autocomplete="off" spellcheck="false";
            }
            button.danger { (button) }
        }
    }
}

/// The field `name`, if the field `confirm` repeats it.
pub fn confirmed_name(cx: &Context) -> Result<&str, PageError> {
    let name = cx.required("name")?;
    if cx.param("confirm") == Some(name) {
        return Ok(name);
    }
    Err(PageError::Invalid(tr!(
        cx.lang,
        "Nothing was changed. To confirm, type the name: {name}",
        "未做任何修改。如需确认，请输入名称：{name}"
    )))
}

//! Yes and no, as metrics have them.

/// A yes or no as a number.
pub(super) fn flag(value: bool) -> u32 {
    u32::from(value)
}

/// A yes or no as a label.
pub(super) fn bool_label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

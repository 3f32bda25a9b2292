//! Booleans as metric values and label values.

/// Converts a boolean to a gauge value.
pub(super) fn flag(value: bool) -> u32 {
    u32::from(value)
}

/// Converts a boolean to a label value.
pub(super) fn bool_label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

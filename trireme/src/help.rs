//! The layout of help texts.

/// A help template that ends with `examples`. clap wraps `after_help`, which breaks commands, but never a
/// template's own text.
pub(crate) fn with_examples(examples: &str) -> String {
    ["{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}\n\n", examples].concat()
}

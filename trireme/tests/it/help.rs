//! The examples in every `--help`.

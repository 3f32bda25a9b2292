//! Usage errors that are found after the command line has been parsed.

/// A mistake in the command line that clap cannot detect. The exit status is 2.
#[derive(Debug)]
pub(crate) struct UsageError(pub(crate) String);

impl UsageError {
    /// Fails with `message` unless the command line `is_valid`.
    pub(crate) fn check(is_valid: bool, message: &str) -> Result<(), Self> {
        if is_valid { Ok(()) } else { Err(Self(message.to_owned())) }
    }
}

impl From<anyhow::Error> for UsageError {
    fn from(error: anyhow::Error) -> Self {
        Self(error.to_string())
    }
}

impl std::fmt::Display for UsageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

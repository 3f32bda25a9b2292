//! Quoting for the commands that messages suggest. The names in them may come from clients.

/// Quotes one word for a POSIX shell.
pub fn shell_quote(word: &str) -> String {
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_stay_unquoted() {
        for (text, word) in [
            ("User:etl", "User:etl"),
            ("Topic:*", "'Topic:*'"),
            ("%DLQ%g", "'%DLQ%g'"),
            ("a|b", "'a|b'"),
            ("a b", "'a b'"),
            ("x'; rm -rf /", r#""x'; rm -rf /""#),
            ("$(id)", "'$(id)'"),
            ("", "''"),
        ] {
            assert_eq!(shell_quote(text), word);
        }
    }
}

//! Standard output and standard error. Clients control much of what the commands print (ids, tags, bodies),
//! so control characters are escaped on a terminal. Pipes and files get the text unchanged.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

/// Writes a line to standard output.
pub(crate) fn print_line(text: &str) -> io::Result<()> {
    write_line(io::stdout().lock(), text)
}

/// Writes a line to standard error.
pub(crate) fn print_error(text: &str) {
    let _ = write_line(io::stderr().lock(), text); // there is nowhere left to report a failure
}

fn write_line(mut stream: impl Write + IsTerminal, text: &str) -> io::Result<()> {
    if stream.is_terminal() { writeln!(stream, "{}", escape(text)) } else { writeln!(stream, "{text}") }
}

/// Replaces characters that a terminal would interpret with JSON escapes, which keeps `--json` output valid.
/// Newlines and tabs are preserved.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let is_bidi_control = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_bidi_control || character.is_control() && !matches!(character, '\n' | '\t') {
            write!(escaped, "\\u{:04x}", u32::from(character)).expect("writing to a string never fails");
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_text_is_kept() {
        assert_eq!(escape("\u{1b}[2J\r\u{7f}\u{9b}\u{202e}"), r"\u001b[2J\u000d\u007f\u009b\u202e");
        assert_eq!(escape("Grüße\t中\n─"), "Grüße\t中\n─");
    }
}

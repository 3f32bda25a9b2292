//! Short error messages. The rest of an S3 error document may repeat the request, with its session token.

use std::error::Error;
use std::io;

const MESSAGE_CHARS_MAX: usize = 300;

pub(crate) fn convert(error: &object_store::Error) -> io::Error {
    let kind = match error {
        object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
        object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => {
            io::ErrorKind::PermissionDenied
        }
        _ => io::ErrorKind::Other,
    };
    let cause = std::iter::successors(error.source(), |cause| (*cause).source()).last().unwrap_or(error);
    io::Error::new(kind, summarize(&cause.to_string()))
}

fn summarize(text: &str) -> String {
    let element = |tag: &str| text.split_once(tag)?.1.split('<').next();
    let summary = match element("<Code>") {
        Some(code) => format!("{code}: {}", element("<Message>").unwrap_or_default()),
        None => text.split('<').next().unwrap_or_default().to_owned(),
    };
    summary
        .trim_end_matches([':', ' ', '.'])
        .chars()
        .filter(|c| !c.is_control())
        .take(MESSAGE_CHARS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_omits_the_token() {
        let text = "400: <Error><Code>ExpiredToken</Code><Message>It has\u{1b} expired.</Message><Token-0>secret</Token-0></Error>";
        assert_eq!(summarize(text), "ExpiredToken: It has expired");
        assert_eq!(summarize("502 Bad Gateway: <html>secret"), "502 Bad Gateway");
    }
}

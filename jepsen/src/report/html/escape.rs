//! HTML escaping.

/// Escapes text for use between tags or in an attribute.
pub fn text(raw: &str) -> String {
    raw.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Like [`text`], but renders spans in backticks as code.
pub fn rich(raw: &str) -> String {
    let parts = text(raw);
    let parts = parts.split('`').enumerate();
    parts.map(|(n, part)| if n % 2 == 1 { format!("<code>{part}</code>") } else { part.to_owned() }).collect()
}

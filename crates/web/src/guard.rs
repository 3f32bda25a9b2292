//! Protection against cross-site request forgery and DNS rebinding.
//!
//! Any web page can make a browser send a request to `127.0.0.1`, and with DNS rebinding the browser even
//! treats it as same-origin. Browsers reveal a request's source in `Origin` and `Sec-Fetch-Site`, which other
//! clients do not send. They also reveal in `Host` which name they used: an IP address is accepted, but a
//! name must be one of ours.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use serde_json::json;

/// The host names that a server accepts, in addition to IP addresses and `localhost`.
pub type AllowedHosts = Arc<Vec<String>>;

/// Middleware that rejects cross-site requests other than a link being followed. Install it with
/// `axum::middleware::from_fn_with_state`.
pub async fn reject_cross_site(State(names): State<AllowedHosts>, request: Request, next: Next) -> Response {
    match refuse_cross_site(&request, &names) {
        None => next.run(request).await,
        Some(refusal) => refusal,
    }
}

/// The refusal of a request that looks cross-site.
pub fn refuse_cross_site(request: &Request, names: &[String]) -> Option<Response> {
    let reason = cross_site_reason(request.method(), request.headers(), names)?;
    Some(crate::json(StatusCode::FORBIDDEN, &json!({"error": reason})))
}

/// Returns why a request looks cross-site, or `None` if it does not.
fn cross_site_reason(method: &Method, headers: &HeaderMap, names: &[String]) -> Option<String> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?").trim());
    // The page that links here cannot read the response, unlike one that fetches or frames it.
    let is_link = matches!(*method, Method::GET | Method::HEAD)
        && (text("sec-fetch-mode"), text("sec-fetch-dest")) == (Some("navigate"), Some("document"));
    let site = text("sec-fetch-site");
    if let Some(site) = site
        && !["same-origin", "none"].contains(&site)
        && !is_link
    {
        return Some(format!("refused: cross-site request (Sec-Fetch-Site: {site})"));
    }
    let host = text(header::HOST.as_str());
    if let Some(origin) = text(header::ORIGIN.as_str()) {
        let origin_host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        // A reverse proxy may have rewritten `Host`. The browser then vouches for the origin, and its name
        // must be one of ours.
        let is_proxied = |origin_host| site == Some("same-origin") && is_allowed_host(origin_host, names);
        if !origin_host.is_some_and(|origin_host| Some(origin_host) == host || is_proxied(origin_host)) {
            return Some(format!("refused: cross-site request (Origin: {origin})"));
        }
    }
    let host = host?;
    (!is_allowed_host(host, names)).then(|| {
        format!(
            "refused: {host:?} is not a name of this server (possible DNS rebinding); use its IP address or one \
             of {names:?}, or add the name to httpNames"
        )
    })
}

/// An IP address is always allowed, since it cannot be rebound.
fn is_allowed_host(host: &str, names: &[String]) -> bool {
    let bare = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((bare, _)) => bare,
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    bare.parse::<IpAddr>().is_ok()
        || bare.eq_ignore_ascii_case("localhost")
        || names.iter().any(|name| name.eq_ignore_ascii_case(bare))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_cross_site_requests_are_rejected() {
        let names = ["broker-0.mq".to_owned()];
        let is_allowed = |pairs: &[(&'static str, &str)]| {
            cross_site_reason(&Method::POST, &headers(pairs), &names).is_none()
        };
        for allowed in [
            &[][..],
            &[("host", "127.0.0.1:30913")],
            &[("host", "[::1]:30913")],
            &[("host", "localhost")],
            &[("host", "localhost:30913"), ("origin", "https://localhost:30913")],
            &[("host", "BROKER-0.mq:10913")],
            &[
                ("host", "127.0.0.1:30913"),
                ("origin", "http://127.0.0.1:30913"),
                ("sec-fetch-site", "same-origin"),
            ],
            &[("host", "10.0.0.7:30913"), ("sec-fetch-site", "none")],
            &[
                ("host", "10.0.0.7:30913"),
                ("origin", "https://broker-0.mq"),
                ("sec-fetch-site", "same-origin"),
            ],
        ] {
            assert!(is_allowed(allowed), "{allowed:?}");
        }
        for rejected in [
            &[("host", "127.0.0.1:30913"), ("origin", "http://evil.example")][..],
            &[("host", "127.0.0.1:30913"), ("origin", "null")],
            &[("host", "127.0.0.1:30913"), ("origin", "http://127.0.0.1:8080")],
            &[("host", "127.0.0.1:30913"), ("sec-fetch-site", "cross-site")],
            &[("host", "127.0.0.1:30913"), ("sec-fetch-site", "same-site")],
            &[("host", "evil.example:30913"), ("origin", "http://evil.example:30913")],
            &[("host", "evil.example:30913")],
            &[
                ("host", "10.0.0.7:30913"),
                ("origin", "https://evil.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            &[("host", "10.0.0.7:30913"), ("origin", "https://broker-0.mq")],
            &[("host", "127.0.0.1.evil.example")],
            &[("origin", "http://127.0.0.1:30913")],
        ] {
            assert!(!is_allowed(rejected), "{rejected:?}");
        }
    }

    #[test]
    fn another_site_may_link_to_a_page_but_not_load_it() {
        for (method, host, mode, dest, is_allowed) in [
            (Method::GET, "localhost", "navigate", "document", true),
            (Method::HEAD, "localhost", "navigate", "document", true),
            (Method::POST, "localhost", "navigate", "document", false),
            (Method::GET, "evil.example", "navigate", "document", false),
            (Method::GET, "localhost", "navigate", "iframe", false),
            (Method::GET, "localhost", "cors", "empty", false),
        ] {
            let pairs = [
                ("host", host),
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-mode", mode),
                ("sec-fetch-dest", dest),
            ];
            assert_eq!(
                cross_site_reason(&method, &headers(&pairs), &[]).is_none(),
                is_allowed,
                "{method} {pairs:?}"
            );
        }
    }
}

//! Protection against cross-site request forgery and DNS rebinding.
//!
//! Any web page can make a browser send a request to `127.0.0.1`, and with DNS rebinding the browser even
//! treats it as same-origin. Browsers reveal a request's source in `Origin` and `Sec-Fetch-Site`, which other
//! clients do not send. They also reveal in `Host` which name they used: an IP address is accepted, but a
//! name must be one of ours.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use serde_json::json;

/// The host names that a server accepts, in addition to IP addresses and `localhost`.
pub type AllowedHosts = Arc<Vec<String>>;

/// Middleware that rejects cross-site requests to routes that change state. Install it with
/// `axum::middleware::from_fn_with_state`.
pub async fn reject_cross_site(State(names): State<AllowedHosts>, request: Request, next: Next) -> Response {
    match cross_site_reason(request.headers(), &names) {
        None => next.run(request).await,
        Some(reason) => crate::json(StatusCode::FORBIDDEN, &json!({"error": reason})),
    }
}

/// Returns why a request looks cross-site, or `None` if it does not.
fn cross_site_reason(headers: &HeaderMap, names: &[String]) -> Option<String> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?").trim());
    if let Some(site) = text("sec-fetch-site")
        && !["same-origin", "none"].contains(&site)
    {
        return Some(format!("refused: cross-site request (Sec-Fetch-Site: {site})"));
    }
    let host = text(header::HOST.as_str());
    if let Some(origin) = text(header::ORIGIN.as_str()) {
        let origin_host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        if origin_host.is_none() || origin_host != host {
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
        let is_allowed =
            |pairs: &[(&'static str, &str)]| cross_site_reason(&headers(pairs), &names).is_none();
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
            &[("host", "127.0.0.1.evil.example")],
            &[("origin", "http://127.0.0.1:30913")],
        ] {
            assert!(!is_allowed(rejected), "{rejected:?}");
        }
    }
}

//! The HTML document around a page, its security headers, and the files that it links to.

use std::sync::LazyLock;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use super::lang::Lang;

/// Name, media type and content.
const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../../assets/icon.svg")),
];

/// Part of each asset's URL, so that browsers can cache the assets until a build changes them.
static ASSETS_VERSION: LazyLock<u64> = LazyLock::new(|| {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    BuildHasherDefault::<DefaultHasher>::default().hash_one(ASSETS)
});

const SECURITY_HEADERS: [(HeaderName, &str); 3] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'self'; form-action 'self'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
];

/// A complete page.
pub struct Document<'a> {
    /// The visitor's language.
    pub lang: Lang,
    /// The title of the browser tab.
    pub title: &'a str,
    /// The relative path from this page to the root, against which all links resolve: `./` or `../`.
    pub base: &'a str,
    /// This page's URL relative to the root, with its query.
    pub url: &'a str,
    /// How often the script reloads `main` in place; `None` for a static page.
    pub refresh_ms: Option<u64>,
    /// The content of the top bar, after the logo.
    pub header: Markup,
    /// The message to show while the server does not respond.
    pub offline: Markup,
    /// The page's content.
    pub main: Markup,
    /// The small print.
    pub footer: Markup,
}

impl Document<'_> {
    /// Renders the page as a response with security headers.
    pub fn respond(&self, status: StatusCode) -> Response {
        let content_type = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
        protect((status, content_type, self.markup().into_string()).into_response())
    }

    fn markup(&self) -> Markup {
        let (lang, other) = (self.lang, self.lang.other());
        let asset = |name: &str| format!("assets/{name}?v={:x}", *ASSETS_VERSION);
        let translated =
            format!("{}{}lang={}", self.url, if self.url.contains('?') { '&' } else { '?' }, other.tag());
        html! {
            (DOCTYPE)
            html lang=(lang.tag()) {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    base href=(self.base);
                    title { (self.title) }
                    link rel="icon" href=(asset("icon.svg"));
                    link rel="stylesheet" href=(asset("console.css"));
                    script type="module" src=(asset("console.js")) {}
                }
                body data-refresh-ms=[self.refresh_ms] {
                    header.top {
                        a.skip href={ (self.url) "#main" } { (lang.pick("Skip to content", "跳到正文")) }
                        a.brand href="./" { img src=(asset("icon.svg")) alt="" width="24" height="24"; "Trireme" }
                        (self.header)
                        a.language href=(translated) lang=(other.tag()) { (other.name()) }
                    }
                    div #offline .notice.bad role="alert" hidden { (self.offline) }
                    main #main tabindex="-1" { (self.main) }
                    footer {
                        (self.footer)
                        @if self.refresh_ms.is_some() {
                            label #live hidden { input type="checkbox" checked; (lang.pick("Live updates", "实时更新")) }
                        }
                    }
                }
            }
        }
    }
}

/// Serves `assets/NAME`, or returns `None` if there is no such file.
pub fn asset(name: &str) -> Option<Response> {
    let (_, content_type, content) = ASSETS.into_iter().find(|(known, ..)| *known == name)?;
    let headers = [(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "max-age=86400")];
    Some(protect((headers, content).into_response()))
}

/// Redirects to a relative URL after a `POST`.
pub fn see_other(location: &str) -> Response {
    let location = HeaderValue::from_str(location).unwrap_or(HeaderValue::from_static("./"));
    protect((StatusCode::SEE_OTHER, [(header::LOCATION, location)], Body::empty()).into_response())
}

/// Adds the security headers, and forbids caching unless the response allows it.
pub fn protect(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.extend(SECURITY_HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

//! Protects against DNS rebinding and cross-site requests, and sets the security headers.
//!
//! These checks also apply without tokens, when any web page that could reach the port would control the cluster.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::header::{CACHE_CONTROL, HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Uri};

use crate::Site;
use crate::failure::Failure;

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Checks a request's host and origin, and adds the security headers to its response.
pub(crate) async fn protect(State(site): State<Arc<Site>>, request: Request, next: Next) -> Response {
    let mut response = match check(request.uri(), request.headers(), &site.hosts) {
        Ok(()) => next.run(request).await,
        Err(failure) => failure.into_response(),
    };
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

fn check(uri: &Uri, headers: &HeaderMap, hosts: &[String]) -> Result<(), Failure> {
    // HTTP/2 carries the host in the URI.
    let authority = uri.authority().cloned().or_else(|| Authority::try_from(headers.get(HOST)?.as_bytes()).ok());
    let Some(authority) = authority.filter(|it| is_allowed(it.host(), hosts)) else {
        let next_step = "use an IP address or localhost, or add the name to the master setting dashboard.hosts";
        return Err(Failure::foreign("the dashboard is not served under this host name".to_owned(), next_step));
    };
    // Other sites may link to the pages, which hold no data.
    if !uri.path().starts_with("/api/") {
        return Ok(());
    }
    // A proxy may terminate TLS, so the scheme is not compared.
    let is_own = |origin: &HeaderValue| {
        let origin =
            origin.to_str().ok().and_then(|it| it.strip_prefix("http://").or_else(|| it.strip_prefix("https://")));
        origin.is_some_and(|origin| authority == *origin)
    };
    // Browsers omit `Origin` from some GET requests, such as those for images.
    let site = headers.get("sec-fetch-site");
    if headers.get_all(ORIGIN).iter().all(is_own) && site.is_none_or(|site| site == "same-origin" || site == "none") {
        return Ok(());
    }
    let next_step = "open the dashboard directly; a reverse proxy must pass on the Host header unchanged";
    Err(Failure::foreign("the API does not accept requests from other web sites".to_owned(), next_step))
}

/// Returns `true` for hosts that a stranger's DNS server cannot point at this server.
fn is_allowed(host: &str, hosts: &[String]) -> bool {
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let mut names = hosts.iter().map(String::as_str).chain(["localhost"]);
    address.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(uri: &str, headers: &[(&'static str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap()));
        check(&uri.parse().unwrap(), &headers.collect(), &["squall.example".to_owned()]).is_ok()
    }

    #[test]
    fn only_addresses_and_known_names_are_served() {
        for host in ["127.0.0.1:7401", "[::1]:7401", "LOCALHOST", "Squall.Example:443"] {
            assert!(passes("/", &[("host", host)]), "{host}");
        }
        for host in ["other.example", "127.0.0.1.other.example", "localhost.other.example", "localhost@other", ""] {
            assert!(!passes("/", &[("host", host)]), "{host}");
        }
        assert!(!passes("/", &[]));
        assert!(passes("https://squall.example/", &[]) && !passes("https://other.example/", &[("host", "localhost")]));
    }

    #[test]
    fn the_api_refuses_other_origins() {
        let with = |name, value| passes("/api/v1/actions", &[("host", "localhost:7401"), (name, value)]);
        assert!(with("origin", "http://localhost:7401") && with("sec-fetch-site", "same-origin"));
        for origin in ["http://localhost:3000", "http://localhost", "http://other.example:7401", "null"] {
            assert!(!with("origin", origin), "{origin}");
        }
        assert!(!with("sec-fetch-site", "cross-site") && !with("sec-fetch-site", "same-site"));
        assert!(passes("/workers", &[("host", "localhost"), ("sec-fetch-site", "cross-site")]));
    }
}

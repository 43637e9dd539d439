//! Gets the tokens of SASL OAUTHBEARER with the client credentials grant of OAuth 2.0.

use std::time::{Duration, SystemTime};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rdkafka::client::OAuthToken;
use reqwest::Url;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap};
use serde_json::Value as Json;

use super::sasl::Sasl;
use crate::http::endpoint::{client, host_and_port, root_cause};
use crate::outage::{Fault, is_untrusted, request_kind};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// The lifetime of a token whose server states none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3_600);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Requests a token. Blocks, and reads the secrets again each time.
pub(super) fn fetch(sasl: &Sasl) -> Result<OAuthToken, Fault> {
    let url = sasl.token_url().ok_or_else(|| Fault::invalid("`token_url` is not a valid URL"))?;
    let (asked_at, server) = (SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), host_and_port(&url));
    let fetch = || -> Result<OAuthToken, Fault> {
        let resolve = |secret: &squall::Secret| secret.resolve().map_err(Fault::invalid);
        let (id, secret) = (resolve(&sasl.username)?, resolve(&sasl.password)?);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Fault::local(error.to_string()))?;
        let answer = runtime.block_on(request(sasl, url, &id, &secret));
        // Dropping the runtime would wait for a name lookup that hangs.
        runtime.shutdown_background();
        let (token, lifetime) = answer.and_then(|(status, body)| parse(status, &body))?;
        Ok(OAuthToken { token, principal_name: id, lifetime_ms: (asked_at + lifetime).as_millis() as i64 })
    };
    fetch().map_err(|it| Fault { message: format!("cannot get a token for Kafka from {server}: {}", it.message), ..it })
}

/// Returns the status and the body of the answer.
async fn request(sasl: &Sasl, url: Url, id: &str, secret: &str) -> Result<(u16, Vec<u8>), Fault> {
    let builder = client(&url, HeaderMap::new(), sasl.token_ca_file.as_deref()).map_err(Fault::invalid)?;
    let client = builder
        .connect_timeout(TIMEOUT * 9 / 10)
        .timeout(TIMEOUT)
        .build()
        .map_err(|error| Fault::invalid(root_cause(&error)))?;
    let mut form = "grant_type=client_credentials".to_owned();
    for (name, value) in [("scope", &sasl.scope), ("audience", &sasl.audience)] {
        form.extend(value.iter().map(|value| format!("&{name}={}", escape(value))));
    }
    let failed = |error: reqwest::Error| match root_cause(&error) {
        cause if is_untrusted(&error) => Fault::setup(format!("{cause}; check `token_ca_file`")),
        cause => Fault::new(request_kind(&error, &url), cause),
    };
    let request =
        client.post(url.clone()).basic_auth(escape(id), Some(escape(secret))).header(ACCEPT, "application/json");
    let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);
    let (mut response, mut body) = (request.send().await.map_err(failed)?, Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_ANSWER_BYTES {
            return Err(Fault::setup("its answer is larger than 1 MiB; check `token_url`".to_owned()));
        }
    }
    Ok((response.status().as_u16(), body))
}

/// Returns the token in an answer, and its lifetime. Errors never quote the body, which could hold a secret.
fn parse(status: u16, body: &[u8]) -> Result<(String, Duration), Fault> {
    let answer: Json = serde_json::from_slice(body).unwrap_or_default();
    let help = match (status, answer["access_token"].as_str(), answer["error"].as_str()) {
        (200, Some(token), _) if !token.is_empty() => {
            let seconds = answer["expires_in"].as_u64().or_else(|| answer["expires_in"].as_str()?.parse().ok());
            return Ok((token.to_owned(), seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs).min(MAX_LIFETIME)));
        }
        (408 | 425 | 429 | 500.., ..) => return Err(Fault::outage(format!("it answered {status}"))),
        (.., Some("invalid_scope" | "invalid_target")) => "`scope` and `audience`",
        (401, ..) | (.., Some("invalid_client")) => "the client's ID in `username`, and its secret in `password`",
        (400 | 403, ..) => "that the client may use the client credentials grant, with this `scope` and `audience`",
        _ => "`token_url`",
    };
    Err(Fault::setup(format!("it answered {status} without a token; check {help}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_gives_a_token_or_names_the_option_to_check() {
        let lifetime = |body: &str| parse(200, body.as_bytes()).unwrap().1.as_secs();
        assert_eq!(lifetime(r#"{"access_token":"t","expires_in":60}"#), 60);
        assert_eq!(lifetime(r#"{"access_token":"t","expires_in":"60"}"#), 60);
        assert_eq!(lifetime(r#"{"access_token":"t"}"#), 300);
        for (status, body, cause, is_setup) in [
            (200, "<html>", "`token_url`", true),
            (400, r#"{"error":"invalid_client"}"#, "`password`", true),
            (400, r#"{"error":"invalid_scope"}"#, "check `scope`", true),
            (503, "", "503", false),
        ] {
            let fault = parse(status, body.as_bytes()).unwrap_err();
            assert!(fault.message.contains(cause) && fault.is_setup == is_setup, "{fault:?}");
        }
    }
}

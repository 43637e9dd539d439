//! SASL OAUTHBEARER, with a local token server.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use squall::DataType;
use squall_test_servers::Kafka;

use super::{connector, reader};
use crate::job::{Job, id_lines, ids, with};

/// The `Authorization` header for the client `app` with the secret `a b`.
const CREDENTIALS: &str = "Basic YXBwOmElMjBi";

#[derive(Default)]
struct Provider {
    /// The seconds for which the broker accepts a new token. With 0, the provider is down.
    lifetime: AtomicU64,
    issued: AtomicUsize,
    /// The time at which the first short-lived token expires.
    first_expiry: OnceLock<u64>,
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn base64url(json: &Value) -> String {
    let mut text = Vec::new();
    squall_formats::write_text(&squall::Value::Bytes(json.to_string().as_bytes().into()), DataType::Bytes, &mut text);
    String::from_utf8(text).unwrap().replace('+', "-").replace('/', "_").replace('=', "")
}

impl Provider {
    fn answer(&self, headers: &HeaderMap, body: &str) -> (StatusCode, String) {
        let lifetime = self.lifetime.load(SeqCst);
        if headers["authorization"] != CREDENTIALS || body != "grant_type=client_credentials&scope=read%20write" {
            return (StatusCode::UNAUTHORIZED, json!({ "error": "invalid_client" }).to_string());
        } else if lifetime == 0 {
            return (StatusCode::SERVICE_UNAVAILABLE, String::new());
        } else if lifetime < 60 {
            self.first_expiry.get_or_init(|| now() + lifetime);
        }
        self.issued.fetch_add(1, SeqCst);
        let [header, claims] = [json!({ "alg": "none" }), json!({ "sub": "app", "exp": now() + lifetime })];
        let token = format!("{}.{}.", base64url(&header), base64url(&claims));
        (StatusCode::OK, json!({ "access_token": token, "expires_in": lifetime.min(4) }).to_string())
    }
}

pub fn tokens_are_fetched_and_refreshed(kafka: &Kafka) {
    let (provider, runtime) = (Arc::new(Provider::default()), tokio::runtime::Runtime::new().unwrap());
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let (url, shared) = (format!("http://{}/token", listener.local_addr().unwrap()), provider.clone());
    let answer = move |headers: HeaderMap, body: String| std::future::ready(shared.answer(&headers, &body));
    runtime
        .spawn(axum::serve(listener, axum::Router::new().route("/token", axum::routing::post(answer))).into_future());
    let login = |secret: &str| {
        let sasl = json!({
            "mechanism": "OAUTHBEARER", "token_url": url, "username": "app", "password": secret, "scope": "read write",
        });
        json!({ "brokers": kafka.sasl_brokers(), "tls": { "ca_file": kafka.certificates().ca }, "sasl": sasl })
    };
    kafka.create_topic("oauth", 1);

    // An outage of the provider is retried, and a refusal is fatal.
    let (mut refused, mut source) = (reader(kafka, "oauth", login("hunter2")), reader(kafka, "oauth", login("a b")));
    refused.start();
    source.start();
    source.wait_until("the outage", |job| job.problem("source").is_some_and(|it| it.contains("it answered 503")));
    provider.lifetime.store(600, SeqCst);
    let error = refused.wait().unwrap_err();
    assert!(error.contains("`password`") && !refused.log().contains("hunter2"), "{error}");

    let mut sink = Job::writing(json!({ "id": "int" }), with(connector(kafka, "oauth", json!({})), login("a b")));
    (sink.spec.checkpoints, sink.spec.durable, sink.spec.source["follow"]) = (true, true, true.into());
    sink.feed(&id_lines(0..2));
    sink.start();
    source.wait_until("the first rows", |job| ids(&job.rows()) == [0, 1]);

    provider.lifetime.store(4, SeqCst);
    source.wait_until("a token to expire", |_| provider.first_expiry.get().is_some_and(|expiry| now() > expiry + 1));
    let issued = provider.issued.load(SeqCst);
    sink.feed(&id_lines(2..4));
    source.wait_until("more rows and tokens", |job| {
        ids(&job.rows()) == [0, 1, 2, 3] && provider.issued.load(SeqCst) > issued
    });
}

//! The requests of the source.
//!
//! The library cannot represent some valid keys, such as those with `//`, and fails a whole listing that has one.

use std::fs::File;
use std::io::{self, Write as _};

use futures_util::TryStreamExt as _;
use object_store::Error;
use object_store::client::HttpResponse;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use squall::S3Client;

use crate::object::{Content, Object};

/// The bytes that a signature needs encoded.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// One response to `ListObjectsV2`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Page {
    #[serde(default)]
    pub contents: Vec<Entry>,
    pub next_continuation_token: Option<String>,
    #[serde(default)]
    is_truncated: bool,
}

impl Page {
    /// Returns `true` if more keys exist but cannot be requested, as with a service that has only `ListObjects`.
    pub(super) fn lacks_token(&self) -> bool {
        self.is_truncated && self.next_continuation_token.as_ref().is_none_or(String::is_empty)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub key: String,
    pub size: u64,
    last_modified: String,
    #[serde(rename = "ETag")]
    e_tag: Option<String>,
}

impl From<Entry> for Object {
    fn from(entry: Entry) -> Self {
        let json = serde_json::Value::from(entry.last_modified).to_string();
        let time = squall_formats::parse_json(&json, squall::DataType::Timestamp).ok().and_then(|it| it.as_timestamp());
        Self {
            name: entry.key,
            size: entry.size,
            version: entry.e_tag,
            arrived: time.map_or(0, squall::Timestamp::micros),
        }
    }
}

fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "S3", source: source.into() }
}

/// Returns the error for a response that is not a success. Its text has the service's error document.
async fn refusal(response: HttpResponse, key: &str) -> Error {
    let status = response.status();
    let body = response.into_body().bytes().await.unwrap_or_default();
    let source = format!("{status}: {}", String::from_utf8_lossy(&body)).into();
    match status.as_u16() {
        401 | 403 => Error::PermissionDenied { path: key.to_owned(), source },
        _ => failed(source),
    }
}

/// Lists the keys that start with `prefix`, in order. `token` comes from the previous page.
pub(super) async fn list(client: &S3Client, prefix: &str, token: Option<&str>) -> Result<Page, Error> {
    let from = token.map(|token| format!("continuation-token={}&", utf8_percent_encode(token, IN_QUERY)));
    let target = format!("?{}list-type=2&prefix={}", from.unwrap_or_default(), utf8_percent_encode(prefix, IN_QUERY));
    let response = client.get(&target, &[]).await?;
    if !response.status().is_success() {
        return Err(refusal(response, prefix).await);
    }
    let body = response.into_body().bytes().await.map_err(failed)?;
    quick_xml::de::from_reader(&body[..]).map_err(|error| failed(format!("the listing is invalid: {error}")))
}

/// Returns one object, or `None` if it is missing or empty.
pub(super) async fn find(client: &S3Client, key: &str) -> Result<Option<Object>, Error> {
    let page = list(client, key, None).await?;
    Ok(page.contents.into_iter().find(|entry| entry.key == key && entry.size > 0).map(Object::from))
}

/// Appends an object to `file`, from the byte `from`. A failed call keeps the bytes that have arrived.
///
/// The inner error is that of the file.
pub(super) async fn download(
    client: &S3Client,
    object: &Object,
    mut file: &File,
    from: u64,
) -> Result<io::Result<Content<()>>, Error> {
    let range = format!("bytes={from}-");
    let mut headers = Vec::from_iter(object.version.as_deref().map(|version| ("if-match", version)));
    headers.extend((from > 0).then_some(("range", range.as_str())));
    let response = client.get(&format!("/{}", utf8_percent_encode(&object.name, IN_PATH)), &headers).await?;
    match response.status().as_u16() {
        200 if from == 0 => {}
        206 => {}
        200 => return Err(failed("the service ignores ranges")),
        412 => return Ok(Ok(Content::Gone)),
        status => {
            let error = refusal(response, &object.name).await;
            let has_code = |code| error.to_string().contains(&format!("<Code>{code}<"));
            return match status {
                404 if !has_code("NoSuchBucket") => Ok(Ok(Content::Gone)),
                _ if has_code("InvalidObjectState") => Ok(Ok(Content::Archived)),
                _ => Err(error),
            };
        }
    }
    let (mut body, mut end) = (response.into_body().bytes_stream(), from);
    while let Some(piece) = body.try_next().await.map_err(failed)? {
        end += piece.len() as u64;
        if let Err(error) = file.write_all(&piece) {
            return Ok(Err(error));
        }
    }
    // A service that ignores `If-Match` has sent another version.
    Ok(Ok(if end == object.size { Content::Ready(()) } else { Content::Gone }))
}

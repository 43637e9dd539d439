//! Reads and writes objects through URLs that another process has signed.

use std::ops::Range;
use std::sync::OnceLock;

use futures_util::StreamExt as _;
use http::StatusCode;
use object_store::client::{HttpRequestBody, HttpResponse};
use squall_types::cluster::checkpoint_files::MAX_LARGE_FILE_BYTES;

use super::transport::Transport;
use super::{S3Store, client};
use crate::store::{self, Bytes, StoreError};

const MAX_DETAIL_CHARS: usize = 300;

/// A client for signed URLs. Its errors never quote a URL.
#[derive(Default)]
pub struct SignedUrls {
    /// Each is built on first use, because loading the system's certificates takes time and memory.
    plain: OnceLock<Result<Transport, StoreError>>,
    tls: OnceLock<Result<Transport, StoreError>>,
}

impl SignedUrls {
    /// Writes an object.
    ///
    /// # Errors
    /// Fails unless the service confirms the write.
    pub async fn put(&self, url: &str, data: Bytes) -> Result<(), StoreError> {
        let (status, body) = self.send(url, http::Request::put(url), data.into()).await?;
        if status.is_success() { Ok(()) } else { Err(refusal(status, &body)) }
    }

    /// Reads an object, or a range of it. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails on any other answer, including that of a missing bucket.
    pub async fn get(&self, url: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, StoreError> {
        let mut request = http::Request::get(url);
        if let Some(range) = &range {
            request =
                request.header(http::header::RANGE, format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        }

        let (status, body) = self.send(url, request, HttpRequestBody::empty()).await?;
        match (status, range) {
            // A service may ignore the range.
            (StatusCode::OK, Some(range)) => Ok(Some(store::slice(&body, &range))),
            (StatusCode::OK, None) | (StatusCode::PARTIAL_CONTENT, Some(_)) => Ok(Some(body)),
            (StatusCode::RANGE_NOT_SATISFIABLE, Some(_)) => Ok(Some(Bytes::new())),
            (StatusCode::NOT_FOUND, _) if element(&body, "Code").as_deref() == Some("NoSuchKey") => Ok(None),
            _ => Err(refusal(status, &body)),
        }
    }

    async fn send(
        &self,
        url: &str,
        request: http::request::Builder,
        body: HttpRequestBody,
    ) -> Result<(StatusCode, Bytes), StoreError> {
        let transport = if url.starts_with("http://") { &self.plain } else { &self.tls };
        let transport = transport.get_or_init(|| client::transport(&S3Store::new("").endpoint(url), None)).clone()?;

        let request = request.body(body).map_err(|_| StoreError::permanent("the signed URL is invalid"))?;
        let response = transport.send(request).await.map_err(|error| failed(&error))?;
        Ok((response.status(), read_body(response).await?))
    }
}

async fn read_body(response: HttpResponse) -> Result<Bytes, StoreError> {
    let mut pieces = response.into_body().bytes_stream();
    let mut body = Vec::new();
    while let Some(piece) = pieces.next().await {
        body.extend_from_slice(&piece.map_err(|error| failed(&error))?);
        if body.len() > MAX_LARGE_FILE_BYTES {
            return Err(StoreError::unavailable("the object is larger than any checkpoint file"));
        }
    }
    Ok(body.into())
}

/// Only the innermost cause of a failed request is of use.
fn failed(error: &(dyn std::error::Error + 'static)) -> StoreError {
    StoreError::unavailable(std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error))
}

/// Describes an answer by its code and message. The rest of an error document can quote the signature.
fn refusal(status: StatusCode, body: &[u8]) -> StoreError {
    let details = ["Code", "Message"].into_iter().filter_map(|name| element(body, name));
    StoreError::unavailable(Vec::from_iter([status.to_string()].into_iter().chain(details)).join(": "))
}

/// Returns the printable start of an element of an error document.
fn element(body: &[u8], name: &str) -> Option<String> {
    let body = String::from_utf8_lossy(body);
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once('<')?;
    Some(text.chars().filter(|char| !char.is_control()).take(MAX_DETAIL_CHARS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_its_code_and_message_but_not_the_signature() {
        let body = b"<Error><Code>SignatureDoesNotMatch</Code><Message>Wrong\n</Message><SignatureProvided>abc</Sig";

        assert_eq!(refusal(StatusCode::FORBIDDEN, body).to_string(), "403 Forbidden: SignatureDoesNotMatch: Wrong");
        assert_eq!(refusal(StatusCode::BAD_GATEWAY, b"<Code>\xff").to_string(), "502 Bad Gateway");
    }
}

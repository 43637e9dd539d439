//! Sends the S3 client's requests, and limits the time for which one may make no progress.
//!
//! The library can only limit the whole request or the wait for its response, and a slow upload exceeds both.

use std::error::Error;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use tokio::time::{Instant, timeout};

/// A request fails if no byte is sent or received for this long.
pub(super) const STALL: Duration = Duration::from_secs(20);
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// An upload's progress is counted in pieces of this size.
const PIECE_BYTES: usize = 32 << 10;
/// Socket buffers hide the progress of this many bytes, which get one more second for each piece.
const BUFFERED_BYTES: u64 = 4 << 20;

/// An HTTP client. Clones share their connections and their count.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: reqwest::Client,
    stall: Duration,
    transferred: Arc<AtomicU64>,
    /// Whether a multipart upload may complete only if its object does not exist. The library has no such option.
    pub(super) protects_objects: bool,
}

impl Transport {
    pub(super) fn new(client: reqwest::Client, stall: Duration) -> Self {
        Self { client, stall, transferred: Arc::default(), protects_objects: false }
    }

    /// Returns the number of body bytes that all requests have sent or received.
    pub(super) fn transferred(&self) -> u64 {
        self.transferred.load(Relaxed)
    }

    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut parts, body) = request.into_parts();
        if self.protects_objects && completes_upload(&parts) {
            // The signature need not cover this header.
            parts.headers.insert(http::header::IF_NONE_MATCH, http::HeaderValue::from_static("*"));
        }

        let mut request = self.client.request(parts.method, parts.uri.to_string()).headers(parts.headers);
        let (content, sent) = (body.collect().await?.to_bytes(), Arc::new(AtomicU64::new(0)));
        if content.len() <= PIECE_BYTES {
            request = request.body(content);
        } else {
            request = request.headers([(http::header::CONTENT_LENGTH, content.len().into())].into_iter().collect());
            let counters = [sent.clone(), self.transferred.clone()];
            let pieces = stream::iter((0..content.len()).step_by(PIECE_BYTES)).map(move |start| {
                let piece = content.slice(start..content.len().min(start + PIECE_BYTES));
                counters.iter().for_each(|counter| _ = counter.fetch_add(piece.len() as u64, Relaxed));
                Ok::<_, io::Error>(piece)
            });
            request = request.body(reqwest::Body::wrap_stream(pieces));
        }
        let (mut response, mut progress) = (pin!(request.send()), (0, Instant::now()));
        let response = loop {
            if let Ok(response) = timeout(self.stall / 4, &mut response).await {
                break response.map_err(convert)?;
            }
            let sent = sent.load(Relaxed);
            let buffered = Duration::from_secs(sent.min(BUFFERED_BYTES) / PIECE_BYTES as u64);
            if sent > progress.0 {
                progress = (sent, Instant::now());
            } else if progress.1.elapsed() >= self.stall + buffered {
                return Err(HttpError::new(HttpErrorKind::Timeout, stalled()));
            }
        };
        Ok(http::Response::from(response).map(|body| self.watch(body)))
    }

    /// Makes a response's body fail if it stalls.
    fn watch(&self, body: reqwest::Body) -> HttpResponseBody {
        let pieces = stream::try_unfold((body.into_data_stream(), self.clone()), |(mut body, transport)| async move {
            let next = timeout(transport.stall, body.next()).await.map_err(|_| stalled())?;
            let Some(piece) = next.transpose().map_err(io::Error::other)? else { return Ok::<_, io::Error>(None) };
            transport.transferred.fetch_add(piece.len() as u64, Relaxed);
            Ok(Some((piece, (body, transport))))
        });
        HttpResponseBody::new(reqwest::Body::wrap_stream(pieces).map_err(convert))
    }
}

/// Returns `true` for `CompleteMultipartUpload`, the only request of an upload that takes a condition.
fn completes_upload(request: &http::request::Parts) -> bool {
    let mut parameters = request.uri.query().unwrap_or_default().split('&');
    request.method == http::Method::POST && parameters.any(|parameter| parameter.starts_with("uploadId="))
}

fn stalled() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the request timed out without progress")
}

/// The kind of the error decides whether the library repeats a request that is not idempotent.
fn convert(error: reqwest::Error) -> HttpError {
    let is_io = std::iter::successors(error.source(), |&cause| cause.source()).any(<dyn Error>::is::<io::Error>);
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_request() && !is_io {
        // The server has closed an idle connection.
        HttpErrorKind::Request
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, error.without_url())
}

impl HttpService for Transport {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'future>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(self.send(request))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::sleep;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);
    /// The pauses of a slow transfer add up to more than the limit.
    const PAUSES: usize = 30;
    const PAUSE: Duration = Duration::from_millis(50);

    /// Sends `upload` to a server that runs `serve`, and returns the length of the response.
    async fn exchange<F: Future>(upload: Vec<u8>, serve: impl FnOnce(TcpStream) -> F) -> Result<usize, HttpError> {
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = http::Request::put(format!("http://{}/a", listener.local_addr().unwrap()));
        let send = async {
            let response = Transport::new(client, LIMIT).send(request.body(upload.into()).unwrap()).await?;
            Ok(response.into_body().bytes().await?.len())
        };
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            // The socket stays open until the client is done.
            let _stream = serve(stream).await;
            std::future::pending().await
        };
        tokio::select! {
            result = send => result,
            result = serve => result,
        }
    }

    #[tokio::test]
    async fn a_slow_transfer_finishes_and_a_stalled_one_fails() {
        let answer = |length: usize| {
            move |mut stream: TcpStream| async move {
                stream
                    .write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
                for _ in 0..PAUSES {
                    sleep(PAUSE).await;
                    stream.write_u8(0).await.unwrap();
                }
                stream
            }
        };
        let slow_reader = |mut stream: TcpStream| async move {
            for _ in 0..PAUSES {
                sleep(PAUSE).await;
                stream.read_exact(&mut vec![0; PIECE_BYTES]).await.unwrap();
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            stream
        };
        let (download, upload, cut_off, silent) = tokio::join!(
            exchange(Vec::new(), answer(PAUSES)),
            exchange(vec![0; PAUSES * PIECE_BYTES], slow_reader),
            exchange(Vec::new(), answer(PAUSES + 1)),
            exchange(Vec::new(), std::future::ready),
        );
        assert_eq!((download.unwrap(), upload.unwrap()), (PAUSES, 0));
        assert!(cut_off.is_err() && silent.unwrap_err().kind() == HttpErrorKind::Timeout);
    }
}

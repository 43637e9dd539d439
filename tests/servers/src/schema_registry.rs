//! A stand-in for a Confluent schema registry, which serves fixed answers and the schemas that are posted to it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tempfile::TempDir;

use crate::Certificates;

/// The `Authorization` header for [`SchemaRegistry::USER`] and [`SchemaRegistry::PASSWORD`].
const CREDENTIALS: &str = "Basic cmVhZGVyOnNlc2FtZQ==";

/// A schema registry on a loopback port.
pub struct SchemaRegistry {
    address: SocketAddr,
    state: Arc<State>,
    certificates: Certificates,
    thread: Option<JoinHandle<()>>,
    _dir: TempDir,
}

struct State {
    answers: BTreeMap<String, String>,
    /// The registered schemas. Their ids count from 1.
    posted: Mutex<Vec<String>>,
    tls: Option<Arc<ServerConfig>>,
    requests: AtomicUsize,
    is_down: AtomicBool,
    is_stopping: AtomicBool,
}

impl SchemaRegistry {
    /// The user that a secure registry accepts.
    pub const USER: &'static str = "reader";
    /// The password of [`USER`](Self::USER).
    pub const PASSWORD: &'static str = "sesame";

    /// Starts a registry with a JSON answer for each path. A secure one needs TLS and basic authentication.
    ///
    /// An answer for a path with a query takes precedence over one for the path alone.
    pub fn start(answers: BTreeMap<String, String>, is_secure: bool) -> Self {
        let dir = tempfile::tempdir().expect("create a directory");
        let certificates = Certificates::create(dir.path());
        let state = Arc::new(State {
            answers,
            posted: Mutex::default(),
            tls: is_secure.then(|| tls_config(&certificates)),
            requests: AtomicUsize::new(0),
            is_down: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind a loopback port");
        let (address, shared) = (listener.local_addr().expect("read the port"), Arc::clone(&state));
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !shared.is_stopping.load(Ordering::SeqCst)) {
                // Clients that refuse the certificate hang up.
                let _ = stream.and_then(|stream| shared.accept(stream));
            }
        });
        Self { address, state, certificates, thread: Some(thread), _dir: dir }
    }

    /// Returns the registry's URL.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.state.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Returns the certificate files of a secure registry.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns the number of requests so far.
    pub fn requests(&self) -> usize {
        self.state.requests.load(Ordering::SeqCst)
    }

    /// Starts or ends an outage, during which every answer is 503.
    pub fn set_down(&self, is_down: bool) {
        self.state.is_down.store(is_down, Ordering::SeqCst);
    }
}

impl Drop for SchemaRegistry {
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::SeqCst);
        // A connection wakes the thread.
        if let (Ok(_), Some(thread)) = (TcpStream::connect(self.address), self.thread.take()) {
            let _ = thread.join();
        }
    }
}

fn tls_config(certificates: &Certificates) -> Arc<ServerConfig> {
    let certificate = CertificateDer::from_pem_file(&certificates.server).expect("read the certificate");
    let key = PrivateKeyDer::from_pem_file(&certificates.server).expect("read the key");
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("choose TLS versions");
    Arc::new(builder.with_no_client_auth().with_single_cert(vec![certificate], key).expect("use the certificate"))
}

impl State {
    fn accept(&self, stream: TcpStream) -> io::Result<()> {
        let Some(config) = &self.tls else { return self.serve(stream) };
        let connection = ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?;
        self.serve(StreamOwned::new(connection, stream))
    }

    /// Looks up or registers a posted schema, or returns one by its id.
    fn registered(&self, path: &str, request: String) -> Option<String> {
        let mut posted = self.posted.lock();
        if let Some(id) = path.strip_prefix("/schemas/ids/") {
            return posted.get(id.parse::<usize>().ok()?.checked_sub(1)?).cloned();
        }
        let known = posted.iter().position(|schema| *schema == request);
        let index = known.or_else(|| {
            path.ends_with("/versions").then(|| {
                posted.push(request);
                posted.len() - 1
            })
        });
        index.map(|index| format!(r#"{{"id":{}}}"#, index + 1))
    }

    fn serve(&self, mut stream: impl Read + Write) -> io::Result<()> {
        let mut reader = BufReader::new(&mut stream);
        let lines = reader.by_ref().lines();
        let head: Vec<String> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
        let path = target.split('?').next().unwrap_or_default();
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut request = String::new();
        reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
        let registered = self.registered(path, request);
        self.requests.fetch_add(1, Ordering::SeqCst);
        let is_allowed = self.tls.is_none() || head.iter().any(|line| line.ends_with(CREDENTIALS));
        let (status, body) = match self.answers.get(target).or(self.answers.get(path)).or(registered.as_ref()) {
            _ if self.is_down.load(Ordering::SeqCst) => (503, "{}"),
            _ if !is_allowed => (401, r#"{"error_code":401}"#),
            Some(answer) => (200, answer.as_str()),
            None if path.starts_with("/schemas/ids/") => (404, r#"{"error_code":40403}"#),
            None if path.starts_with("/subjects/") => (404, r#"{"error_code":40401}"#),
            None => (404, r#"{"error_code":404}"#),
        };
        let length = body.len();
        let response = format!("HTTP/1.1 {status} -\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes())?;
        stream.flush()
    }
}

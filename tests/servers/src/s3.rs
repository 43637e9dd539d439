//! Runs SeaweedFS as an S3 service.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as Key;
use object_store::{ClientOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutPayload};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{Certificates, Port, install};

/// The parts of the server. Each listens on an HTTP port and a gRPC port.
const PARTS: [&str; 4] = ["s3", "filer", "master", "volume"];

/// An S3 service on loopback, with one bucket.
#[derive(Debug)]
pub struct S3 {
    /// Declared first, so that the server stops before its directory is deleted.
    process: Option<Process>,
    ports: [[Port; 2]; 4],
    tls_port: Port,
    certificates: Certificates,
    directory: TempDir,
}

impl S3 {
    /// The name of the bucket.
    pub const BUCKET: &str = "squall";
    /// The ID of the access key.
    pub const ACCESS_KEY_ID: &str = "test-id";
    /// The ID of a second access key, which has the same secret and may only write.
    pub const WRITER_KEY_ID: &str = "writer-id";
    /// The secret of the access key.
    pub const SECRET_ACCESS_KEY: &str = "test-secret";

    /// Starts the service, and waits until it accepts writes.
    pub fn start() -> Self {
        let directory = tempfile::tempdir().expect("create the server's directory");
        let (path, ports) = (directory.path(), PARTS.map(|_| [Port::reserve(), Port::reserve()]));
        let identity = |id: &str, actions: &str| {
            let key = format!(r#"{{"accessKey":"{id}","secretKey":"{}"}}"#, Self::SECRET_ACCESS_KEY);
            format!(r#"{{"name":"{id}","credentials":[{key}],"actions":[{actions}]}}"#)
        };
        let full = identity(Self::ACCESS_KEY_ID, r#""Read","Write","List""#);
        let writer = identity(Self::WRITER_KEY_ID, r#""Write""#);
        fs::write(path.join("s3.json"), format!(r#"{{"identities":[{full},{writer}]}}"#)).expect("write the keys");
        let certificates = Certificates::create(path);
        let mut server = Self { process: None, ports, tls_port: Port::reserve(), certificates, directory };
        server.restart();
        server
    }

    /// Kills the server if it is running, and starts it with the same ports and data.
    pub fn restart(&mut self) {
        self.kill();
        let (path, ports) = (self.directory.path(), &self.ports);
        let mut command = Command::new(install::seaweedfs());
        command.current_dir(path).args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-filer", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-master.telemetry=false"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        // Without this, the server waits 20 s for an election.
        command.arg("-master.peers=none");
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=20", "-volume.minFreeSpace=0"]);
        for (part, [http, grpc]) in PARTS.iter().zip(ports) {
            command.arg(format!("-{part}.port={}", http.number())).arg(format!("-{part}.port.grpc={}", grpc.number()));
        }
        command.arg(format!("-s3.port.https={}", self.tls_port.number()));
        command.args(["cert", "key"].map(|part| format!("-s3.{part}.file={}", self.certificates.server.display())));
        let mut process = Process::start(&mut command, &path.join("server.log"), Signal::KILL);
        process.wait_until_ready("SeaweedFS", || {
            // Writing through the filer needs no signature, and creates the bucket. The first write also creates
            // volumes. The server then delays other writes until it has run for 15 s.
            for _ in 0..2 {
                request(&ports[1][0], &format!("PUT /buckets/{}/ready", Self::BUCKET), "201")?;
            }
            request(&ports[0][0], "GET /status", "200")
        });
        self.process = Some(process);
    }

    /// Kills the server.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Suspends the server. Its connections stay open, but it answers nothing until [`resume`](Self::resume).
    pub fn freeze(&self) {
        self.process.as_ref().expect("the server is running").signal_all(Signal::STOP);
    }

    /// Resumes a frozen server.
    pub fn resume(&self) {
        self.process.as_ref().expect("the server is running").signal_all(Signal::CONT);
    }

    /// Returns `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        self.ports[0][0].address()
    }

    /// Returns `http://127.0.0.1:PORT`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns `https://127.0.0.1:PORT`.
    pub fn tls_endpoint(&self) -> String {
        format!("https://{}", self.tls_port.address())
    }

    /// Returns the certificates of the TLS endpoint.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns a client of the bucket.
    pub fn client(&self) -> AmazonS3 {
        // This fails only if a provider is installed already.
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let options = ClientOptions::new().with_allow_http(true).with_no_system_certificates(true);
        let builder = AmazonS3Builder::new().with_client_options(options).with_endpoint(self.endpoint());
        let builder = builder.with_access_key_id(Self::ACCESS_KEY_ID).with_secret_access_key(Self::SECRET_ACCESS_KEY);
        builder.with_bucket_name(Self::BUCKET).build().expect("valid settings")
    }

    /// Writes an object.
    pub fn put(&self, key: &str, content: impl Into<Vec<u8>>) {
        let (client, key, content) = (self.client(), parse_key(key), PutPayload::from(content.into()));
        block_on(client.put(&key, content)).expect("write an object");
    }

    /// Deletes an object.
    pub fn delete(&self, key: &str) {
        let (client, key) = (self.client(), parse_key(key));
        block_on(client.delete(&key)).expect("delete an object");
    }

    /// Returns the keys below `prefix`, without it and in order.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let (client, prefix) = (self.client(), parse_key(prefix));
        let objects: Vec<ObjectMeta> = block_on(client.list(Some(&prefix)).try_collect()).expect("list objects");
        let start = prefix.as_ref().len() + 1;
        let mut keys: Vec<String> = objects.iter().map(|it| it.location.as_ref()[start..].to_owned()).collect();
        keys.sort();
        keys
    }

    /// Copies the visible objects below `prefix` to `folder`, unless they are there already. Returns their names.
    pub fn download(&self, prefix: &str, folder: &Path) -> Vec<String> {
        let (client, mut names) = (self.client(), self.keys(prefix));
        names.retain(|name| !name.starts_with('.'));
        block_on(async {
            for name in names.iter().filter(|name| !folder.join(name).exists()) {
                let (key, path) = (parse_key(&format!("{prefix}/{name}")), folder.join(name));
                let content = client.get(&key).await.expect("get an object").bytes().await.expect("read an object");
                fs::create_dir_all(path.parent().unwrap_or(folder)).expect("create a folder");
                fs::write(path, content).expect("write a file");
            }
        });
        names
    }
}

fn parse_key(key: &str) -> Key {
    Key::parse(key).expect("a valid key")
}

/// Runs a request on another thread, because the caller may be in a runtime.
fn block_on<T: Send>(request: impl Future<Output = T> + Send) -> T {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("create a runtime");
    std::thread::scope(|scope| scope.spawn(|| runtime().block_on(request)).join().expect("the request succeeds"))
}

impl Drop for S3 {
    /// Deletes the sockets that the server creates outside its directory.
    fn drop(&mut self) {
        for (part, [_, grpc]) in PARTS.iter().zip(&self.ports) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", grpc.number()));
        }
    }
}

/// Sends an HTTP request, and fails unless the response has this status.
fn request(port: &Port, line: &str, status: &str) -> Result<(), String> {
    let exchange = || {
        let mut stream = TcpStream::connect(port.address())?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        write!(stream, "{line} HTTP/1.0\r\nContent-Length: 2\r\n\r\nok")?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().map_err(|error| format!("{line}: {error}"))?;
    if response.split(' ').nth(1) == Some(status) { Ok(()) } else { Err(format!("{line}: {response}")) }
}

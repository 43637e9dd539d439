//! Runs SeaweedFS as an S3 service.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{Port, install};

/// The parts of the server. Each listens on an HTTP port and a gRPC port.
const PARTS: [&str; 4] = ["s3", "filer", "master", "volume"];

/// An S3 service on loopback, with one bucket and one access key.
#[derive(Debug)]
pub struct S3 {
    /// Declared first, so that the server stops before its directory is deleted.
    _process: Process,
    ports: [[Port; 2]; 4],
    _directory: TempDir,
}

impl S3 {
    /// The name of the bucket.
    pub const BUCKET: &str = "squall";
    /// The ID of the access key.
    pub const ACCESS_KEY_ID: &str = "test-id";
    /// The secret of the access key.
    pub const SECRET_ACCESS_KEY: &str = "test-secret";

    /// Starts the service, and waits until it accepts writes.
    pub fn start() -> Self {
        let mut command = Command::new(install::seaweedfs());
        let directory = tempfile::tempdir().expect("create the server's directory");
        let (path, ports) = (directory.path(), PARTS.map(|_| [Port::reserve(), Port::reserve()]));
        let key = format!(r#"{{"accessKey":"{}","secretKey":"{}"}}"#, Self::ACCESS_KEY_ID, Self::SECRET_ACCESS_KEY);
        let identity = format!(r#"{{"name":"test","credentials":[{key}],"actions":["Read","Write","List"]}}"#);
        fs::write(path.join("s3.json"), format!(r#"{{"identities":[{identity}]}}"#)).expect("write the access key");
        command.current_dir(path).args(["-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
        command.args(["-filer", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-master.telemetry=false"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        // Without this, the server waits 20 s for an election.
        command.arg("-master.peers=none");
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=20", "-volume.minFreeSpace=0"]);
        for (part, [http, grpc]) in PARTS.iter().zip(&ports) {
            command.arg(format!("-{part}.port={}", http.number())).arg(format!("-{part}.port.grpc={}", grpc.number()));
        }
        let mut process = Process::start(&mut command, &path.join("server.log"), Signal::KILL);
        process.wait_until_ready("SeaweedFS", || {
            // Writing through the filer needs no signature, and creates the bucket.
            request(&ports[1][0], &format!("PUT /buckets/{}/ready", Self::BUCKET), "201")?;
            request(&ports[0][0], "GET /status", "200")
        });
        Self { _process: process, ports, _directory: directory }
    }

    /// Returns `http://127.0.0.1:PORT`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.ports[0][0].address())
    }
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

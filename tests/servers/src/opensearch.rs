//! An OpenSearch node, from its jars on Maven Central.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::kafka::JVM_OPTIONS;
use crate::process::{Process, run};
use crate::{Port, install};

/// A single node without authentication. Dropping it stops the node and deletes its data.
#[derive(Debug)]
pub struct OpenSearch {
    // Declared first, so that the node stops before its directory is deleted.
    _process: Process,
    port: Port,
    _transport: Port,
    _dir: TempDir,
}

impl OpenSearch {
    /// Starts a node, and waits until it answers. Installs Java, `curl` and OpenSearch if they are missing.
    pub fn start() -> Self {
        let class_path = install::opensearch();
        let dir = tempfile::Builder::new().prefix("squall-opensearch-").tempdir().expect("create a data directory");
        fs::write(dir.path().join("SearchNode.java"), include_str!("SearchNode.java")).expect("write the program");

        let port = Port::reserve();
        let transport = Port::reserve();
        let mut java = Command::new("java");
        java.current_dir(dir.path()).args(JVM_OPTIONS).arg("-cp").arg(class_path).arg("SearchNode.java");
        java.args([port.number().to_string(), transport.number().to_string()]);

        let mut process = Process::start(&mut java, &dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("OpenSearch", || {
            request(&port, "GET", "/_cluster/health?wait_for_status=green", "").map(drop)
        });
        Self { _process: process, port, _transport: transport, _dir: dir }
    }

    /// Returns `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// Sends a request with a body of JSON or JSON lines, and returns the body of the response.
    ///
    /// # Errors
    /// If the node does not answer, or answers with an error status.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<String, String> {
        request(&self.port, method, path, body)
    }
}

fn request(port: &Port, method: &str, path: &str, body: &str) -> Result<String, String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--request", method]);
    if !body.is_empty() {
        curl.args(["--header", "Content-Type: application/json", "--data-binary", "@-"]);
    }
    run(curl.arg(format!("http://{}{path}", port.address())), body.as_bytes())
}

//! A ZooKeeper server, from the jars that Storm's client has on Maven Central.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::Process;
use crate::{Port, Storm};

const MAIN: &str = "org.apache.storm.shade.org.apache.zookeeper.server.ZooKeeperServerMain";

/// A ZooKeeper server without authentication. Dropping it stops the server and deletes its data.
#[derive(Debug)]
pub struct ZooKeeper {
    // Declared first, so that the server stops before its directory is deleted.
    _process: Process,
    port: Port,
    _dir: TempDir,
}

impl ZooKeeper {
    /// Starts a server, and waits until it answers.
    pub fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("squall-zookeeper-").tempdir().expect("create a data directory");
        let port = Port::reserve();
        let settings = format!(
            "clientPortAddress=127.0.0.1\nclientPort={}\ndataDir=data\nforceSync=no\nadmin.enableServer=false\n",
            port.number()
        );
        fs::write(dir.path().join("zoo.cfg"), settings).expect("write the server's settings");

        let mut java = Command::new("java");
        java.current_dir(dir.path()).args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
        java.arg("-cp").arg(Storm::home().join("lib/*")).args([MAIN, "./zoo.cfg"]);

        let mut process = Process::start(&mut java, &dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("ZooKeeper", || match status(&port) {
            Ok(text) if text.contains("Mode: standalone") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        Self { _process: process, port, _dir: dir }
    }

    /// Returns the server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port.number()
    }
}

fn status(port: &Port) -> std::io::Result<String> {
    let mut socket = TcpStream::connect(port.address())?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    socket.write_all(b"srvr")?;

    let mut text = String::new();
    socket.read_to_string(&mut text)?;
    Ok(text)
}

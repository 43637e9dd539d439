//! A Prometheus Alertmanager that notifies nobody.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::install::require_root;
use crate::port::Port;
use crate::process::{Process, run};
use crate::unpack;

/// A running Alertmanager.
#[derive(Debug)]
pub struct Alertmanager {
    process: Option<Process>,
    port: Port,
    dir: TempDir,
}

fn program(name: &str) -> PathBuf {
    unpack::program(name, &["prometheus-alertmanager"])
}

/// Debian's build does not start without its notification templates. Empty ones do for a server that notifies nobody.
fn provide_templates() {
    let folder = Path::new("/usr/share/prometheus/alertmanager");
    for template in ["default.tmpl", "email.tmpl"].map(|name| folder.join(name)).iter().filter(|it| !it.exists()) {
        require_root("prometheus-alertmanager");
        fs::create_dir_all(folder).and_then(|()| fs::write(template, "")).expect("create an empty template");
    }
}

impl Alertmanager {
    /// Starts a server.
    ///
    /// # Panics
    /// If Alertmanager cannot be installed or does not start.
    pub fn start() -> Self {
        provide_templates();
        let dir = tempfile::tempdir().expect("create a data directory");
        let config = "route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n";
        fs::write(dir.path().join("alertmanager.yml"), config).expect("write the configuration");
        let mut server = Self { process: None, port: Port::reserve(), dir };
        server.restart();
        server
    }

    /// Kills the server and starts it again. It forgets all alerts.
    pub fn restart(&mut self) {
        self.process = None;
        let mut command = Command::new(program("prometheus-alertmanager"));
        command.args(["--config.file=alertmanager.yml", "--storage.path=data", "--cluster.listen-address="]);
        command.args(["--web.listen-address", &self.port.address()]).current_dir(self.dir.path());
        let mut process = Process::start(&mut command, &self.dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("Alertmanager", || self.alerts().map(drop));
        self.process = Some(process);
    }

    /// Returns the server's URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.port.address())
    }

    /// Returns the firing alerts as a JSON array.
    ///
    /// # Errors
    /// If the server does not answer.
    pub fn alerts(&self) -> Result<String, String> {
        let mut amtool = Command::new(program("amtool"));
        run(amtool.args(["--alertmanager.url", &self.url(), "--output=json", "alert", "query"]), b"")
    }
}

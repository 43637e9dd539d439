//! A MySQL or MariaDB server.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, run};
use crate::{Certificates, Port, install};

/// The tests kill processes but not the machine, so committed data survives without fsync. The time zone and the lax
/// `sql_mode` show whether a client sets its own.
const SETTINGS: [&str; 8] = [
    "--bind-address=127.0.0.1",
    "--socket=socket",
    "--skip-log-bin",
    "--performance-schema=OFF",
    "--innodb-buffer-pool-size=64M",
    "--innodb-flush-method=nosync",
    "--default-time-zone=+05:00",
    "--sql-mode=",
];

/// A MySQL or MariaDB server with the empty database `test`. Dropping it stops the server and deletes its data.
///
/// The server offers TLS. The user `root` needs no password.
#[derive(Debug)]
pub struct Mysql {
    // Declared first, so that the server stops before its directory is deleted.
    process: Option<Process>,
    /// The folder that has MariaDB's `usr`, or `None` for MySQL.
    mariadb: Option<PathBuf>,
    client: PathBuf,
    certificates: Certificates,
    port: Port,
    dir: TempDir,
}

impl Mysql {
    /// Starts MySQL and waits until it answers a query. Installs it from conda-forge if it is missing.
    pub fn start() -> Self {
        Self::start_from(None)
    }

    /// Like [`start`](Self::start), with Debian's MariaDB.
    pub fn start_mariadb() -> Self {
        Self::start_from(Some(install::mariadb()))
    }

    fn start_from(mariadb: Option<PathBuf>) -> Self {
        let dir = tempfile::Builder::new().prefix("squall-mysql-").tempdir().expect("create a data directory");
        let certificates = Certificates::create(dir.path());
        let client = install::mysql("mysql-client", "mysql");
        let mut server = Self { process: None, mariadb, client, certificates, port: Port::reserve(), dir };

        let mut initialize = server.command("bin/mariadb-install-db");
        match server.mariadb {
            Some(_) => initialize.args(["--auth-root-authentication-method=normal", "--skip-test-db"]),
            None => initialize.args(["--initialize-insecure", "--innodb-flush-method=nosync"]),
        };
        run(&mut initialize, b"").unwrap_or_else(|error| panic!("{error}"));

        server.restart();
        run(&mut server.client(), b"CREATE DATABASE test").unwrap_or_else(|error| panic!("{error}"));
        server
    }

    /// Returns the command for `mysqld`, or for this program of MariaDB.
    fn command(&self, mariadb_program: &str) -> Command {
        let mut command = match &self.mariadb {
            Some(root) => mariadb_command(root, mariadb_program),
            None => {
                let mut command = Command::new(install::mysql("mysql-server", "mysqld"));
                // Without `--mysqlx=OFF`, the server opens a second port.
                command.args(["--no-defaults", "--mysqlx=OFF"]);
                command
            }
        };

        command.current_dir(self.dir.path()).arg(format!("--datadir={}/data", self.dir.path().display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--user=root");
        }
        command
    }

    fn client(&self) -> Command {
        let mut client = Command::new(&self.client);
        client.env_clear().args(["--no-defaults", "--host=127.0.0.1", "--user=root", "--ssl-mode=DISABLED"]);
        client.arg(format!("--port={}", self.port.number()));
        client.args(["--default-character-set=utf8mb4", "--batch", "--raw", "--skip-column-names"]);
        client.arg("--init-command=SET time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES'");
        client
    }

    /// Returns `true` if the server is MariaDB.
    pub fn is_mariadb(&self) -> bool {
        self.mariadb.is_some()
    }

    /// Returns the connection URL of `root`, which has no query string.
    pub fn url(&self) -> String {
        format!("mysql://root@{}/test", self.address())
    }

    /// Returns `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// Returns the files for TLS connections.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Runs a script in `mysql`, in UTC and strict mode. Returns the rows: one per line, with `|` between columns and no
    /// final newline.
    ///
    /// # Panics
    /// If a statement fails.
    pub fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs a script as [`sql`](Self::sql) does.
    ///
    /// # Errors
    /// Returns the output of `mysql` if it cannot connect or a statement fails.
    pub fn try_sql(&self, sql: &str) -> Result<String, String> {
        let rows = run(self.client().arg("test"), sql.as_bytes())?;
        Ok(rows.strip_suffix('\n').unwrap_or(&rows).replace('\t', "|"))
    }

    /// Stops the server as a crash does, and waits until it has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server if it is running, and starts it with the same port and data.
    pub fn restart(&mut self) {
        self.kill();

        let Certificates { ca, server, .. } = &self.certificates;
        let mut command = self.command("sbin/mariadbd");
        command.args(SETTINGS).arg(format!("--port={}", self.port.number()));
        for (option, path) in [("ca", ca), ("cert", server), ("key", server)] {
            command.arg(format!("--ssl-{option}={}", path.display()));
        }

        let mut process = Process::start(&mut command, &self.dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("MySQL", || run(&mut self.client(), b"SELECT 1").map(drop));
        self.process = Some(process);
    }

    /// Suspends the server. Its connections stay open, but it answers nothing until [`resume`](Self::resume).
    pub fn freeze(&self) {
        self.process.as_ref().expect("the server is running").signal_all(Signal::STOP);
    }

    /// Resumes a frozen server.
    pub fn resume(&self) {
        self.process.as_ref().expect("the server is running").signal_all(Signal::CONT);
    }
}

fn mariadb_command(root: &Path, program: &str) -> Command {
    let base = root.join("usr");
    let mut command = Command::new(base.join(program));
    command.env("LD_LIBRARY_PATH", base.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH)));
    command.arg("--no-defaults").arg(format!("--basedir={}", base.display()));
    command
}

//! A PgBouncer in front of a PostgreSQL server.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, run};
use crate::{Port, Postgres, install, unpack};

/// A pooler in transaction mode. Its clients take turns on two server connections.
#[derive(Debug)]
pub struct PgBouncer {
    _process: Process,
    port: Port,
    _dir: TempDir,
}

impl PgBouncer {
    /// Starts a pooler and waits until it answers a query. Installs PgBouncer if it is missing.
    pub fn start(server: &Postgres) -> Self {
        if !install::search_path().iter().any(|dir| dir.join("pgbouncer").is_file()) {
            ["libc-ares2", "libevent-2.1-7"].into_iter().for_each(install::require_library);
        }
        let (dir, port) = (tempfile::tempdir().expect("create a directory"), Port::reserve());
        let settings = format!(
            "[databases]\npostgres = host={} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\n",
            server.address().replace(':', " port="),
            port.number()
        );
        fs::write(dir.path().join("pgbouncer.ini"), settings).expect("write pgbouncer.ini");
        // PgBouncer refuses to run as root, and another user may be unable to reach the cache.
        let program = dir.path().join("pgbouncer");
        let mut copy = Command::new("install");
        run(copy.arg(unpack::program("pgbouncer", &["pgbouncer"])).arg(&program), b"").expect("copy PgBouncer");
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("open the directory");
        let mut command = Command::new(program);
        command.current_dir(dir.path()).arg("pgbouncer.ini");
        if let Some((user, group)) = server.owner {
            command.uid(user).gid(group);
        }
        let mut process = Process::start(&mut command, &dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("PgBouncer", || server.try_psql_at(&url(&port), "SELECT 1").map(drop));
        Self { _process: process, port, _dir: dir }
    }

    /// Returns the superuser's connection URL.
    pub fn url(&self) -> String {
        url(&self.port)
    }
}

fn url(port: &Port) -> String {
    format!("postgres://postgres@{}/postgres", port.address())
}

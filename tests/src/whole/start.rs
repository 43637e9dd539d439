//! Starts clusters on loopback, in each configuration that tests need.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::{Certs, Member, Whole, cleared, pid, shown, squall};
use crate::{binary, sockets};

impl Whole {
    /// Starts masters and workers with `squall up`.
    ///
    /// # Panics
    /// If the daemons do not start.
    pub fn start(masters: usize, workers: usize) -> Self {
        Self::start_with(&binary::squall(), masters, workers)
    }

    /// Starts the daemons from `binary`. Restarts and commands use the binary under test.
    pub fn start_with(binary: &Path, masters: usize, workers: usize) -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let log = std::fs::File::create(dir.path().join("log")).expect("the folder can be written");
        let mut command = cleared(Command::new(binary));
        command.args(["-o", "json", "up", "--masters", &masters.to_string(), "--workers", &workers.to_string()]);
        // Use ephemeral ports, because many clusters start at once.
        command.args(["--listen", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(dir.path().join("data")).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let mut up = command.spawn().expect("squall can be started");
        let ready = ready_line(&mut up, dir.path());
        let members = ready["processes"].as_array().expect("it lists its processes").iter().map(member).collect();
        Self { up: vec![up], dir, members, shown: Vec::new(), on: None }
    }

    /// Starts masters and workers with TLS, using certificates from `squall certs`.
    ///
    /// # Panics
    /// If the daemons do not start.
    pub fn secured(masters: usize, workers: usize) -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let certs = Certs::init(&dir.path().join("certs"));
        let log = std::fs::File::create(dir.path().join("log")).expect("the folder can be written");
        let names = |role: &'static str, count| (1..=count).map(move |it| (role, format!("{role}-{it}")));
        let addresses: Vec<_> = (0..masters).map(|_| free()).collect();
        let list = addresses.join(",");
        let (mut started, mut addresses) = (Vec::new(), addresses.into_iter());
        for (role, name) in names("master", masters).chain(names("worker", workers)) {
            certs.issue(role, &name, &["--host", "127.0.0.1"]);
            let listen = addresses.next().unwrap_or_else(|| "127.0.0.1:0".to_owned());
            let mut command = daemon(dir.path(), role, &name, &listen, &list);
            let log = log.try_clone().expect("a file can be shared");
            started.push(command.args(certs.flags("--tls-", &name)).stderr(log).spawn().expect("it starts"));
        }
        let members = started.iter_mut().map(|it| member(&ready_line(it, dir.path()))).collect();
        certs.issue("user", "ann", &["--role", "admin"]);
        Self { up: started, dir, members, shown: certs.flags("--", "ann"), on: None }
    }

    /// Starts a master and a worker in one process, with TLS.
    ///
    /// # Panics
    /// If the daemons do not start.
    pub fn secured_in_one() -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let certs = Certs::init(&dir.path().join("certs"));
        let log = std::fs::File::create(dir.path().join("log")).expect("the folder can be written");
        certs.issue("master", "one", &["--host", "127.0.0.1", "--host", "localhost"]);
        certs.issue("user", "ann", &["--role", "admin"]);
        let mut command = squall();
        command.args(["-o", "json", "up", "--http-listen", "", "--advertise"]);
        let address = free().replace("127.0.0.1", "localhost");
        command.args([&address, "--listen", &address.replace("localhost", "127.0.0.1")]);
        command.args(certs.flags("--tls-", "one")).arg("--data-dir").arg(dir.path().join("data"));
        let mut up = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().expect("it starts");
        let ready = ready_line(&mut up, dir.path());
        let members = ready["processes"].as_array().expect("it lists its processes").iter().map(member).collect();
        Self { up: vec![up], dir, members, shown: certs.flags("--", "ann"), on: None }
    }

    /// Starts a master that requires tokens without TLS, and a worker that has one.
    ///
    /// # Panics
    /// If the daemons do not start.
    pub fn guarded() -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let log = std::fs::File::create(dir.path().join("log")).expect("the folder can be written");
        let address = free();
        let mut master = daemon(dir.path(), "master", "master-1", &address, &address);
        master.args(["--tokens-required", "true", "--results-listen", "127.0.0.1:0"]);
        master.stderr(log.try_clone().expect("a file can be shared"));
        let mut started = vec![master.spawn().expect("it starts")];
        let mut members = vec![member(&ready_line(&mut started[0], dir.path()))];
        let mut bootstrap = squall();
        bootstrap.args(["tokens", "bootstrap", "ann", "--data-dir"]).arg(dir.path().join("master-1"));
        let made = bootstrap.output().expect("squall can be run");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let secret = String::from_utf8_lossy(&made.stdout).trim().to_owned();
        let file = dir.path().join("token");
        std::fs::write(&file, &secret).expect("the folder can be written");
        let mut worker = daemon(dir.path(), "worker", "worker-1", "127.0.0.1:0", &address);
        worker.arg("--token-file").arg(file).stderr(log);
        started.push(worker.spawn().expect("it starts"));
        members.push(member(&ready_line(&mut started[1], dir.path())));
        Self { up: started, dir, members, shown: vec!["--token".to_owned(), secret], on: None }
    }

    /// Starts a master, and a worker with extra arguments and an optional file size limit.
    ///
    /// # Panics
    /// If the daemons do not start.
    pub fn with_worker(more: &[&str], longest_kib: Option<u32>) -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let log = std::fs::File::create(dir.path().join("log")).expect("the folder can be written");
        let address = free();
        let mut master = daemon(dir.path(), "master", "master-1", &address, &address);
        let mut started =
            vec![master.stderr(log.try_clone().expect("a file can be shared")).spawn().expect("it starts")];
        let plain = daemon(dir.path(), "worker", "worker-1", "127.0.0.1:0", &address);
        let mut worker = match longest_kib {
            None => plain,
            Some(kib) => {
                // POSIX counts blocks of 512 bytes. The trap turns the limit's signal into a write error.
                let mut shell = Command::new("sh");
                shell.args(["-c", &format!("trap '' XFSZ; ulimit -f {}; exec \"$0\" \"$@\"", kib * 2)]);
                shell.arg(plain.get_program()).args(plain.get_args()).stdin(Stdio::null()).stdout(Stdio::piped());
                shell
            }
        };
        started.push(worker.args(more).stderr(log).spawn().expect("it starts"));
        let members = started.iter_mut().map(|it| member(&ready_line(it, dir.path()))).collect();
        Self { up: started, dir, members, shown: Vec::new(), on: None }
    }
}

/// Returns the command of a daemon that prints a line of JSON when it is ready.
fn daemon(dir: &Path, role: &str, name: &str, listen: &str, masters: &str) -> Command {
    let mut command = squall();
    command.args(["-o", "json", role, "--name", name, "--listen", listen, "--masters", masters]);
    command.args(["--http-listen", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(dir.join(name)).stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

fn free() -> String {
    sockets::free_address().expect("a port is free").to_string()
}

/// Waits for the line that a daemon prints when it is ready.
pub(super) fn ready_line(process: &mut Child, dir: &Path) -> Value {
    let stdout = process.stdout.take().expect("it is piped");
    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).expect("a pipe can be read");
    serde_json::from_str(&line).unwrap_or_else(|_| panic!("it isn't up: {}", shown(dir)))
}

pub(super) fn member(ready: &Value) -> Member {
    let text = |key: &str| ready[key].as_str().unwrap_or_default().to_owned();
    Member {
        role: text("role"),
        name: text("name"),
        pid: pid(&ready["pid"]),
        address: text("grpc"),
        http: text("http"),
        postgres: text("postgres"),
        data_dir: text("data_dir").into(),
    }
}

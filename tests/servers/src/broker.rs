//! Mosquitto, NATS and Redis servers.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, run};
use crate::{Certificates, Port, install, unpack, wait_for};

/// An MQTT 3.1.1 CONNECT packet with a clean session and no client ID.
const MQTT_CONNECT: &[u8] = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Mosquitto,
    Nats,
    Redis,
}

/// A Mosquitto, NATS or Redis server. Dropping it stops the server and deletes its data.
///
/// [`address`](Self::address) needs no login. [`tls_address`](Self::tls_address) needs TLS with the client certificate.
/// [`USER`](Self::USER) may not use the topics and subjects below `denied`, or Redis keys that start with `d`.
#[derive(Debug)]
pub struct Broker {
    // Declared first, so that the server stops before its directory is deleted.
    process: Option<Process>,
    kind: Kind,
    program: PathBuf,
    certificates: Certificates,
    port: Port,
    tls_port: Port,
    dir: TempDir,
}

impl Broker {
    /// The name of a user.
    pub const USER: &str = "plant";
    /// The password of [`USER`](Self::USER).
    pub const PASSWORD: &str = "correct-horse";

    /// Starts Mosquitto with more `settings`. It queues any number of messages, and keeps them across a kill once they
    /// are [saved](Self::save).
    ///
    /// The setting `acl_file rules` restricts the user's topics. Mosquitto 2.0.11 then drops the messages for a session
    /// between a restart and the client's return.
    pub fn mosquitto(settings: &str) -> Self {
        program("mosquitto_pub", "mosquitto-clients");
        let broker = Self::new(Kind::Mosquitto, "mosquitto");
        let mut passwd = Command::new("mosquitto_passwd");
        passwd.current_dir(broker.dir.path()).args(["-c", "-b", "passwords", Self::USER, Self::PASSWORD]);
        run(&mut passwd, b"").unwrap_or_else(|error| panic!("{error}"));
        let rules = format!("topic readwrite #\nuser {}\ntopic deny denied/#\ntopic readwrite #\n", Self::USER);
        fs::write(broker.dir.path().join("rules"), rules).expect("write the access rules");
        let (port, tls_port) = (broker.port.number(), broker.tls_port.number());
        // Without `user root`, a server that root starts switches to a user that cannot use the directory.
        broker.start(&format!(
            "user root\nallow_anonymous true\npassword_file passwords\npersistence true\n\
             persistence_location ./\nmax_queued_messages 0\nset_tcp_nodelay true\n\
             listener {port} 127.0.0.1\n{settings}\n\
             listener {tls_port} 127.0.0.1\ncafile ca.pem\ncertfile server.pem\nkeyfile server.pem\n\
             require_certificate true\n"
        ))
    }

    /// Starts NATS with JetStream. `authorization` replaces the users, unless it is `None`.
    pub fn nats(authorization: Option<&str>) -> Self {
        let broker = Self::new(Kind::Nats, "nats-server");
        let users = format!(
            "no_auth_user: anyone\nauthorization {{ users: [{{ user: anyone, password: anyone }}, {{ user: {}, \
             password: {:?}, permissions: {{ publish: {{ deny: \"denied.>\" }}, subscribe: {{ deny: \"denied.>\" }} }} }}] }}",
            Self::USER,
            Self::PASSWORD
        );
        let settings = format!(
            "listen: \"{}\"\njetstream {{ store_dir: \"data\", max_file_store: 4GB }}\nallow_non_tls: true\n\
             tls {{ ca_file: \"ca.pem\", cert_file: \"server.pem\", key_file: \"server.pem\", verify: true, timeout: 30 }}\n{}\n",
            broker.address(),
            authorization.unwrap_or(&users)
        );
        broker.start(&settings)
    }

    /// Starts Redis with an append-only file.
    pub fn redis() -> Self {
        let broker = Self::new(Kind::Redis, "redis-server");
        let (port, tls_port) = (broker.port.number(), broker.tls_port.number());
        // The tests kill processes but not the machine, so written data survives without fsync.
        broker.start(&format!(
            "bind 127.0.0.1\nport {port}\nsave \"\"\nappendonly yes\nappendfsync no\nauto-aof-rewrite-percentage 0\n\
             tls-port {tls_port}\ntls-ca-cert-file ca.pem\ntls-cert-file server.pem\ntls-key-file server.pem\n\
             user {} on >{} ~[^d]* +@all\n",
            Self::USER,
            Self::PASSWORD
        ))
    }

    fn new(kind: Kind, package: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("squall-broker-").tempdir().expect("create a data directory");
        let (program, certificates) = (program(package, package), Certificates::create(dir.path()));
        Self { process: None, kind, program, certificates, port: Port::reserve(), tls_port: Port::reserve(), dir }
    }

    fn start(mut self, settings: &str) -> Self {
        fs::write(self.dir.path().join("server.conf"), settings).expect("write the server's settings");
        self.restart();
        self
    }

    /// Returns `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        self.port.address()
    }

    /// Returns the port of [`address`](Self::address).
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// Returns the address for TLS connections.
    pub fn tls_address(&self) -> String {
        if matches!(self.kind, Kind::Nats) { self.address() } else { self.tls_port.address() }
    }

    /// Returns the files for TLS connections.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns the server's output.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Runs `mosquitto_pub`, `mosquitto_sub` or `redis-cli` against this server, and returns its output.
    ///
    /// # Panics
    /// If the program fails.
    pub fn client(&self, program: &str, args: &[&str], input: impl AsRef<[u8]>) -> String {
        run(self.client_command(program).args(args), input.as_ref()).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the command that [`client`](Self::client) runs.
    pub fn client_command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &self.port().to_string()]);
        command
    }

    /// Makes Mosquitto write its sessions and messages to disk, and waits until it has.
    pub fn save(&self) {
        let file = self.dir.path().join("mosquitto.db");
        // The file may not exist yet.
        let _ = fs::remove_file(&file);
        self.signal(Signal::USR1);
        wait_for("Mosquitto to save", || fs::metadata(&file));
    }

    /// Restarts a new NATS or Redis server with the data folder of an earlier one, which is in a `.tar.gz`.
    #[must_use]
    pub fn with_data(mut self, archive: &Path) -> Self {
        self.kill();
        unpack::archive(archive, self.dir.path());

        self.restart();
        self
    }

    /// Stops the server with SIGKILL, and waits until it has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the server if it is running, and starts it with the same ports and data.
    pub fn restart(&mut self) {
        self.kill();
        let (args, request, answer): (&[&str], &[u8], &[u8]) = match self.kind {
            Kind::Mosquitto => (&["-c", "server.conf"], MQTT_CONNECT, b"\x20\x02\x00\x00"),
            Kind::Nats => (&["-c", "server.conf"], b"", b"INFO"),
            Kind::Redis => (&["./server.conf"], b"PING\r\n", b"+PON"),
        };
        let mut command = Command::new(&self.program);
        command.current_dir(self.dir.path()).args(args);
        let mut process = Process::start(&mut command, &self.dir.path().join("log"), Signal::KILL);
        process.wait_until_ready(&format!("{:?}", self.kind), || match self.ask(request) {
            Ok(received) if received == answer => Ok(()),
            other => Err(format!("{other:?}")),
        });
        self.process = Some(process);
    }

    /// Returns the first bytes of the answer to a request.
    fn ask(&self, request: &[u8]) -> std::io::Result<[u8; 4]> {
        let (mut socket, mut answer) = (TcpStream::connect(self.address())?, [0; 4]);
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.write_all(request)?;
        socket.read_exact(&mut answer).map(|()| answer)
    }

    /// Suspends the server. Its connections stay open, but it answers nothing until [`resume`](Self::resume).
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes a frozen server.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("the server is running").signal_all(signal);
    }
}

/// Returns the path of a program, after installing its package if necessary.
fn program(name: &str, package: &str) -> PathBuf {
    let _lock = install::lock(package);
    // Debian puts servers in a directory that is only on root's path.
    let dirs = || install::search_path().into_iter().chain([PathBuf::from("/usr/sbin")]);
    let find = || dirs().map(|dir| dir.join(name)).find(|path| path.is_file());
    find().unwrap_or_else(|| {
        install::require(name, package);
        find().unwrap_or_else(|| panic!("the package {package} has not installed {name}"))
    })
}

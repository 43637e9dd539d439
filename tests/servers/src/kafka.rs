//! A Kafka broker, alone or in a cluster.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;
use std::time::Duration;

use futures_util::FutureExt;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::KafkaResult;
use rdkafka::metadata::MetadataTopic;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, run};
use crate::{Certificates, Port, install, unpack, wait_for};

/// These options favour a quick start and little memory over peak speed.
pub(crate) const JVM_OPTIONS: [&str; 7] = [
    "-Xmx384m",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];
const CLUSTER_ID: &str = "c3F1YWxsLXRlc3RzLTAwMQ";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

type Admin = AdminClient<DefaultClientContext>;

/// A Kafka broker that does not create topics on demand. Dropping it stops the broker and deletes its data.
///
/// It has three listeners: plain text, TLS with a client certificate, and SASL over TLS.
#[derive(Debug)]
pub struct Kafka {
    // Declared first, so that the broker stops before its directory is deleted.
    process: Option<Process>,
    class_path: PathBuf,
    certificates: Certificates,
    plain: Port,
    tls: Port,
    sasl: Port,
    controller: Port,
    /// The plain-text addresses of all brokers of its cluster.
    cluster: Vec<String>,
    dir: TempDir,
}

impl Kafka {
    /// The user of the SASL listener, for PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512.
    pub const USER: &str = "tester";
    /// The password of [`USER`](Self::USER).
    pub const PASSWORD: &str = "correct-horse";

    /// Starts a broker and waits until it answers. Installs Java, Kafka and `kcat` if they are missing.
    pub fn start() -> Self {
        let [broker] = Self::start_cluster();
        broker
    }

    /// Like [`start`](Self::start), with the folder `data` of an earlier broker, which is in a `.tar.gz`.
    ///
    /// Its topics keep their IDs. It has no SCRAM user, unless the earlier broker had one.
    pub fn start_with_data(archive: &Path) -> Self {
        let mut broker = Self::reserve();
        broker.cluster.push(broker.address());
        broker.write_settings(1, &format!("1@{}", broker.controller.address()));

        unpack::archive(archive, broker.dir.path());
        broker.restart();
        broker
    }

    /// Starts a cluster in which each broker is also a controller, and has a replica of every partition.
    pub fn start_cluster<const N: usize>() -> [Self; N] {
        let mut brokers: [Self; N] = std::array::from_fn(|_| Self::reserve());
        let cluster: Vec<_> = brokers.iter().map(Self::address).collect();
        let voters: Vec<_> = (1..).zip(&brokers).map(|(id, it)| format!("{id}@{}", it.controller.address())).collect();

        // No broker answers before a majority runs.
        for (id, broker) in (1..).zip(&mut brokers) {
            broker.cluster.clone_from(&cluster);
            broker.write_settings(id, &voters.join(","));
            broker.format_storage();
            broker.spawn();
        }
        brokers.iter_mut().for_each(Self::wait_until_ready);
        brokers
    }

    fn reserve() -> Self {
        let class_path = install::kafka();
        let dir = tempfile::Builder::new().prefix("squall-kafka-").tempdir().expect("create a data directory");
        let certificates = Certificates::create(dir.path());
        let [plain, tls, sasl, controller] = std::array::from_fn(|_| Port::reserve());
        Self { process: None, class_path, certificates, plain, tls, sasl, controller, cluster: Vec::new(), dir }
    }

    fn write_settings(&self, id: u32, voters: &str) {
        let settings = format!(
            include_str!("kafka.properties"),
            id = id,
            voters = voters,
            brokers = self.cluster.len(),
            majority = self.cluster.len() / 2 + 1,
            plain = self.plain.address(),
            tls = self.tls.address(),
            sasl = self.sasl.address(),
            controller = self.controller.address(),
            user = Self::USER,
            password = Self::PASSWORD,
        );
        fs::write(self.dir.path().join("server.properties"), settings).expect("write server.properties");
    }

    fn format_storage(&self) {
        let mut format = self.java("kafka.tools.StorageTool");
        format.args(["format", "--config", "server.properties", "--cluster-id", CLUSTER_ID]);
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            format.arg("--add-scram").arg(format!("{mechanism}=[name={},password={}]", Self::USER, Self::PASSWORD));
        }
        run(&mut format, b"").unwrap_or_else(|error| panic!("Kafka needs Java 17 or later: {error}"));
    }

    fn java(&self, class: &str) -> Command {
        let mut java = Command::new("java");
        java.current_dir(self.dir.path()).args(JVM_OPTIONS).arg("-cp").arg(&self.class_path).arg(class);
        // The compression libraries unpack native code there, and a killed broker does not delete it.
        java.env("JDK_JAVA_OPTIONS", "-Djava.io.tmpdir=.");
        java
    }

    /// Returns the addresses of the plain-text listeners of the whole cluster, separated by commas.
    pub fn brokers(&self) -> String {
        self.cluster.join(",")
    }

    /// Returns the address of this broker's plain-text listener.
    pub fn address(&self) -> String {
        self.plain.address()
    }

    /// Returns the address of the listener that requires TLS and a client certificate.
    pub fn tls_brokers(&self) -> String {
        self.tls.address()
    }

    /// Returns the address of the listener that requires SASL over TLS.
    pub fn sasl_brokers(&self) -> String {
        self.sasl.address()
    }

    /// Returns the files for TLS connections.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns the configuration of a client of the plain-text listener.
    pub fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.brokers()).set("reconnect.backoff.max.ms", "200");
        config
    }

    fn admin(&self) -> Admin {
        self.client_config().create().expect("create an admin client")
    }

    /// Creates a topic, and waits until all its partitions can be read.
    pub fn create_topic(&self, topic: &str, partitions: usize) {
        self.create_topic_with(topic, partitions, &[]);
    }

    /// Creates a topic with settings such as `("cleanup.policy", "compact")`.
    pub fn create_topic_with(&self, topic: &str, partitions: usize, settings: &[(&str, &str)]) {
        let mut new = NewTopic::new(topic, partitions as i32, TopicReplication::Fixed(self.cluster.len() as i32));
        new.config = settings.to_vec();
        let admin = self.admin();
        all_succeed(complete(admin.create_topics([&new], &AdminOptions::new())));
        wait_for_partitions(&admin, topic, partitions);
    }

    /// Deletes a topic, and creates it again with one partition.
    pub fn recreate_topic(&self, topic: &str) {
        self.delete_topic(topic);
        self.create_topic(topic, 1);
    }

    /// Deletes a topic, and waits until it is gone.
    pub fn delete_topic(&self, topic: &str) {
        let admin = self.admin();
        all_succeed(complete(admin.delete_topics(&[topic], &AdminOptions::new())));
        wait_for("the deletion", || {
            let metadata = admin.inner().fetch_metadata(None, REQUEST_TIMEOUT).map_err(|error| error.to_string())?;
            if metadata.topics().iter().any(|it| it.name() == topic) { Err("it exists".to_owned()) } else { Ok(()) }
        });
    }

    /// Limits the bytes per second that producers with this `client.id` may send.
    pub fn set_produce_quota(&self, client_id: &str, bytes: u64) {
        let mut command = self.java("kafka.admin.ConfigCommand");
        command.args(["--bootstrap-server", &self.brokers(), "--alter", "--client", client_id, "--add-config"]);
        run(command.arg(format!("producer_byte_rate={bytes}")), b"").unwrap_or_else(|error| panic!("{error}"));
    }

    /// Changes a setting of the broker, such as `num.partitions=2`, from its next start on.
    pub fn configure(&self, setting: &str) {
        let path = self.dir.path().join("server.properties");
        let settings = fs::read_to_string(&path).expect("read server.properties");
        fs::write(path, format!("{settings}{setting}\n")).expect("write server.properties");
    }

    /// Makes the broker check ACLs from its next start on. They do not apply to the plain-text listener.
    pub fn enable_acls(&self) {
        self.configure("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        self.configure("allow.everyone.if.no.acl.found=true");
        self.configure("super.users=User:ANONYMOUS");
    }

    /// Allows [`USER`](Self::USER) an operation such as `Write` on a topic. The topic's first ACL denies all others.
    pub fn allow(&self, operation: &str, topic: &str) {
        install::java_compiler();
        fs::write(self.dir.path().join("Allow.java"), include_str!("Allow.java")).expect("write Allow.java");

        let mut command = self.java("Allow.java");
        run(command.args([&self.brokers(), Self::USER, operation, topic]), b"")
            .unwrap_or_else(|error| panic!("{error}"));
    }

    /// Returns the first file of partition 0 of a topic. Truncating it while the broker is down imitates a power cut.
    pub fn log_file(&self, topic: &str) -> PathBuf {
        self.dir.path().join(format!("data/{topic}-0/{:020}.log", 0))
    }

    /// Adds partitions to a topic until it has `total`.
    pub fn add_partitions(&self, topic: &str, total: usize) {
        let admin = self.admin();
        all_succeed(complete(admin.create_partitions([&NewPartitions::new(topic, total)], &AdminOptions::new())));
        wait_for_partitions(&admin, topic, total);
    }

    /// Deletes a partition's records before `offset`, as retention does.
    pub fn delete_records(&self, topic: &str, partition: i32, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, partition, Offset::Offset(offset)).expect("a valid offset");
        let admin = self.admin();
        for partition in complete(admin.delete_records(&offsets, &AdminOptions::new())).elements() {
            partition.error().expect("delete the records");
        }
    }

    /// Runs `kcat` against the plain-text listener, and returns its output.
    ///
    /// # Panics
    /// If `kcat` fails.
    pub fn kcat(&self, args: &[impl AsRef<OsStr>], input: impl AsRef<[u8]>) -> String {
        let mut kcat = Command::new("kcat");
        // An empty configuration file keeps the user's own settings out.
        kcat.args(["-F", "/dev/null", "-q", "-b", &self.brokers()]).args(args);
        run(&mut kcat, input.as_ref()).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Kills the broker with SIGKILL, and waits until it has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Kills the broker if it is running, and starts it with the same ports and data.
    pub fn restart(&mut self) {
        self.kill();
        self.spawn();
        self.wait_until_ready();
    }

    fn spawn(&mut self) {
        let log = self.dir.path().join("log");
        self.process = Some(Process::start(self.java("kafka.Kafka").arg("server.properties"), &log, Signal::KILL));
    }

    fn wait_until_ready(&mut self) {
        let admin = self.admin();
        let brokers = self.cluster.len();

        self.process.as_mut().expect("the broker is running").wait_until_ready("Kafka", || {
            let metadata = admin.inner().fetch_metadata(None, REQUEST_TIMEOUT).map_err(|error| error.to_string())?;
            let mut partitions = metadata.topics().iter().flat_map(MetadataTopic::partitions);
            let ready = metadata.brokers().len() == brokers && partitions.all(|partition| partition.leader() >= 0);
            if ready { Ok(()) } else { Err("a partition has no leader".to_owned()) }
        });
    }

    /// Waits until this broker reports that every partition has exactly `count` replicas in sync.
    pub fn wait_for_replicas(&self, count: usize) {
        wait_for(&format!("{count} replicas in sync"), || {
            // A client that has learned of a frozen broker may keep asking it.
            let admin: Admin = ClientConfig::new().set("bootstrap.servers", self.address()).create().expect("a client");
            let metadata = admin.inner().fetch_metadata(None, REQUEST_TIMEOUT).map_err(|error| error.to_string())?;

            let differs = |topic: &&MetadataTopic| topic.partitions().iter().any(|it| it.isr().len() != count);
            metadata.topics().iter().find(differs).map_or(Ok(()), |topic| Err(format!("{} differs", topic.name())))
        });
    }

    /// Suspends the broker. Its connections stay open, but it answers nothing until [`resume`](Self::resume).
    pub fn freeze(&self) {
        self.process.as_ref().expect("the broker is running").signal_all(Signal::STOP);
    }

    /// Resumes a frozen broker.
    pub fn resume(&self) {
        self.process.as_ref().expect("the broker is running").signal_all(Signal::CONT);
    }
}

/// Waits for an admin request without an async runtime, so that both kinds of test can call it.
fn complete<T>(request: impl Future<Output = KafkaResult<T>>) -> T {
    let mut request = pin!(request);
    let answer = wait_for("an admin request", || request.as_mut().now_or_never().ok_or("no answer"));
    answer.expect("the admin request succeeds")
}

fn all_succeed<T: Debug, E: Debug>(results: Vec<Result<T, E>>) {
    assert!(results.iter().all(Result::is_ok), "the broker refused an admin request: {results:?}");
}

fn wait_for_partitions(admin: &Admin, topic: &str, partitions: usize) {
    for partition in 0..partitions as i32 {
        wait_for("a new partition", || {
            // The client would keep an answer from before the broker knew the partition.
            admin.inner().fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
            admin.inner().fetch_watermarks(topic, partition, REQUEST_TIMEOUT)
        });
    }
}

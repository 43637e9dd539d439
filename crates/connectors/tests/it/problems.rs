//! The evidence that a cluster reads from connectors: the kind of each problem, and whether a component has opened.
//!
//! The topologies run in a bare slot, which, like a cluster's, continues after a fatal error.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use squall::{Column, Options, ProblemKind, ServerAddress, Slot, SourceSettings, TopologyBuilder};
use squall_component::metrics::ComponentStatus;
use squall_runtime::MonitorExt as _;
use squall_test_servers::{Alertmanager, Broker, Kafka, Mysql, Port, Postgres, S3, SchemaRegistry, wait_for};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::brokers::nats::create_stream;
use crate::http::alertmanager;
use crate::job::{add_connector, with};
use crate::web::server::{StreamServer, status};

/// A failed component is watched for this long, which covers its first retries.
const RETRIES: Duration = Duration::from_millis(400);
const TESTED: &str = "tested";

/// A running topology with the component [`TESTED`].
struct Run {
    // Declared first, so that the slot stops before its runtime.
    slot: Slot,
    options: Value,
    _runtime: Runtime,
    _dir: Option<TempDir>,
}

impl Run {
    fn source(options: Value) -> Self {
        let options = with(json!({ "fields": { "id": "int" } }), options);
        let mut topology = TopologyBuilder::new("problems");
        add_connector(&mut topology, TESTED, &options, Some(SourceSettings::default()), Vec::new(), &[]);
        Self::start(topology, options, None)
    }

    /// Starts a sink that gets no rows.
    fn idle_sink(options: Value) -> Self {
        Self::sink(options, json!({ "id": "int" }), "")
    }

    fn sink_with_row(options: Value) -> Self {
        Self::sink(options, json!({ "id": "int" }), "{\"id\":1}\n")
    }

    fn sink(options: Value, fields: Value, lines: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("in.json");
        fs::write(&path, lines).unwrap();

        let mut topology = TopologyBuilder::new("problems");
        let input = json!({ "type": "file", "path": path, "follow": true, "fields": fields });
        let settings = Some(SourceSettings::default());
        let columns: Vec<Column> = add_connector(&mut topology, "input", &input, settings, Vec::new(), &[]);
        add_connector(&mut topology, TESTED, &options, None, columns, &[("input", "default")]);
        Self::start(topology, options, Some(dir))
    }

    fn start(topology: TopologyBuilder, options: Value, dir: Option<TempDir>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let program = topology.build().unwrap();
        let settings = Options { cores: 1, ..Options::default() };
        let slot = runtime.block_on(Box::pin(Slot::start(&program, &settings))).unwrap();
        Self { slot, options, _runtime: runtime, _dir: dir }
    }

    fn status(&self) -> ComponentStatus {
        let index = self.slot.metrics().components.iter().position(|it| it.id.as_str() == TESTED).unwrap();
        self.slot.monitor().statuses().swap_remove(index)
    }

    /// Asserts that the component reports a problem of this kind, and at no time looks as if it worked. Returns whether
    /// the problem is fatal.
    #[track_caller]
    fn fails(&self, kind: &ProblemKind) -> bool {
        let observe = || {
            let status = self.status();
            let has_opened = !status.is_opening && status.report.is_none();
            assert!(!has_opened || status.is_proven == Some(false), "{} has opened", self.options);
            status.report
        };

        // On a busy machine, a report of a slow request can come first.
        let report = wait_for(&format!("{kind:?} from {}", self.options), || match observe() {
            Some(report) if report.kind == *kind => Ok(report),
            Some(report) if report.kind != ProblemKind::Silent => panic!("{report:?} from {}", self.options),
            other => Err(format!("{other:?}")),
        });

        let began = Instant::now();
        while began.elapsed() < RETRIES {
            observe();
            std::thread::sleep(Duration::from_millis(2));
        }
        report.fatal
    }

    #[track_caller]
    fn is_refused(&self) {
        self.fails(&ProblemKind::Refused);
    }

    #[track_caller]
    fn is_refused_for_good(&self) {
        assert!(self.fails(&ProblemKind::Refused), "the problem of {} is not fatal", self.options);
    }

    #[track_caller]
    fn cannot_reach(&self, port: &Port) {
        let address = ServerAddress::new("127.0.0.1", port.number()).unwrap();
        assert!(!self.fails(&ProblemKind::Unreachable(address)), "the problem of {} is fatal", self.options);
    }

    /// Waits until the component has opened with this state of its proof.
    #[track_caller]
    fn opens(&self, is_proven: Option<bool>) {
        wait_for(&format!("{} to open", self.options), || match self.status() {
            status if !status.is_opening && status.report.is_none() && status.is_proven == is_proven => Ok(()),
            status => Err(format!("{status:?}")),
        });
    }
}

fn alert_sink(url: &str, has_row: bool) -> Run {
    let row = if has_row { alertmanager::row("a", "firing", "01", "01") } else { String::new() };
    Run::sink(json!({ "type": "alertmanager", "url": url }), alertmanager::fields(), &row)
}

fn bucket(endpoint: &str, more: Value) -> Value {
    let options = json!({
        "type": "s3", "url": format!("s3://{}/in/", S3::BUCKET), "endpoint": endpoint, "format": "json",
        "access_key_id": S3::ACCESS_KEY_ID, "secret_access_key": S3::SECRET_ACCESS_KEY,
    });
    with(options, more)
}

#[test]
fn a_closed_port_is_unreachable() {
    let port = Port::reserve();
    let address = port.address();
    let http = format!("http://{address}");
    let ws = format!("ws://{address}");
    let database = format!("postgres://postgres@{address}/postgres");
    let kafka = json!({ "type": "kafka", "brokers": address, "topic": "t" });
    let mqtt = json!({ "type": "mqtt", "broker": address });
    let nats = json!({ "type": "nats", "servers": address, "subject": "s" });
    let redis = json!({ "type": "redis", "server": address, "stream": "s" });
    let registry = json!({ "format": "avro", "schema_registry": { "url": http } });

    let runs = vec![
        Run::source(kafka.clone()),
        Run::idle_sink(kafka.clone()),
        Run::source(with(mqtt.clone(), json!({ "topics": ["t"], "client_id": "c" }))),
        Run::idle_sink(with(mqtt, json!({ "topic": "t" }))),
        Run::source(nats.clone()),
        Run::idle_sink(nats),
        Run::source(with(redis.clone(), json!({ "group": "g" }))),
        Run::idle_sink(redis),
        Run::source(json!({ "type": "postgres-cdc", "url": database, "table": "t", "key": ["id"] })),
        Run::idle_sink(json!({ "type": "postgres", "url": database, "table": "t" })),
        Run::idle_sink(json!({ "type": "mysql", "url": format!("mysql://root@{address}/test"), "table": "t" })),
        Run::source(bucket(&http, json!({}))),
        Run::idle_sink(bucket(&http, json!({}))),
        Run::source(json!({ "type": "sse", "url": http })),
        Run::source(json!({ "type": "websocket", "url": ws })),
        Run::source(json!({ "type": "bluesky", "url": ws })),
        Run::sink_with_row(json!({ "type": "http", "url": http })),
        alert_sink(&http, true),
    ];
    for run in runs {
        run.cannot_reach(&port);
    }

    // The sink asks the registry first, so the address is not that of the broker.
    let broker = Port::reserve();
    Run::idle_sink(with(with(kafka, registry), json!({ "brokers": broker.address() }))).cannot_reach(&port);
}

#[test]
fn a_local_path_or_port_is_a_local_problem() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().join("rows.json");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();

    Run::source(json!({ "type": "file", "path": path, "follow": true })).fails(&ProblemKind::Local);
    Run::idle_sink(json!({ "type": "file", "path": path })).fails(&ProblemKind::Local);
    Run::source(json!({ "type": "http", "listen": taken.local_addr().unwrap() })).fails(&ProblemKind::Local);
    Run::idle_sink(
        json!({ "type": "redis", "server": Port::reserve().address(), "stream": "s", "password": { "file": path } }),
    )
    .fails(&ProblemKind::Local);
}

#[test]
fn postgres_refuses_a_password_a_table_or_a_host() {
    let server = Postgres::start();
    server.psql("CREATE ROLE plant SUPERUSER LOGIN PASSWORD 'right'; CREATE TABLE t (id bigint PRIMARY KEY)");
    let url = format!("postgres://plant@{}/postgres", server.address());
    let runs = |more: Value| {
        let options = with(json!({ "url": url, "password": "right", "table": "t", "key": ["id"] }), more);
        [
            Run::source(with(options.clone(), json!({ "type": "postgres-cdc" }))),
            Run::idle_sink(with(options, json!({ "type": "postgres" }))),
        ]
    };

    for run in runs(json!({})) {
        run.opens(None);
    }
    for mistake in [json!({ "password": "wrong" }), json!({ "table": "missing" })] {
        for run in runs(mistake) {
            run.is_refused_for_good();
        }
    }

    let rules = server.psql("SHOW hba_file");
    fs::write(rules, "host all postgres 127.0.0.1/32 trust\n").unwrap();
    server.psql("SELECT pg_reload_conf()");
    let with_password = url.replace("plant@", "plant:right@");
    wait_for("the new rules", || server.try_psql_at(&with_password, "SELECT 1").err().ok_or("the login works"));
    for run in runs(json!({})) {
        run.fails(&ProblemKind::HostRefused);
    }
}

/// A case of the tests that share a MySQL server.
pub fn mysql_refuses_a_password_or_a_table(server: &Mysql) {
    server.sql("CREATE TABLE problems (id bigint PRIMARY KEY)");
    let sink = json!({ "type": "mysql", "url": server.url(), "table": "problems", "key": ["id"] });
    Run::idle_sink(sink.clone()).opens(None);

    let untrusted = format!("{}?ssl-ca={}", server.url(), server.certificates().other_ca.display());
    for mistake in [json!({ "password": "wrong" }), json!({ "table": "missing" }), json!({ "url": untrusted })] {
        Run::idle_sink(with(sink.clone(), mistake)).is_refused_for_good();
    }
}

fn login(password: &str) -> Value {
    json!({ "username": Broker::USER, "password": password })
}

#[test]
fn redis_refuses_a_password_or_a_key() {
    let server = Broker::redis();
    let sink = with(json!({ "type": "redis", "server": server.address(), "stream": "s" }), login(Broker::PASSWORD));
    let source = with(sink.clone(), json!({ "group": "g" }));
    let denied = json!({ "stream": "denied" });

    Run::source(source.clone()).opens(None);
    Run::idle_sink(sink.clone()).opens(Some(false));
    Run::sink_with_row(sink.clone()).opens(Some(true));

    Run::source(with(source.clone(), login("wrong"))).is_refused_for_good();
    Run::idle_sink(with(sink.clone(), login("wrong"))).is_refused_for_good();
    Run::source(with(source, denied.clone())).is_refused_for_good();
    Run::sink_with_row(with(sink, denied)).is_refused_for_good();
}

#[test]
fn nats_refuses_a_password_a_subject_or_a_stream() {
    let server = Broker::nats(None);
    create_stream(&server, "s");
    let options = with(json!({ "type": "nats", "servers": server.address(), "subject": "s" }), login(Broker::PASSWORD));
    let changed = |more| with(options.clone(), more);

    Run::source(changed(json!({ "stream": "s", "consumer": "c" }))).opens(None);
    Run::sink_with_row(options.clone()).opens(Some(true));

    Run::source(changed(login("wrong"))).is_refused_for_good();
    Run::idle_sink(changed(login("wrong"))).is_refused_for_good();
    Run::source(changed(json!({ "subject": "denied.s" }))).is_refused_for_good();
    Run::source(changed(json!({ "stream": "missing", "consumer": "c" }))).is_refused();
    Run::sink_with_row(changed(json!({ "subject": "missing" }))).is_refused();
}

#[test]
fn mqtt_refuses_a_password_or_a_topic() {
    let server = Broker::mosquitto("acl_file rules");
    let client = with(json!({ "type": "mqtt", "broker": server.address() }), login(Broker::PASSWORD));
    let source = with(client.clone(), json!({ "topics": ["t"], "client_id": "c" }));
    let sink = with(client, json!({ "topic": "t" }));

    Run::source(source.clone()).opens(None);
    Run::sink_with_row(sink.clone()).opens(Some(true));

    Run::source(with(source, login("wrong"))).is_refused_for_good();
    Run::idle_sink(with(sink.clone(), login("wrong"))).is_refused_for_good();
    Run::sink_with_row(with(sink, json!({ "topic": "denied/t" }))).is_refused_for_good();
}

#[test]
fn web_servers_refuse_a_token_a_path_or_their_load() {
    let server = StreamServer::start();
    let headers = json!({ "Authorization": "Bearer wrong" });
    for (kind, scheme) in [("sse", "http"), ("websocket", "ws"), ("bluesky", "ws")] {
        let source = json!({ "type": kind, "url": format!("{scheme}://{}/{kind}/t", server.address()) });
        Run::source(source.clone()).opens(None);
        Run::source(with(source, json!({ "headers": headers }))).is_refused_for_good();
    }

    let login = json!({ "type": "websocket", "url": format!("ws://{}/websocket/t", server.address()), "send": ["hi"] });
    Run::source(login).opens(Some(false));

    let alerts = Alertmanager::start();
    alert_sink(&alerts.url(), false).opens(Some(false));
    alert_sink(&alerts.url(), true).opens(Some(true));
    alert_sink(&format!("{}/missing", alerts.url()), true).is_refused();

    let sink = json!({ "type": "http", "url": format!("http://{}/hook", server.address()) });
    Run::idle_sink(sink.clone()).opens(Some(false));
    server.state().script.extend(std::iter::repeat_n(status(503, "Connection: close\r\n"), 1_000));
    let run = Run::sink_with_row(sink);
    run.is_refused();
    server.state().script = [status(200, "Connection: close\r\n")].into();
    run.opens(Some(true));
}

/// A case of the tests that share an S3 server.
pub fn s3_refuses_a_key_or_a_bucket(server: &S3) {
    for mistake in [json!({ "secret_access_key": "wrong" }), json!({ "url": "s3://missing/in/" })] {
        Run::source(bucket(&server.endpoint(), mistake.clone())).is_refused_for_good();
        Run::idle_sink(bucket(&server.endpoint(), mistake)).is_refused_for_good();
    }

    let untrusted = json!({ "ca_file": server.certificates().other_ca });
    Run::source(bucket(&server.tls_endpoint(), untrusted)).is_refused_for_good();
}

/// A case of the tests that share a Kafka broker.
pub fn kafka_refuses_a_password_or_a_topic(kafka: &Kafka) {
    let topic = json!({ "type": "kafka", "brokers": kafka.brokers(), "topic": "problems" });
    let sasl = json!({ "mechanism": "PLAIN", "username": Kafka::USER, "password": "wrong" });
    let tls = json!({ "ca_file": kafka.certificates().ca });
    let login = with(topic.clone(), json!({ "brokers": kafka.sasl_brokers(), "tls": tls, "sasl": sasl }));

    Run::source(login.clone()).is_refused_for_good();
    Run::idle_sink(login).is_refused();
    Run::source(topic.clone()).is_refused();

    // A source asks its registry only about the schema of a message.
    kafka.create_topic("problems", 1);
    kafka.kcat(&["-P", "-t", "problems"], b"\0\0\0\0\x01\x02\n");
    let registry = SchemaRegistry::start(Default::default(), true);
    let ca_file = &registry.certificates().ca;
    let options = json!({ "url": registry.url(), "ca_file": ca_file, "username": "u", "password": "wrong" });
    let avro = with(topic, json!({ "format": "avro", "schema_registry": options }));

    Run::source(avro.clone()).is_refused_for_good();
    Run::idle_sink(avro).is_refused_for_good();
}

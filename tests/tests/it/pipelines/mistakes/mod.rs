//! An operator breaks each connection option and each stored secret of a working pipeline. The command must fail with
//! the cause, the output must continue without a gap, and no worker may be blamed.

mod table;
mod web;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use squall_test_servers::{Alertmanager, Mysql, wait_for};
use squall_tests::whole::Whole;

use super::site::Site;

/// The time between the rows that are added while a command runs. A sink that needs a row to prove itself gets one.
const FEED_EVERY: Duration = Duration::from_millis(100);

/// The exit code of a change that was tried and undone, and of one that is refused without a trial.
const UNDONE: i32 = 4;
const REFUSED: i32 = 1;

/// The way in which an option is broken.
enum Change {
    /// `squall apply` gives it this value.
    Edit(Value),
    /// Its value is a stored secret, which `squall secrets set` replaces with this one.
    Secret(String),
}

/// One row of the table.
struct Mistake {
    /// The header of the component, such as `sink.out`.
    component: &'static str,
    /// The option, as a JSON pointer.
    option: &'static str,
    change: Change,
    /// The command's exit code.
    code: i32,
    /// A part of the command's error.
    cause: String,
}

impl Mistake {
    fn name(&self) -> String {
        format!("{}{}", self.component, self.option)
    }
}

/// The place where a pipeline's IDs arrive.
enum Output {
    /// The table of `sink.result`.
    Table,
    Alerts(Box<Alertmanager>),
    Folder(PathBuf),
    /// The table `passage`.
    Mysql(Box<Mysql>),
}

/// A pipeline that carries the IDs in the file of `spout.feed` through the tested connectors to its output.
struct Case {
    name: &'static str,
    /// The options of each component, by its header.
    components: Vec<(&'static str, Value)>,
    mistakes: Vec<Mistake>,
    output: Output,
}

impl Case {
    fn new(name: &'static str) -> Self {
        Self { name, components: Vec::new(), mistakes: Vec::new(), output: Output::Table }
    }

    fn feed_path(&self, site: &Site) -> PathBuf {
        site.cluster.folder().join(format!("{}.json", self.name))
    }

    fn feed(&self, site: &Site) -> Value {
        let path = self.feed_path(site);
        json!({ "type": "file", "path": path, "shared": true, "follow": true, "fields": { "id": "int" } })
    }

    /// Creates a pipeline in which `sink.out` writes the IDs to a server, and `spout.back` reads them from there.
    fn round_trip(site: &Site, name: &'static str, sink: Value, source: Value) -> Self {
        let mut case = Self::new(name);
        case.add("spout.feed", case.feed(site));
        case.add("sink.out", with(sink, json!({ "input": "feed" })));
        case.add("spout.back", with(json!({ "fields": { "id": "int" } }), source));
        case.add_result(site, "back");
        case
    }

    fn add(&mut self, header: &'static str, options: Value) {
        self.components.push((header, options));
    }

    fn add_result(&mut self, site: &Site, input: &str) {
        let table = format!("{}_result", self.name);
        site.postgres.psql(&format!("CREATE TABLE {table} (id bigint PRIMARY KEY)"));
        let url = site.postgres.url();
        self.add(
            "sink.result",
            json!({ "type": "postgres", "input": input, "url": url, "table": table, "key": ["id"] }),
        );
    }

    fn edit(&mut self, component: &'static str, option: &'static str, wrong: impl Into<Value>, cause: &str) {
        let change = Change::Edit(wrong.into());
        self.mistakes.push(Mistake { component, option, change, code: UNDONE, cause: cause.to_owned() });
    }

    /// Adds an edit that the plan already refuses.
    fn refused_edit(&mut self, component: &'static str, option: &'static str, wrong: impl Into<Value>, cause: &str) {
        let change = Change::Edit(wrong.into());
        self.mistakes.push(Mistake { component, option, change, code: REFUSED, cause: cause.to_owned() });
    }

    fn secret(&mut self, component: &'static str, option: &'static str, wrong: &str, cause: &str) {
        let change = Change::Secret(wrong.to_owned());
        self.mistakes.push(Mistake { component, option, change, code: UNDONE, cause: cause.to_owned() });
    }

    /// Keeps the mistakes with these names.
    fn only(mut self, names: &[&str]) -> Self {
        self.mistakes.retain(|mistake| names.contains(&mistake.name().as_str()));
        assert_eq!(self.mistakes.len(), names.len());
        self
    }

    fn secret_name(&self, mistake: &Mistake) -> String {
        format!("{}-{}", self.name, mistake.name()).to_lowercase().replace(['.', '/', '_'], "-")
    }

    /// Returns the working value of the secret that a mistake replaces.
    fn right_value(&self, mistake: &Mistake) -> &str {
        let (_, options) = self.components.iter().find(|(header, _)| *header == mistake.component).unwrap();
        options.pointer(mistake.option).unwrap().as_str().unwrap()
    }

    /// Writes the pipeline's file, with one edit if there is one, and returns its path.
    fn write_file(&self, site: &Site, edit: Option<&Mistake>) -> String {
        let mut text = format!("name = {:?}\n[deploy]\nopen_timeout = \"4s\"\n", self.name);
        text += "[checkpoints]\ninterval = \"300ms\"\n";

        for (header, options) in &self.components {
            let mut options = options.clone();
            for mistake in self.mistakes.iter().filter(|it| it.component == *header) {
                if let Change::Secret(_) = mistake.change {
                    *options.pointer_mut(mistake.option).unwrap() = json!({ "secret": self.secret_name(mistake) });
                }
            }
            if let Some(Mistake { component, option, change: Change::Edit(wrong), .. }) = edit
                && component == header
            {
                *options.pointer_mut(option).unwrap() = wrong.clone();
            }

            text += &format!("[{header}]\n");
            for (key, value) in options.as_object().unwrap() {
                text += &format!("{key} = {}\n", toml(value));
            }
        }

        let path = site.cluster.folder().join(format!("{}.toml", self.name));
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

/// Returns `base` with the keys of `more` added or replaced.
fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

fn toml(value: &Value) -> String {
    let Value::Object(table) = value else { return value.to_string() };
    let entries: Vec<_> = table.iter().map(|(key, value)| format!("{key:?} = {}", toml(value))).collect();
    format!("{{ {} }}", entries.join(", "))
}

/// A case whose pipeline runs.
struct Running<'a> {
    site: &'a Site,
    case: &'a Case,
    feed: File,
    /// The first ID that must arrive. A broker may drop earlier ones, which precede the source's first subscription.
    first: u64,
    next: u64,
}

impl<'a> Running<'a> {
    fn start(site: &'a Site, case: &'a Case) -> Self {
        let feed = File::options().create(true).append(true).open(case.feed_path(site)).unwrap();
        for mistake in &case.mistakes {
            if let Change::Secret(_) = mistake.change {
                site.cluster.set_secret(&case.secret_name(mistake), case.name, case.right_value(mistake));
            }
        }
        site.cluster.json(&["apply", &case.write_file(site, None), "--timeout", "150s"]).unwrap();

        let mut running = Self { site, case, feed, first: 0, next: 0 };
        wait_for("the first output", || {
            running.add_row();
            if running.output().is_empty() { Err(site.status()) } else { Ok(()) }
        });
        running.first = running.next;
        running
    }

    fn add_row(&mut self) {
        self.feed.write_all(format!("{{\"id\":{}}}\n", self.next).as_bytes()).unwrap();
        self.next += 1;
    }

    fn output(&self) -> BTreeSet<u64> {
        match &self.case.output {
            Output::Table => {
                let ids = self.site.postgres.psql(&format!("SELECT id FROM {}_result", self.case.name));
                ids.lines().map(|id| id.parse().unwrap()).collect()
            }
            Output::Mysql(server) => {
                server.sql("SELECT id FROM passage").lines().map(|id| id.parse().unwrap()).collect()
            }
            Output::Alerts(server) => {
                let alerts: Vec<Value> = serde_json::from_str(&server.alerts().unwrap()).unwrap();
                alerts.iter().map(|alert| alert["labels"]["id"].as_str().unwrap().parse().unwrap()).collect()
            }
            Output::Folder(folder) => {
                let mut ids = BTreeSet::new();
                for entry in fs::read_dir(folder).unwrap().flatten() {
                    // A hidden file is not finished.
                    if entry.file_name().to_string_lossy().starts_with('.') {
                        continue;
                    }
                    for line in fs::read_to_string(entry.path()).unwrap().lines() {
                        ids.insert(serde_json::from_str::<Value>(line).unwrap()["id"].as_u64().unwrap());
                    }
                }
                ids
            }
        }
    }

    /// Runs a command while rows flow, and returns its exit code and all that it has printed.
    fn run(&mut self, mut command: Command) -> (Option<i32>, String) {
        let path = self.site.cluster.folder().join("printed");
        let printed = File::create(&path).unwrap();
        let mut child = command.stdout(printed.try_clone().unwrap()).stderr(printed).spawn().unwrap();
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                return (status.code(), fs::read_to_string(path).unwrap());
            }
            self.add_row();
            std::thread::sleep(FEED_EVERY);
        }
    }

    fn set_secret(&mut self, mistake: &Mistake, value: &str) -> (Option<i32>, String) {
        let path = self.site.cluster.folder().join("value");
        fs::write(&path, value).unwrap();
        let mut command = self.site.cluster.verb(&["secrets", "set", &self.case.secret_name(mistake), "--wait"]);
        command.stdin(File::open(path).unwrap());
        self.run(command)
    }

    /// Waits until a new row and all earlier ones have arrived.
    fn await_output(&mut self, after: &str) {
        self.add_row();
        wait_for(&format!("complete output after {after}"), || {
            let output = self.output();
            let missing: Vec<_> = (self.first..self.next).filter(|id| !output.contains(id)).collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are missing\n{}", self.site.status())) }
        });
    }

    fn survive(&mut self, mistake: &Mistake) {
        let site = self.site;
        let case = self.case;
        let name = format!("{}: {}", case.name, mistake.name());
        eprintln!("breaking {name}");

        let (code, printed) = match &mistake.change {
            Change::Edit(_) => self.run(site.cluster.verb(&["apply", &case.write_file(site, Some(mistake))])),
            Change::Secret(wrong) => self.set_secret(mistake, wrong),
        };
        let events = || site.cluster.text(&["events"]);
        let is_expected = code == Some(mistake.code) && printed.contains(&mistake.cause);
        assert!(is_expected, "{name}: exit {code:?}\n{printed}\n{}", events());
        self.await_output(&name);

        // The wrong value would otherwise wait for the next version, which tries it first.
        if let Change::Secret(_) = mistake.change {
            let (code, printed) = self.set_secret(mistake, case.right_value(mistake));
            assert_eq!(code, Some(0), "{name}: {printed}");
        }

        let events = events();
        assert!(!events.contains("quarantine"), "{name}: {events}");
    }
}

fn survive_all(site: &Site, case: &Case) {
    let mut running = Running::start(site, case);
    for mistake in &case.mistakes {
        running.survive(mistake);
    }

    running.await_output("all mistakes");
    site.cluster.json(&["kill", case.name, "--after", "0s"]).unwrap();
}

fn site() -> Site {
    Site::new(Whole::start(1, 3))
}

#[test]
fn a_wrong_port_password_or_key_does_not_stop_the_output() {
    let site = site();
    let server = squall_test_servers::Broker::redis();
    let case = table::redis(&site, &server).only(&["spout.back/server", "sink.out/password", "sink.out/stream"]);
    survive_all(&site, &case);
}

mod soak {
    use squall_test_servers::{Broker, Port, S3, SchemaRegistry};

    use super::web::WebServer;
    use super::{Case, Site, site, survive_all, table};

    fn on_new_site(case: impl FnOnce(&Site) -> Case) {
        let site = site();
        survive_all(&site, &case(&site));
    }

    #[test]
    #[ignore = "soak"]
    fn postgres() {
        on_new_site(table::postgres);
    }

    #[test]
    #[ignore = "soak"]
    fn lookup_table() {
        on_new_site(table::lookup_table);
    }

    #[test]
    #[ignore = "soak"]
    fn mysql() {
        on_new_site(table::mysql);
    }

    #[test]
    #[ignore = "soak"]
    fn kafka() {
        let registry = SchemaRegistry::start(Default::default(), true);
        on_new_site(|site| table::kafka(site, &registry));
    }

    #[test]
    #[ignore = "soak"]
    fn redis() {
        let server = Broker::redis();
        on_new_site(|site| table::redis(site, &server));
    }

    #[test]
    #[ignore = "soak"]
    fn nats() {
        let server = Broker::nats(None);
        on_new_site(|site| table::nats(site, &server));
    }

    #[test]
    #[ignore = "soak"]
    fn mqtt() {
        let server = Broker::mosquitto("acl_file rules");
        on_new_site(|site| table::mqtt(site, &server));
    }

    #[test]
    #[ignore = "soak"]
    fn s3() {
        let server = S3::start();
        on_new_site(|site| table::s3(site, &server));
    }

    #[test]
    #[ignore = "soak"]
    fn web() {
        let site = site();
        for kind in ["sse", "websocket", "bluesky"] {
            let server = WebServer::start();
            survive_all(&site, &table::web(&site, &server, kind));
        }
    }

    #[test]
    #[ignore = "soak"]
    fn alertmanager() {
        on_new_site(table::alertmanager);
    }

    #[test]
    #[ignore = "soak"]
    fn listener() {
        let port = Port::reserve();
        on_new_site(|site| table::listener(site, &port));
    }

    #[test]
    #[ignore = "soak"]
    fn file() {
        on_new_site(table::file);
    }
}

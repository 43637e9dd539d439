//! The `read` role learns what went wrong and where, but gets no value of a row on any route.

use std::fs;
use std::process::{Child, Command, Stdio};

use squall_test_servers::wait_for;
use squall_tests::whole::Member;

use super::site::Site;

/// The start of every value that must not leak.
const VALUE: &str = "CARD-";

/// The source rejects one row, the database one, and the query all others. A sink prints rows to the slot's log.
const CARDS: &str = r#"
name = "cards"
source.payments = { type = "file", path = INPUT, shared = true, follow = true, fields = { card = "text", qty = "int" } }
bolt.numbers.sql = "SELECT CAST(card AS BIGINT) AS n FROM payments"
sink.numbered = { type = "stdout", input = "numbers" }
sink.printed = { type = "stdout", input = "payments" }
sink.stored = { type = "postgres", input = "payments", url = { secret = "payments" }, table = "payments" }
"#;

/// Stops at the first bad record.
const STRICT: &str = r#"
name = "strict"
sink.printed = { type = "stdout", input = "payments" }

[source.payments]
type = "file"
path = INPUT
shared = true
follow = true
on_error = "fail"
fields = { qty = "int" }
"#;

/// Finishes, so the masters store its issues.
const ENDED: &str = r#"
name = "ended"
source.payments = { type = "file", path = INPUT, shared = true, fields = { qty = "int" } }
sink.printed = { type = "stdout", input = "payments" }
"#;

/// An edit of the query makes it reject every row, so an event has the reason for the rollback.
const EDITED: &str = r#"
name = "edited"
source.numbers = { type = "generator", rate = 50, fields.n = { type = "int", min = 1, max = 9 } }
bolt.query.sql = "SELECT CAST(PREFIX || CAST(n AS TEXT) AS BIGINT) AS n FROM numbers"
sink.printed = { type = "stdout", input = "query" }
"#;

const PIPELINES: [&str; 4] = ["cards", "strict", "ended", "edited"];

/// The routes that give operators a value, each with what readers must learn there instead. A route is a command, or a
/// path of the HTTP API.
const QUOTING: [(&str, &[&str]); 15] = [
    ("status", &["payments has rejected 1", "field `qty` has an invalid value", "stored has rejected 1", "bad record"]),
    ("describe cards", &["the sink or its target refuses the row", "numbers has rejected 2"]),
    ("describe ended", &["field `qty` has an invalid value"]),
    ("describe edited", &["was rolled back"]),
    ("why strict", &["component payments", "bad record: field `qty` has an invalid value"]),
    ("top --once", &["field `qty` has an invalid value"]),
    ("events", &["the upgrade of edited to version 2 was rolled back"]),
    ("logs cards", &["component stored rejected a record: the sink or its target refuses the row"]),
    ("logs edited", &["component query rejected a record"]),
    ("logs cards --grep CARD-", &[]),
    ("/api/v1/cluster", &["field `qty` has an invalid value"]),
    ("/api/v1/topologies/cards", &[r#""message":"field `qty` has an invalid value"#]),
    ("/api/v1/stream?topology=strict", &["bad record: field `qty` has an invalid value"]),
    ("/api/v1/events", &["the upgrade of edited to version 2 was rolled back"]),
    ("/api/v1/topologies/strict/logs", &["component payments (task 1) failed: bad record"]),
];

/// The other routes. `NAME` stands for each pipeline.
const OTHERS: [&str; 17] = [
    "topologies",
    "workers",
    "describe NAME",
    "why NAME",
    "logs NAME",
    "checkpoints NAME",
    "plan kill NAME",
    "tap NAME payments --stream __samples",
    "/metrics",
    "/api/v1/alerts",
    "/api/v1/topologies/NAME",
    "/api/v1/topologies/NAME/checkpoints",
    "/api/v1/topologies/NAME/definition",
    "/api/v1/topologies/NAME/history",
    "/api/v1/topologies/NAME/versions",
    "/api/v1/topologies/NAME/pipeline",
    "/api/v1/topologies/NAME/tap?component=payments&stream=__samples",
];

struct Caller<'a> {
    master: &'a Member,
    token: String,
}

impl<'a> Caller<'a> {
    fn new(site: &'a Site, role: &str) -> Self {
        let created = site.cluster.json(&["tokens", "create", role, "--role", role]).unwrap();
        Self { master: site.cluster.member("master-1"), token: created["token"].as_str().unwrap().to_owned() }
    }

    fn start(&self, route: &str) -> Child {
        let mut command;
        if route.starts_with('/') {
            // Only the time limit ends a stream.
            command = Command::new("curl");
            command.args(["-q", "--silent", "--noproxy", "*", "--max-time", "3"]);
            command.args(["-H", &format!("authorization: Bearer {}", self.token)]);
            command.arg(format!("http://{}{route}", self.master.http));
        } else {
            command = Command::new(squall_tests::binary::squall());
            command.args(["-o", "json", "--connect", &self.master.address, "--token", &self.token]);
            command.args(route.split(' '));
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn get(&self, route: &str) -> String {
        output(self.start(route))
    }

    /// Writes a debug bundle with the logs of all daemons, and returns the text of its files.
    fn bundle(&self, site: &Site, flags: &str) -> String {
        let folder = site.cluster.folder();
        let file = folder.join("bundle.tar.gz");
        let said = self.get(&format!("debug bundle {} --data-dir {}{flags}", file.display(), folder.display()));

        let unpacked = Command::new("tar").arg("xzOf").arg(&file).output().unwrap();
        assert!(unpacked.status.success(), "{said}");
        fs::remove_file(file).unwrap();
        String::from_utf8(unpacked.stdout).unwrap()
    }
}

fn output(child: Child) -> String {
    let output = child.wait_with_output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn submit_pipelines(site: &Site) {
    site.postgres.psql("CREATE TABLE payments (card text, qty bigint CHECK (qty < 10))");
    site.cluster.set_secret("payments", "cards", &site.postgres.url());

    let input = site.cluster.folder().join("payments.jsonl");
    let rows = [r#"{"card":"CARD-1","qty":1}"#, r#"{"card":"CARD-5199","qty":50}"#, r#"{"card":"7","qty":"CARD-6"}"#];
    fs::write(&input, rows.join("\n") + "\n").unwrap();
    let with_input = |text: &str| text.replace("INPUT", &format!("{input:?}"));

    site.submit("cards", &with_input(CARDS), &[]);
    site.submit("strict", &with_input(STRICT), &[]);
    site.submit("ended", &with_input(ENDED), &[]);
    site.await_output("events", "the end of the input", |events| events.contains("topology-finished"));
    site.await_output("status", "the refused row", |status| status.contains("Failing row contains (CARD-5199, 50)"));

    // This comes last, so that no other pipeline takes the slot that has the logs of the failed version.
    site.submit("edited", &EDITED.replace("PREFIX", "'1'"), &["--wait"]);
    site.submit("edited", &EDITED.replace("PREFIX", "'CARD' || '-'"), &["--update"]);
    site.await_output("events", "the rollback", |events| events.contains("upgrade-undone"));
}

pub fn the_read_role_sees_no_row(site: &Site) {
    submit_pipelines(site);
    let operator = Caller::new(site, "operate");
    let reader = Caller::new(site, "read");

    for (route, summaries) in QUOTING {
        wait_for(route, || {
            // Both watch at once, because the dashboard shares its samples among viewers.
            let operating = operator.start(route);
            let public = reader.get(route);
            let whole = output(operating);
            assert!(!public.contains(VALUE), "{route} gives a reader a row: {public}");

            let is_complete = whole.contains(VALUE) && summaries.iter().all(|summary| public.contains(summary));
            if is_complete { Ok(()) } else { Err(format!("an operator gets {whole}\na reader gets {public}")) }
        });
    }

    for route in OTHERS {
        let names = if route.contains("NAME") { &PIPELINES[..] } else { &PIPELINES[..1] };
        for name in names {
            let public = reader.get(&route.replace("NAME", name));
            assert!(!public.is_empty() && !public.contains(VALUE), "{route} of {name}: {public}");
        }
    }

    for caller in [&reader, &operator] {
        let bundle = caller.bundle(site, "");
        assert!(bundle.contains("component stored rejected a record") && !bundle.contains(VALUE), "{bundle}");
    }
    assert!(operator.bundle(site, " --include-rows").contains("Failing row contains (CARD-5199, 50)"));
}

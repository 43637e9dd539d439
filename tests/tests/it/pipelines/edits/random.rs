//! Random edits on a cluster, with writes, kills and rollbacks. PostgreSQL computes the expected results.
//!
//! Each seed has a pipeline with two parts. One follows a table, and the other reads a topic whose messages the table `log`
//! also has. Its column `counted` is the model: a rebuild applies the new filter to all rows, and any other edit only to
//! later ones.

use std::fs;
use std::ops::Range;

use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::Rng;
use squall_tests::whole::{Whole, kill};

use super::Database;

const TABLES: &str = "
    CREATE TABLE sales (id int PRIMARY KEY, shop int, cents int, note text);
    CREATE TABLE log (id serial, shop int, cents int, counted bool);
    CREATE TABLE archive (id int, shop int, cents int);
    CREATE TABLE of_table (k bigint PRIMARY KEY, v bigint);
    CREATE TABLE of_log (k bigint PRIMARY KEY, v bigint)";

const FILTERS: [&str; 4] = ["cents >= 0", "cents < 40", "cents > 20", "shop <> 1"];
const QUERIES: [&str; 7] = [
    "SELECT shop AS k, sum(cents) AS v FROM input GROUP BY shop",
    "SELECT shop AS k, sum(cents * 3) AS v FROM input GROUP BY shop",
    "SELECT cents % 7 AS k, count(DISTINCT shop) AS v FROM input GROUP BY cents % 7",
    "SELECT cents AS k, count(*) AS v FROM input GROUP BY cents HAVING count(*) % 2 = 1",
    "SELECT id AS k, cents AS v FROM input",
    "SELECT DISTINCT ON (shop) shop AS k, id AS v FROM input ORDER BY shop, cents DESC, id",
    "SELECT a.shop AS k, count(b.id) AS v FROM input a LEFT JOIN input b ON a.cents = b.id GROUP BY a.shop",
];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Part {
    filter: usize,
    query: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Version {
    table: Part,
    log: Part,
    has_note: bool,
    is_renamed: bool,
}

struct Trial<'a> {
    cluster: &'a Whole,
    kafka: &'a Kafka,
    database: Database<'a>,
    name: String,
    rng: Rng,
    version: Version,
}

/// Makes `edits` edits for each seed. The seeds run side by side.
pub fn run(cluster: &Whole, kafka: &Kafka, postgres: &Postgres, seeds: Range<u64>, edits: usize) {
    std::thread::scope(|scope| {
        for seed in seeds {
            let name = format!("seed{seed}");
            let database = Database::create(postgres, &name);
            let trial = Trial { cluster, kafka, database, name, rng: Rng::new(seed), version: Version::default() };
            scope.spawn(move || trial.run(edits));
        }
    });
}

impl Trial<'_> {
    fn run(mut self, edits: usize) {
        self.database.psql(TABLES);
        self.kafka.create_topic(&self.name, 3);
        self.write();
        self.apply(self.version, &[]).unwrap();
        self.verify();

        for number in 0..edits {
            let new = self.draw();
            println!("{} edit {number}: {new:?}", self.name);
            self.edit(new, number % 25 == 1);
            self.write();
            self.verify();
        }
        self.cluster.json(&["kill", &self.name, "--after", "0s", "--wait"]).unwrap();
    }

    fn draw(&mut self) -> Version {
        let mut new = self.version;
        while new == self.version {
            let part = if self.rng.percent(50) { &mut new.table } else { &mut new.log };
            match self.rng.below(8) {
                0 => new.has_note ^= true,
                1 => new.is_renamed ^= true,
                2..5 => part.filter = self.rng.below(FILTERS.len()),
                _ => part.query = self.rng.below(QUERIES.len()),
            }
        }
        new
    }

    fn edit(&mut self, new: Version, rolls_back: bool) {
        if rolls_back {
            self.begin_and_roll_back();
        }

        // Another query over the log may be accepted from now on, for which there is no model.
        if new.log.query == self.version.log.query && self.rng.percent(70) {
            match self.apply(new, &["--from-now-on"]) {
                Ok(()) => {
                    self.version = new;
                    return;
                }
                Err(refusal) => assert!(refusal.contains("--rebuild"), "{refusal}"),
            }
        }

        self.write();
        let victim = self.rng.percent(30).then(|| self.rng.below(3));
        let before = self.running_version();
        std::thread::scope(|scope| {
            let rebuild = scope.spawn(|| self.apply(new, &["--rebuild", "--delete-stale"]).unwrap());
            let Some(victim) = victim else { return };

            wait_for("the switch", || {
                (rebuild.is_finished() || self.running_version() != before).then_some(()).ok_or("")
            });
            let mut slots = self.cluster.slots(&self.name).unwrap().into_iter().filter(|it| it.state == "running");
            slots.nth(victim).into_iter().for_each(|slot| kill(slot.pid));
        });

        if new.table == self.version.table && new.has_note == self.version.has_note {
            self.database.psql(&format!("UPDATE log SET counted = {}", FILTERS[new.log.filter]));
        }
        self.version = new;
    }

    /// Begins a rebuild that cannot finish, and returns to the current version.
    fn begin_and_roll_back(&mut self) {
        let log = Part { query: (self.version.log.query + 1) % QUERIES.len(), ..self.version.log };
        let slow = Version { log, ..self.version };
        let is_rebuilding = || {
            let described = self.cluster.json(&["describe", &self.name])?.to_string();
            if described.contains("SQ9040") { Ok(()) } else { Err(described) }
        };

        std::thread::scope(|scope| {
            self.kafka.freeze();
            let rebuild = scope.spawn(|| self.apply(slow, &["--rebuild", "--delete-stale"]));
            wait_for("the rebuild", is_rebuilding);

            self.database.psql("UPDATE sales SET cents = 59 - cents");
            wait_for("the rollback", || self.cluster.json(&["rollback", &self.name]));
            self.kafka.resume();
            assert!(rebuild.join().unwrap().is_err(), "apply must not report a rebuild that has not finished");
        });

        self.write();
        self.verify();
    }

    fn apply(&self, version: Version, flags: &[&str]) -> Result<(), String> {
        let name = &self.name;
        let url = &self.database.url;
        let fields = "id = 'int', shop = 'int', cents = 'int'";
        let note = if version.has_note { ", note = 'text'" } else { "" };
        let [table, log] = if version.is_renamed { ["orders", "events"] } else { ["sales", "log"] };

        let part = |part: Part, source: &str, target: &str| {
            format!(
                "[bolt.{target}_input]\nsql = 'SELECT id, shop, cents FROM {source} WHERE {}'\n[bolt.{target}_result]\nsql = '{}'\n\
                 [sink.{target}]\ntype = 'postgres'\nurl = '{url}'\ninput = '{target}_result'\ntable = '{target}'\nkey = ['k']\n",
                FILTERS[part.filter],
                QUERIES[part.query].replace("input", &format!("{target}_input"))
            )
        };
        let text = format!(
            "name = '{name}'\nparallelism = 2\n[checkpoints]\ninterval = '200ms'\n[deploy]\nkeep_old = '1ms'\n\
             [spout.{table}]\ntype = 'postgres-cdc'\nurl = '{url}'\ntable = 'sales'\nkey = ['id']\nfields = {{ {fields}{note} }}\n\
             [spout.{log}]\ntype = 'kafka'\nbrokers = '{}'\ntopic = '{name}'\nfields = {{ {fields} }}\n\
             [sink.archive]\ntype = 'postgres'\nurl = '{url}'\ninput = '{log}'\ntable = 'archive'\n{}{}",
            self.kafka.brokers(),
            part(version.table, table, "of_table"),
            part(version.log, log, "of_log"),
        );

        let file = self.cluster.folder().join(format!("{name}.toml"));
        fs::write(&file, text).unwrap();
        self.cluster.json(&[&["apply", file.to_str().unwrap()], flags].concat()).map(drop)
    }

    /// Changes the table, and appends to the log.
    fn write(&mut self) {
        let mut changes = Vec::new();
        let mut added = Vec::new();
        for _ in 0..12 {
            let id = self.rng.below(60);
            let values = format!("{}, {}", self.rng.below(5), self.rng.below(60));

            changes.push(if self.rng.percent(25) {
                format!("DELETE FROM sales WHERE id = {id}")
            } else {
                format!("INSERT INTO sales VALUES ({id}, {values}) ON CONFLICT (id) DO UPDATE SET (shop, cents) = ({values})")
            });
            added.push(format!("({values})"));
        }
        self.database.psql(&changes.join(";"));

        let messages = self.database.psql(&format!(
            "WITH new AS (INSERT INTO log (shop, cents, counted) SELECT *, {} FROM (VALUES {}) v (shop, cents) RETURNING *)
             SELECT id || '=' || to_json(new) FROM new",
            FILTERS[self.version.log.filter],
            added.join(",")
        ));
        self.kafka.kcat(&["-P", "-t", &self.name, "-K=", "-X", "enable.idempotence=true"], messages);
    }

    fn verify(&self) {
        let Version { table, log, .. } = self.version;
        let over = |rows: &str, part: Part| format!("WITH input AS (SELECT * FROM {rows}) {}", QUERIES[part.query]);

        for (target, expected) in [
            ("archive", "SELECT id, shop, cents FROM log".to_owned()),
            ("of_log", over("log WHERE counted", log)),
            ("of_table", over(&format!("sales WHERE {}", FILTERS[table.filter]), table)),
        ] {
            let difference =
                format!("(TABLE {target} EXCEPT ALL ({expected})) UNION ALL (({expected}) EXCEPT ALL TABLE {target})");
            self.database.wait_until(&format!("SELECT NOT EXISTS ({difference})"), || {
                format!("{}: {}\n{}", self.name, self.database.psql(&difference), self.status())
            });
        }
    }

    fn running_version(&self) -> u64 {
        wait_for("the version", || self.cluster.json(&["describe", &self.name]))["summary"]["version"].as_u64().unwrap()
    }

    fn status(&self) -> String {
        self.cluster.text(&["status"])
    }
}

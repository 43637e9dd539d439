//! An operator's mistake is refused or undone, and the output continues.

use std::cell::Cell;

use squall_test_servers::{Port, Postgres, wait_for};

use super::site::{Site, run};

/// Counts the rows of `in.jsonl` in the table `NAME`.
const TOTALS: &str = r#"name = "NAME"
spout.rows = { type = "file", path = "in.jsonl", follow = true, shared = true, fields = { key = "int" } }
bolt.counts.sql = "SELECT key, count(*) AS n FROM rows GROUP BY key"
sink.db = { type = "postgres", input = "counts", url = { secret = "db" }, table = "NAME", key = ["key"] }
"#;

/// A cluster of three nodes, and a database to which only the roles `first` and `second` can log in.
struct Shop {
    site: Site,
    postgres: Postgres,
    rows: Cell<u32>,
}

impl Shop {
    fn start(tables: &[&str]) -> Self {
        let postgres = Postgres::start();
        postgres
            .psql("CREATE ROLE first LOGIN SUPERUSER PASSWORD 'p'; CREATE ROLE second LOGIN SUPERUSER PASSWORD 'p'");

        let shop = Self { site: Site::start(3), postgres, rows: Cell::new(0) };
        shop.site.write("in.jsonl", "");
        for table in tables {
            shop.postgres.psql(&format!("CREATE TABLE {table} (key bigint PRIMARY KEY, n bigint)"));
            shop.site.write(&format!("{table}.toml"), &TOTALS.replace("NAME", table));
        }
        shop
    }

    fn set(&self, flags: &str, role: &str) -> super::site::Ran {
        let url = self.postgres.url();
        let (_, server) = url.split_once('@').unwrap();
        run(&mut self.site.command(&format!("secrets set db {flags}")), &format!("postgres://{role}:p@{server}"))
    }

    /// Sends a row, and waits until the tables have counted each row once.
    #[track_caller]
    fn assert_counts(&self, tables: &[&str]) {
        self.site.append("in.jsonl", "{\"key\":1}\n");
        self.rows.set(self.rows.get() + 1);

        for table in tables {
            wait_for(&format!("{} rows in {table}", self.rows.get()), || {
                let found = self.postgres.psql(&format!("SELECT n FROM {table}"));
                if found == self.rows.get().to_string() { Ok(()) } else { Err(found + &self.site.run("status").text) }
            });
        }
    }

    #[track_caller]
    fn await_sessions(&self, role: &str, expected: bool) {
        let query = format!("SELECT count(*) > 0 FROM pg_stat_activity WHERE usename = '{role}'");
        wait_for(&query, || Some(self.postgres.psql(&query)).filter(|it| (it == "t") != expected).map_or(Ok(()), Err));
    }
}

#[test]
fn a_wrong_secret_pauses_one_pipeline_and_a_right_one_reaches_all_that_can_restart() {
    let shop = Shop::start(&["a", "b", "memory"]);
    let site = &shop.site;
    site.edit("memory.toml", "\nspout", "\ncheckpoints.enabled = false\nspout");
    shop.postgres.psql("CREATE TABLE plain (key bigint PRIMARY KEY, n bigint)");
    let stateless = TOTALS.replace("NAME", "plain").replace("count(*) AS n FROM rows GROUP BY key", "0 AS n FROM rows");
    site.write("plain.toml", &stateless.replace("\nspout", "\ncheckpoints.enabled = false\nspout"));

    shop.set("--for a,b,memory", "first").expect(0, "is set");
    site.run("secrets grant db --for plain").expect(0, "granted");
    site.run("apply a.toml b.toml memory.toml plain.toml").expect(0, "4 created");
    shop.assert_counts(&["a", "b", "memory"]);

    shop.set("--wait", "typo").expect(4, "a has returned to the previous value of secret db");
    shop.assert_counts(&["a", "b", "memory"]);
    assert!(site.run("status").text.contains("SQ6214"));
    let events = site.run("events").text;
    assert!(!["b", "memory", "plain"].iter().any(|name| events.contains(&format!("{name} was restarted"))), "{events}");

    // Both of these databases would accept the rows.
    let other = Postgres::start();
    other.psql("CREATE TABLE a (key bigint PRIMARY KEY, n bigint)");
    shop.postgres.psql("CREATE DATABASE staging");
    let staging = shop.postgres.url().rsplit_once('/').unwrap().0.to_owned() + "/staging";
    for (url, cause) in [(other.url(), "no replica of the previous one"), (staging, "`staging` instead of")] {
        run(&mut site.command("secrets set db --wait"), &url).expect(4, cause);
        shop.assert_counts(&["a", "b", "memory"]);
    }
    assert_eq!(other.psql("SELECT count(*) FROM a"), "0");

    let set = shop.set("--wait", "second").expect(0, "restarted a, b, plain");
    assert!(set.contains("only with `squall restart memory`"), "{set}");
    assert!(site.run("status").text.contains("SQ6215"));

    site.run("restart memory --wait").expect(0, "memory");
    site.until("secrets", |it| it["secrets"][0]["rollout"] == serde_json::json!([]));
    shop.await_sessions("first", false);
    shop.assert_counts(&["a", "b", "memory"]);
}

#[test]
fn an_edit_that_does_not_work_is_undone_but_an_outage_does_not_undo_one() {
    let mut shop = Shop::start(&["a"]);
    shop.set("--for a", "first").expect(0, "is set");
    shop.site.run("apply a.toml").expect(0, "1 created");
    shop.assert_counts(&["a"]);
    let working = shop.site.read("a.toml");

    // The old version cannot read the state of a further aggregate, so the new one must commit none.
    shop.site.edit("a.toml", "count(*) AS n", "count(*) AS n, sum(key) AS total");
    shop.site.run("apply a.toml").expect(4, "total");
    shop.assert_counts(&["a"]);

    shop.site.write("a.toml", &working.replace("shared = true,", "shared = true, tag = \"gpu\","));
    shop.site.run("apply a.toml --dry-run").expect(1, "rows needs a worker with the tag `gpu`");
    shop.site.write("b.toml", &shop.site.read("a.toml").replace("name = \"a\"", "name = \"b\""));
    shop.site.run("apply b.toml").expect(1, "rows needs a worker with the tag `gpu`");

    shop.postgres.kill();
    shop.site.write("a.toml", &working.replace("FROM rows", "FROM rows WHERE key > 0"));
    shop.site.run("apply a.toml --from-now-on").expect(0, "1 updated");
    shop.postgres.restart();
    shop.assert_counts(&["a"]);

    lose_the_old_version_during_a_trial(&mut shop);

    shop.site.append(
        "a.toml",
        r#"sink.lost = { type = "postgres", input = "rows", url = { secret = "db" }, table = "missing" }"#,
    );
    shop.site.append("a.toml", "\ndeploy.keep_old = \"1ms\"");
    shop.site.run("apply a.toml --ignore-failures").expect(4, "is deployed, but does not work");
    shop.site.until("describe a", |it| it["upgrade"].is_null());
    shop.site.run("rebalance a --evenly --wait").expect(4, "does not work");
}

fn lose_the_old_version_during_a_trial(shop: &mut Shop) {
    let closed = Port::reserve();
    let sink =
        format!(r#"sink.typo = {{ type = "redis", input = "rows", server = "{}", stream = "s" }}"#, closed.address());
    shop.site.write("typo.toml", &(shop.site.read("a.toml") + &sink));
    let old = shop.site.slot("a").to_string();

    let mut apply = shop.site.command("apply typo.toml");
    let applying = std::thread::spawn(move || run(&mut apply, ""));
    shop.site.until("status", |it| it.to_string().contains("component typo"));
    shop.site.unplug((1..=3).find(|number| old.contains(&format!("\"n{number}"))).unwrap());

    applying.join().unwrap().expect(4, "rolled back");
    shop.assert_counts(&["a"]);
}

#[test]
fn a_copy_does_not_take_records_from_its_original() {
    let site = Site::start(1);
    let redis = Port::reserve();
    let file = format!(
        r#"name = "first"
spout.rows = {{ type = "redis", server = "{}", stream = "s", group = "g", fields = {{ key = "int" }} }}
sink.out = {{ type = "file", input = "rows", path = "first.jsonl" }}
"#,
        redis.address()
    );
    site.write("first.toml", &file);
    site.run("apply first.toml").expect(0, "has a problem");

    site.write("copy.toml", &file.replace("first", "copy"));
    site.run("apply copy.toml").expect(1, "SQ5047");

    site.edit("copy.toml", "key = ", "id = ");
    site.run("submit copy.toml").expect(1, "SQ5047");

    site.edit("copy.toml", "group = ", "claim_after = \"5s\", group = ");
    site.run("apply copy.toml --dry-run").expect(0, "if they read the same server");

    site.edit("copy.toml", "\"g\"", "\"h\"");
    assert!(!site.run("apply copy.toml").expect(0, "1 created").contains("the same"));

    site.edit("copy.toml", "copy.jsonl", "first.jsonl");
    site.run("apply copy.toml --dry-run").expect(1, "a single file can have only one writer");

    site.edit("copy.toml", "path = ", "shared_target = true, path = ");
    site.run("apply copy.toml --dry-run").expect(0, "first already writes to file");
}

#[test]
fn a_listener_stays_on_its_worker_and_a_sink_without_rows_is_unproven() {
    let site = Site::start(3);
    let listen = Port::reserve_until_exit();
    let hook = Port::reserve();
    let file = format!(
        r#"name = "in"
spout.rows = {{ type = "http", listen = "{listen}", fields = {{ key = "int" }} }}
sink.hook = {{ type = "http", input = "rows", url = "http://{}/first" }}
"#,
        hook.address()
    );
    site.write("in.toml", &file);
    site.run("apply in.toml").expect(0, "1 created");
    let worker = || site.json("describe in")["slots"][0]["slot"]["worker"].as_str().unwrap().to_owned();
    let home = worker();

    site.append("in.toml", "# A comment.\n");
    assert!(!site.run("apply in.toml").expect(0, "1 updated").contains("unproven"));
    assert_eq!(worker(), home);

    site.edit("in.toml", "/first", "/second");
    site.run("apply in.toml").expect(0, "hook of in is unproven");
    site.run("balance").expect(0, "");
    assert_eq!(worker(), home);
}

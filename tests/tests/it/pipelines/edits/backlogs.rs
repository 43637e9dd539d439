//! A target that is down holds up no other output.

use squall_test_servers::{Postgres, wait_for};
use squall_tests::whole::{Whole, kill};

use super::{Database, apply, sell, wait_for_value};

pub fn other_outputs_go_on(cluster: &Whole, postgres: &Postgres) {
    for (name, input, options) in [("keyed", "totals", ", key = ['shop']"), ("appending", "sales", "")] {
        let database = Database::create(postgres, name);
        let constraint = if options.is_empty() { "" } else { "PRIMARY KEY" };
        database.psql(&format!("CREATE TABLE target (shop text {constraint}, cents bigint)"));

        let path = cluster.folder().join(format!("{name}.jsonl"));
        let file = format!(
            "source.sales = {{ type = 'file', path = '{}', follow = true, fields = {{ shop = 'text', cents = 'int' }} }}
             bolt.totals.sql = 'SELECT shop, sum(cents) AS cents FROM sales GROUP BY shop'
             result.totals = {{}}
             sink.target = {{ type = 'postgres', url = '{}', input = '{input}', table = 'target'{options} }}",
            path.display(),
            database.url,
        );
        let query = format!("SELECT sum(cents) AS v FROM {name}.totals");
        let wait_for_target = |cents: i64| {
            database.wait_until(&format!("SELECT sum(cents) = {cents} FROM target"), || cluster.text(&["status"]));
        };

        sell(&path, &[("a", 1)]);
        apply(cluster, name, &file, &[]).unwrap();
        wait_for_target(1);

        postgres.psql(&format!("ALTER DATABASE {name} CONNECTION LIMIT 0 ALLOW_CONNECTIONS false"));
        postgres.psql(&format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"));
        for (cents, total) in [(10, 21), (100, 221)] {
            sell(&path, &[("a", cents), ("b", cents)]);
            wait_for_value(cluster, &query, total);
        }
        wait_for("the backlog", || {
            let status = cluster.text(&["status"]);
            if status.contains("the other outputs go on") { Ok(()) } else { Err(status) }
        });

        // The backlog is in the checkpoint.
        cluster.slots(name).unwrap().iter().for_each(|slot| kill(slot.pid));
        sell(&path, &[("c", 1_000)]);
        wait_for_value(cluster, &query, 1_221);

        // It also survives a rescale and a rebuild.
        let edited =
            file.replace("sales GROUP", "sales WHERE cents > 1 GROUP").replace("'target'", "'target', parallelism = 2");
        apply(cluster, name, &edited, &[]).unwrap();
        sell(&path, &[("c", 2)]);
        wait_for_value(cluster, &query, 1_222);

        postgres.psql(&format!("ALTER DATABASE {name} CONNECTION LIMIT -1 ALLOW_CONNECTIONS true"));
        wait_for_target(if options.is_empty() { 1_223 } else { 1_222 });
        cluster.json(&["kill", name, "--after", "0s", "--wait"]).unwrap();
    }
}

pub fn a_full_backlog_holds_the_sources_and_loses_nothing(cluster: &Whole, postgres: &Postgres) {
    let database = Database::create(postgres, "bounded");
    database.psql("CREATE TABLE target (shop text, cents bigint)");

    let path = cluster.folder().join("bounded.jsonl");
    let file = format!(
        "source.sales = {{ type = 'file', path = '{}', follow = true, fields = {{ shop = 'text', cents = 'int' }} }}
         bolt.totals.sql = 'SELECT sum(cents) AS cents FROM sales'
         result.totals = {{}}
         sink.target = {{ type = 'postgres', url = '{}', input = 'sales', table = 'target', backlog = '4KiB' }}",
        path.display(),
        database.url,
    );
    let query = "SELECT cents AS v FROM bounded.totals";
    sell(&path, &[("a", 1)]);
    apply(cluster, "bounded", &file, &[]).unwrap();
    database.wait_until("SELECT count(*) = 1 FROM target", || cluster.text(&["status"]));

    postgres.psql("ALTER DATABASE bounded ALLOW_CONNECTIONS false");
    postgres.psql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'bounded'");
    sell(&path, &[("a", 1)]);
    wait_for_value(cluster, query, 2);

    sell(&path, &vec![("b", 1); 3_000]);
    wait_for("the bound", || {
        let status = cluster.text(&["status"]);
        if status.contains("so the sources wait too") { Ok(()) } else { Err(status) }
    });

    postgres.psql("ALTER DATABASE bounded ALLOW_CONNECTIONS true");
    database.wait_until("SELECT count(*) = 3002 FROM target", || cluster.text(&["status"]));
    wait_for_value(cluster, query, 3_002);
    cluster.json(&["kill", "bounded", "--after", "0s", "--wait"]).unwrap();
}

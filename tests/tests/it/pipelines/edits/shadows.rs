//! Edits without a flag, which are rebuilt beside the running version.

use squall_test_servers::{Postgres, wait_for};
use squall_tests::whole::Whole;

use super::{Database, apply, sell, wait_for_value};

pub fn a_total_is_rebuilt_beside_the_running_version(cluster: &Whole, postgres: &Postgres) {
    let database = Database::create(postgres, "shadows");
    database
        .psql("CREATE TABLE totals (shop text PRIMARY KEY, total bigint); CREATE TABLE archive (shop text, cents int)");
    let path = cluster.folder().join("shadows.jsonl");
    let file = |condition: &str| {
        format!(
            "source.sales = {{ type = 'file', path = '{}', follow = true, fields = {{ shop = 'text', cents = 'int' }} }}
             bolt.totals.sql = 'SELECT shop, sum(cents) AS total FROM sales {condition} GROUP BY shop'
             result.totals = {{}}
             sink.table = {{ type = 'postgres', url = '{url}', input = 'totals', table = 'totals', key = ['shop'] }}
             sink.archive = {{ type = 'postgres', url = '{url}', input = 'sales', table = 'archive' }}",
            path.display(),
            url = database.url,
        )
    };
    let wait_for_totals = |expected: &str| {
        let query = format!("SELECT string_agg(shop || total, ' ' ORDER BY shop) = '{expected}' FROM totals");
        database.wait_until(&query, || database.psql("TABLE totals") + &cluster.text(&["status"]));
    };

    sell(&path, &[("a", 300), ("a", -50), ("a", 5), ("b", -7), ("c", 1)]);
    apply(cluster, "shadows", &file(""), &[]).unwrap();
    wait_for_totals("a255 b-7 c1");

    database.psql("INSERT INTO totals VALUES ('other', 9)");
    let version_of_c = || database.psql("SELECT xmin FROM totals WHERE shop = 'c'");
    let before = version_of_c();

    let positive = file("WHERE cents > 0");
    wait_for("the size of the history", || {
        let preview = apply(cluster, "shadows", &positive, &["--dry-run"])?;
        if preview.contains("reads about 5 records of `sales`") { Ok(()) } else { Err(preview) }
    });
    apply(cluster, "shadows", &positive, &[]).unwrap();
    wait_for_totals("a305 c1 other9");
    wait_for_value(cluster, "SELECT sum(total) AS v FROM shadows.totals", 306);
    assert_eq!(version_of_c(), before, "an unchanged row is not written again");

    // The new version cannot open its sink, so its rebuild must leave no trace.
    let broken = file("WHERE cents > 100").replace("table = 'archive'", "table = 'missing'");
    apply(cluster, "shadows", &broken, &[]).unwrap_err();
    sell(&path, &[("c", 2)]);
    wait_for_totals("a305 c3 other9");

    // This edit fails on the sales of `c`, whose key must stay.
    let faulty = file("WHERE cents > 0 AND 1 / (ascii(shop) - 99) < 1");
    wait_for("the refusal", || match apply(cluster, "shadows", &faulty, &[]) {
        Err(refusal) if refusal.contains("SQ9043") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    wait_for_totals("a305 c3 other9");

    wait_for("the end of the rollback", || apply(cluster, "shadows", &file(""), &["--from-now-on"]));
    sell(&path, &[("a", -1)]);
    wait_for_totals("a304 c3 other9");

    apply(cluster, "shadows", &file("WHERE cents < 0"), &[]).unwrap();
    wait_for_totals("a-51 b-7 other9");
    database.wait_until("SELECT count(*) = 7 FROM archive", || database.psql("TABLE archive"));
    cluster.json(&["kill", "shadows", "--after", "0s", "--wait"]).unwrap();
}

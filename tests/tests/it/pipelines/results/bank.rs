//! Moves money through three chained pipelines, while slots and servers are killed, and the first is rescaled and rebuilt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use squall_test_servers::wait_for;
use squall_tests::Rng;
use squall_tests::whole::{Member, kill};
use squall_types::result::Position;

use super::subscriber::Subscriber;
use super::{await_equal, curl, json, masters, psql, servers, update};
use crate::pipelines::site::Site;

/// An account without money has no row, so rows are also deleted.
const QUERY: &str = "
WITH entries AS (SELECT payer AS account, -cents AS cents FROM transfers UNION ALL SELECT payee, cents FROM transfers)
SELECT * FROM (SELECT account, sum(cents)::bigint AS cents FROM entries GROUP BY account) AS sums WHERE cents <> 0";

const FILE: &str = r#"
name = "bank"
parallelism = 3

[source.transfers]
type = "postgres-cdc"
url = POSTGRES
table = "transfers"
key = ["id"]
fields = { id = "int", payer = "int", payee = "int", cents = "int" }

[bolt.balances]
sql = """QUERY"""

[result.balances]
"#;

const BRANCHES: &str = r#"
name = "branches"
parallelism = 2

[source.balances]
type = "result"
result = "bank.balances"
fields = { account = "int", cents = "int" }
key = ["account"]

[bolt.totals]
sql = "SELECT account % 9 AS branch, sum(cents)::bigint AS cents FROM balances GROUP BY 1"

[result.totals]
"#;

const REGIONS: &str = r#"
name = "regions"

[source.branches]
type = "result"
result = "branches.totals"
fields = { branch = "int", cents = "int" }
key = ["branch"]

[bolt.totals]
sql = "SELECT branch / 3 AS region, sum(cents)::bigint AS cents FROM branches GROUP BY 1"

[result.totals]
"#;

const LAST: &str = "SELECT region, cents FROM regions.totals ORDER BY region";
const SCAN: &str = "SELECT account, cents FROM bank.balances ORDER BY account";

/// Adds transfers in many transactions, and cancels some earlier ones.
fn transfer(site: &Site) {
    let one =
        "INSERT INTO transfers (payer, payee, cents) SELECT random() * 80, random() * 80, 1 FROM generate_series(1, 5);
               DELETE FROM transfers WHERE id IN (SELECT id FROM transfers ORDER BY random() LIMIT 2);
               SELECT pg_sleep(0.02);";
    site.postgres.psql(&one.repeat(30));
}

/// Reads from all masters in turn until `stop` is set.
fn read(masters: &[Member], stop: &AtomicBool) -> (Subscriber, usize) {
    let mut subscriber = Subscriber::default();
    let mut rng = Rng::new(7);
    let mut positions = BTreeMap::new();
    let mut scans = 0;

    for master in masters.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        subscriber.follow(master, 2 + rng.below(8));

        for path in ["/bank/balances", "/branches/totals", "/regions/totals"] {
            // A server that was killed gives an error.
            let answer = json(&mut curl(master, path));
            let Some(rows) = answer["rows"].as_array() else { continue };
            assert_eq!(rows.iter().map(|row| row["cents"].as_i64().unwrap()).sum::<i64>(), 0, "{answer}");

            let position: Position = answer["freshness"]["position"].as_str().unwrap().parse().unwrap();
            let before = positions.insert((&master.name, path), position.checkpoint);
            assert!(before <= Some(position.checkpoint), "{before:?} came before {answer}");
            scans += 1;
        }
    }
    (subscriber, scans)
}

pub async fn money_adds_up_through_kills_and_edits(site: &Site) {
    let masters = masters(site);
    let settle = || {
        transfer(site);
        masters.iter().for_each(|master| await_equal(site, master, SCAN));
        await_equal(site, masters[0], LAST);
    };

    site.postgres.psql(&format!(
        "CREATE TABLE transfers (id bigserial PRIMARY KEY, payer bigint, payee bigint, cents bigint);
         CREATE SCHEMA bank;
         CREATE VIEW bank.balances AS {QUERY};
         CREATE SCHEMA regions;
         CREATE VIEW regions.totals AS SELECT account % 9 / 3 AS region, sum(cents) AS cents FROM bank.balances GROUP BY 1"
    ));
    site.submit("bank", &FILE.replace("QUERY", QUERY), &[]);
    site.submit("branches", BRANCHES, &[]);
    site.submit("regions", REGIONS, &[]);
    settle();

    let stop = Arc::new(AtomicBool::new(false));
    let reader = std::thread::spawn({
        let masters = Vec::from_iter(masters.iter().copied().cloned());
        let stop = Arc::clone(&stop);
        move || read(&masters, &stop)
    });

    // Answers continue while the pipeline recovers.
    transfer(site);
    kill(site.cluster.running("bank").await.first().unwrap().pid);
    assert_eq!(psql(site, masters[0], "SELECT sum(cents) FROM bank.balances").unwrap(), "0");
    kill(servers(masters[1])[0]);
    transfer(site);
    kill(site.cluster.running("branches").await.first().unwrap().pid);
    settle();

    let rescaled = FILE.replace("parallelism = 3", "parallelism = 2");
    update(site, "bank", &rescaled.replace("QUERY", QUERY), &[]);
    settle();

    let doubled = QUERY.replace("sum(cents)", "sum(2 * cents)");
    site.postgres.psql(&format!("CREATE OR REPLACE VIEW bank.balances AS {doubled}"));
    update(site, "bank", &rescaled.replace("QUERY", &doubled), &["--rebuild"]);
    assert_eq!(psql(site, masters[2], "SELECT sum(cents) FROM bank.balances").unwrap(), "0");
    settle();
    settle();

    stop.store(true, Ordering::Relaxed);
    let (mut subscriber, scans) = reader.join().unwrap();
    assert!(scans > 0);

    let expected = site.postgres.psql(SCAN);
    wait_for("the subscriber's copy", || {
        subscriber.follow(masters[0], 10);
        let rows = Vec::from_iter(subscriber.balances.iter().map(|(account, cents)| format!("{account}|{cents}")));
        if rows.join("\n") == expected { Ok(()) } else { Err(rows.join("\n")) }
    });
    assert_eq!(subscriber.resets, ["start", "rebuilt"]);

    let back =
        "[source.back]\ntype = 'result'\nresult = 'regions.totals'\nfields = { region = 'int' }\nkey = ['region']";
    let cyclic = format!("{BRANCHES}\n{back}\n[result.back]");
    let refusal = site.try_submit("branches", &cyclic, &["--update"]).unwrap_err();
    assert!(refusal.contains("branches reads regions reads branches"), "{refusal}");

    let renamed = site.cluster.folder().join("renamed.toml");
    std::fs::write(&renamed, format!("{BRANCHES}name = 'sums'")).unwrap();
    let plan = site.cluster.squall(&["apply", renamed.to_str().unwrap(), "--dry-run"]);
    assert!(format!("{plan:?}").contains("regions reads branches.totals, which then does not exist"), "{plan:?}");

    // The last master answers without a quorum.
    site.cluster.kill(&masters[0].name);
    site.cluster.kill(&masters[1].name);
    assert_eq!(psql(site, masters[2], SCAN).unwrap(), expected);
}

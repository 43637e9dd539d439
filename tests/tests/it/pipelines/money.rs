//! Moves money between accounts while slots are killed. A reader of the balances never sees a total other than zero.

use std::fmt::Write as _;

use squall_test_servers::wait_for;
use squall_tests::whole::kill;

use super::site::Site;

/// Each transfer is two rows, which reach different tasks. An account without money has no row, so rows are also deleted.
const FILE: &str = r#"
name = "money"
parallelism = 3
checkpoints.interval = "200ms"

[spout.transfers]
type = "kafka"
brokers = BROKERS
topic = "transfers"
fields = { payer = "int", payee = "int", cents = "int" }
rate = 1000

[bolt.balances]
sql = """
WITH entries AS (SELECT payer AS account, -cents AS cents FROM transfers UNION ALL SELECT payee, cents FROM transfers)
SELECT * FROM (SELECT account, sum(cents) AS cents FROM entries GROUP BY account) WHERE cents <> 0
"""

[sink.database]
type = "postgres"
input = "balances"
url = POSTGRES
table = "balances"
key = ["account"]
parallelism = 1
"#;

const ACCOUNTS: usize = 50;
const TRANSFERS: usize = 1_500;

pub async fn balances_always_add_up_to_zero(site: &Site) {
    site.kafka().create_topic("transfers", 3);
    site.postgres.psql("CREATE TABLE balances (account bigint PRIMARY KEY, cents bigint)");
    site.submit("money", FILE, &[]);
    site.await_three_workers("money").await;
    // Each call is one read of the table.
    let read = || {
        let rows = site.postgres.psql("SELECT account, cents FROM balances ORDER BY account");
        let total: i64 = rows.lines().map(|row| row.split_once('|').unwrap().1.parse::<i64>().unwrap()).sum();
        assert_eq!(total, 0, "{rows}");
        rows
    };
    let mut balances = [0_i64; ACCOUNTS];
    for wave in 0..2 {
        let (before, mut lines) = (read(), String::new());
        for id in wave * TRANSFERS..(wave + 1) * TRANSFERS {
            let (payer, payee, cents) = (id * id % ACCOUNTS, id * 7 / 3 % ACCOUNTS, 1 + id as i64 % 2);
            balances[payer] -= cents;
            balances[payee] += cents;
            writeln!(lines, r#"{id}={{"payer":{payer},"payee":{payee},"cents":{cents}}}"#).unwrap();
        }
        // The last transfer empties an account.
        let cents = std::mem::take(&mut balances[wave + 1]);
        balances[0] += cents;
        writeln!(lines, r#"0={{"payer":{},"payee":0,"cents":{cents}}}"#, wave + 1).unwrap();
        site.produce("transfers", &lines);
        wait_for("the first transfers", || if read() == before { Err(site.status()) } else { Ok(()) });
        kill(site.cluster.running("money").await.iter().cycle().nth(wave).unwrap().pid);
        let rows = balances.iter().enumerate().filter(|(_, cents)| **cents != 0);
        let expected = Vec::from_iter(rows.map(|(account, cents)| format!("{account}|{cents}"))).join("\n");
        wait_for("the balances", || Some(read()).filter(|rows| *rows != expected).map_or(Ok(()), Err));
    }
    site.cluster.json(&["kill", "money"]).unwrap();
}

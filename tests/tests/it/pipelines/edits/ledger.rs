//! A ledger in three chained pipelines takes random edits under load. PostgreSQL computes the expected results.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use squall_test_servers::Postgres;
use squall_tests::Rng;
use squall_tests::whole::{Whole, kill};

use super::{Database, apply, wait_for_value};

/// The pipelines, each with its input in Squall and the queries that it can have.
const CHAIN: [(&str, &str, [&str; 3]); 3] = [
    (
        "accounts",
        "entries",
        [
            "SELECT account AS k, sum(cents) AS v FROM input GROUP BY account",
            "SELECT account AS k, sum(cents) AS v FROM input WHERE cents > 400 AND account % 3 > 0 GROUP BY account",
            "SELECT account AS k, count(*) AS v FROM input GROUP BY account HAVING count(*) % 2 = 0",
        ],
    ),
    (
        "branches",
        "accounts.sums",
        [
            "SELECT k % 10 AS k, sum(v) AS v FROM input GROUP BY k % 10",
            "SELECT k % 7 AS k, max(v) AS v FROM input GROUP BY k % 7",
            "SELECT k % 10 AS k, sum(v) AS v FROM input WHERE k % 10 < 4 GROUP BY k % 10",
        ],
    ),
    (
        "bank",
        "branches.sums",
        [
            "SELECT k % 2 AS k, sum(v) AS v FROM input GROUP BY k % 2",
            "SELECT k % 3 AS k, min(v) AS v FROM input GROUP BY k % 3",
            "SELECT k % 3 AS k, count(*) AS v FROM input WHERE k > 0 GROUP BY k % 3",
        ],
    ),
];
/// The stages of an upgrade in which a process is killed, in turn.
const STAGES: [&str; 4] = ["prepare", "drain", "hand", "wait"];

struct Ledger<'a> {
    cluster: &'a Whole,
    database: Database<'a>,
    /// The query of each pipeline.
    queries: [usize; 3],
}

pub fn run(cluster: &Whole, postgres: &Postgres, seed: u64, edits: usize) {
    println!("seed {seed}");
    let mut rng = Rng::new(seed);
    let mut ledger = Ledger { cluster, database: Database::create(postgres, "ledger"), queries: [0; 3] };
    ledger.database.psql(
        "CREATE TABLE entries (id serial PRIMARY KEY, account int, cents int);
         INSERT INTO entries (account, cents) SELECT n % 200, n * 7 % 1000 FROM generate_series(1, 5000) n",
    );

    for (index, (name, ..)) in CHAIN.iter().enumerate() {
        ledger.database.psql(&format!("CREATE TABLE {name} (k bigint PRIMARY KEY, v bigint)"));
        ledger.apply(index).unwrap();
    }
    ledger.verify();

    for number in 0..edits {
        let index = (number + rng.below(2)) % CHAIN.len();
        ledger.queries[index] = (ledger.queries[index] + 1 + rng.below(2)) % 3;
        ledger.edit(index, STAGES[number % STAGES.len()], rng.below(8));
        ledger.verify();
    }
}

impl Ledger<'_> {
    fn apply(&self, index: usize) -> Result<String, String> {
        let (name, input, queries) = CHAIN[index];
        let url = &self.database.url;
        let fields = "id = 'int', account = 'int', cents = 'int'";
        let source = match index {
            0 => format!(
                "source.entries = {{ type = 'postgres-cdc', url = '{url}', table = 'entries', key = ['id'], fields = {{ {fields} }} }}"
            ),
            _ => String::new(),
        };

        let text = format!(
            "parallelism = 2\n{source}\nbolt.sums.sql = '{}'\nresult.sums = {{}}\n\
             sink.target = {{ type = 'postgres', url = '{url}', input = 'sums', table = '{name}', key = ['k'] }}",
            queries[self.queries[index]].replace("input", input)
        );
        apply(self.cluster, name, &text, &[])
    }

    /// Applies an edit while the table changes, and kills a process of either version in `stage` or soon after.
    fn edit(&self, index: usize, stage: &str, victim: usize) {
        let name = CHAIN[index].0;
        let is_done = AtomicBool::new(false);
        println!("{name} gets query {}, with a kill in {stage}", self.queries[index]);

        std::thread::scope(|scope| {
            scope.spawn(|| self.write_until(&is_done));
            let edit = scope.spawn(|| self.apply(index));

            let rank = |stage: &str| STAGES.iter().position(|it| *it == stage);
            while !edit.is_finished() {
                let Ok(described) = self.cluster.json(&["describe", name]) else { continue };
                if described["upgrade"]["stage"].as_str().and_then(rank) < rank(stage) {
                    continue;
                }

                let slots = [&described["slots"], &described["upgrade"]["slots"]].map(|it| it.as_array().unwrap());
                let pids = Vec::from_iter(slots.into_iter().flatten().filter_map(|slot| slot["pid"].as_i64()));
                let pids = Vec::from_iter(pids.into_iter().filter(|pid| *pid > 0));
                if !pids.is_empty() {
                    kill(pids[victim % pids.len()].try_into().unwrap());
                    break;
                }
            }

            let applied = edit.join().unwrap();
            is_done.store(true, Ordering::Relaxed);
            applied.unwrap();
        });
    }

    fn write_until(&self, is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            self.database.psql(
                "INSERT INTO entries (account, cents) SELECT random() * 220, random() * 1000 FROM generate_series(1, 20);
                 UPDATE entries SET cents = 999 - cents, account = account + 1 WHERE random() < 0.004;
                 DELETE FROM entries WHERE random() < 0.004",
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn verify(&self) {
        let mut input = "entries".to_owned();

        for ((name, _, queries), query) in CHAIN.iter().zip(self.queries) {
            let expected = queries[query].replace("input", &input);
            let difference =
                format!("(TABLE {name} EXCEPT ALL ({expected})) UNION ALL (({expected}) EXCEPT ALL TABLE {name})");
            self.database.wait_until(&format!("SELECT NOT EXISTS ({difference})"), || {
                format!("{name}: {}\n{}", self.database.psql(&difference), self.cluster.text(&["status"]))
            });

            let total: i64 =
                self.database.psql(&format!("SELECT coalesce(sum(k + v), 0) FROM {name}")).parse().unwrap();
            wait_for_value(self.cluster, &format!("SELECT coalesce(sum(k + v), 0) AS v FROM {name}.sums"), total);
            input = format!("({expected}) input");
        }
    }
}

//! A topology follows its load, and its output stays exact. Its bolt sleeps, so more executors help on any machine.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use squall_tests::until_at;
use squall_tests::whole::Whole;

use super::checkpoints::{Tally, succeeded};

/// The `tally` example with one executor of `count`, which handles at most 100 rows a second.
struct Scaled<'a> {
    tally: Tally<'a>,
    /// Each change of the input's rate: its time in Unix milliseconds, and the new rows per second.
    rates: RefCell<Vec<(u128, u32)>>,
}

impl<'a> Scaled<'a> {
    async fn start(cluster: &'a Whole, more: &[&str]) -> Self {
        let scaled = Self { tally: Tally::new(cluster), rates: RefCell::default() };
        scaled.set_rate(0);
        let rates = format!("rates={}", cluster.folder().join("rates.json").display());
        let edit = |description: &mut Value| {
            description["checkpoints"] = json!({ "interval": "1s" });
            description["components"][1]["execution"] = json!("blocking");
            description["components"][1]["parallelism"] = json!(1);
        };
        succeeded(&scaled.tally.submit_edited(edit, &[&["--set", &rates, "--set", "delay_ms=10"], more].concat()));
        cluster.running("tally").await;
        scaled
    }

    fn set_rate(&self, rate: u32) {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_millis();
        self.rates.borrow_mut().push((now, rate));
        let file = self.tally.cluster.folder().join("rates.json");
        std::fs::write(file.with_extension("new"), json!(*self.rates.borrow()).to_string()).expect("it is writable");
        std::fs::rename(file.with_extension("new"), file).expect("it is writable");
    }

    fn scaling(&self) -> Result<Value, String> {
        self.tally.cluster.json(&["autoscale", "tally"])
    }

    /// Waits until `squall autoscale` shows a condition.
    async fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let look = || async { self.scaling().and_then(|it| if holds(&it) { Ok(it) } else { Err(it.to_string()) }) };
        until_at(Duration::from_secs(1), what, Duration::from_secs(180), look).await
    }

    fn text(&self, line: &[&str]) -> String {
        self.tally.cluster.text(&[line, &["-o", "table"]].concat())
    }
}

fn decisions(scaling: &Value, kind: &str) -> usize {
    scaling["decisions"].as_array().into_iter().flatten().filter(|it| it["kind"] == kind).count()
}

/// Returns the advice for `count`, or null.
fn advice(scaling: &Value) -> &Value {
    &scaling["advice"][1]
}

#[tokio::test]
async fn a_topology_grows_and_shrinks_with_its_load_and_its_output_stays_exact() {
    let cluster = Whole::start(1, 1);
    let options = ["--autoscale", "count=1..8", "--autoscale-window", "6s", "--autoscale-shrink-after", "1s"];
    let scaled = Scaled::start(&cluster, &options).await;
    scaled.set_rate(160);
    scaled.until("growth", |it| decisions(it, "grow") > 0).await;
    scaled.set_rate(12);
    scaled.tally.advances("growing").await;
    assert!(scaled.tally.events().contains("tally was scaled: count from 1 to "), "{}", scaled.tally.events());

    scaled.until("shrinking", |it| decisions(it, "shrink") > 0).await;
    scaled.tally.advances("shrinking").await;
    for line in [&["status"][..], &["why", "tally"]] {
        assert!(scaled.text(line).contains("tally scales automatically: count 1..8\n"), "{}", scaled.text(line));
    }

    let rebalanced = scaled.text(&["rebalance", "tally", "--parallelism", "count=5", "--wait"]);
    assert!(rebalanced.contains("autoscaling is paused"), "{rebalanced}");
    assert_eq!(scaled.scaling().unwrap()["paused"], true);
    succeeded(&cluster.squall(&["autoscale", "tally", "count=1..2", "--resume"]));
    scaled.until("the new range", |it| decisions(it, "clamp") == 1).await;
    scaled.tally.advances("a new range").await;
    scaled.tally.ends().await;
}

mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_tenfold_step_takes_at_most_three_decisions_through_a_change_of_leader() {
        let cluster = Whole::start(3, 2);
        let scaled = Scaled::start(&cluster, &["--autoscale", "count=1..16"]).await;
        scaled.set_rate(48);
        let steady = scaled.until("advice", |it| advice(it)["recommended"] == 1).await;
        assert_eq!(steady["decisions"], json!([]));

        scaled.set_rate(480);
        let step = std::time::Instant::now();
        scaled.until("growth", |it| decisions(it, "grow") > 0).await;
        println!("first decision after {:.0?}", step.elapsed());
        let first = &scaled.scaling().unwrap()["decisions"][0];
        assert!(first["changes"][0]["to"].as_u64() >= Some(5), "it must cover the new rate: {first}");
        cluster.kill(&cluster.leader().await);
        let keeps_up = |it: &Value| advice(it)["utilization"].as_f64().is_some_and(|load| load < 0.9);
        let settled = scaled.until("enough executors", keeps_up).await;
        println!("settled after {:.0?}\n{}", step.elapsed(), scaled.text(&["autoscale", "tally"]));
        assert!(settled["decisions"].as_array().unwrap().len() <= 3, "{settled}");
        scaled.tally.advances("a step and an election").await;
        scaled.tally.ends().await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_hot_key_is_named_and_a_range_can_be_added_to_a_running_topology() {
        let cluster = Whole::start(1, 1);
        let scaled = Scaled::start(&cluster, &["--set", "keys=1", "--autoscale-window", "6s"]).await;
        scaled.set_rate(160);
        let limited = scaled.until("a hot key", |it| advice(it)["limit"] == "hot_key").await;
        let named = |it: &Value| advice(it)["limit_text"].as_str().is_some_and(|it| it.starts_with("the hot key 0 "));
        scaled.until("the key", named).await;
        assert_eq!(advice(&limited)["recommended"], 1);
        assert!(scaled.text(&["status"]).contains("the hot key 0 "));

        scaled.set_rate(12);
        let changed = scaled.text(&["autoscale", "tally", "count=6..8"]);
        assert!(changed.contains("version 2 is starting"), "{changed}");
        scaled.until("the minimum", |it| advice(it)["executors"] == 6).await;
        scaled.tally.advances("adding tasks").await;
        scaled.tally.ends().await;
    }
}

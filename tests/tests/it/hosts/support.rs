//! Starts a cluster on six virtual hosts, and runs the oracle topology on it.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_tests::books::Oracle;
use squall_tests::curve::Watch;
use squall_tests::until_at;
use squall_tests::whole::{SOON, SlotProcess, Whole};

/// The hosts of the masters.
pub const MASTERS: [u8; 3] = [1, 2, 3];
pub const WORKERS: [u8; 3] = [4, 5, 6];

/// The interval between polls. Each poll runs the CLI, which competes with the cluster for CPU.
pub const PAUSE: Duration = Duration::from_millis(250);

/// A cluster that runs the oracle, with its throughput history.
pub struct Field {
    pub watch: Watch,
    pub oracle: Oracle,
    pub cluster: Whole,
    /// The slots at the beginning.
    pub slots: BTreeSet<SlotProcess>,
}

impl Field {
    /// Starts three masters and three workers, each on its own host.
    pub async fn start() -> Self {
        Self::on(&[&["master"], &["master"], &["master"], &["worker"], &["worker"], &["worker"]]).await
    }

    /// Starts three hosts, each with a master and a worker.
    pub async fn start_in_threes() -> Self {
        let both: &[&str] = &["master", "worker"];
        Self::on(&[both; 3]).await
    }

    async fn on(hosts: &[&[&str]]) -> Self {
        let cluster = Whole::on_hosts(hosts, &[]);
        let oracle = Oracle::submit_at(&cluster, 1_000);
        let slots = cluster.running("oracle").await;
        let counted = oracle.clone();
        let watch = Watch::new(move || counted.seen_by_length());
        oracle.makes_progress().await;
        Self { watch, oracle, cluster, slots }
    }

    /// The rate that the spouts offer.
    pub fn rate(&self) -> f64 {
        self.oracle.offered() as f64
    }

    /// Waits until the masters report the worker in the state `wanted`.
    pub async fn worker_is(&self, name: &str, wanted: &str) {
        let look = || async {
            let said = self.cluster.json(&["workers"])?;
            let all = said["workers"].as_array().cloned().unwrap_or_default();
            let state = all.iter().find(|it| it["name"] == name).and_then(|it| it["state"].as_str().map(str::to_owned));
            let state = state.ok_or("it isn't listed")?;
            if state == wanted { Ok(()) } else { Err(format!("it is {state}")) }
        };
        until_at(PAUSE, &format!("{name}, {wanted}"), SOON, look).await;
    }

    /// Waits until the cluster reports a health issue with this code.
    pub async fn is_concerned(&self, code: &str) {
        let look = || async {
            let said = self.cluster.json(&["status"])?;
            let concerns = said["concerns"].as_array().cloned().unwrap_or_default();
            if concerns.iter().any(|it| it["code"] == code) { Ok(()) } else { Err(format!("{concerns:?}")) }
        };
        until_at(PAUSE, code, SOON, look).await;
    }

    /// Checks that no slot has moved or restarted.
    pub async fn nothing_has_moved(&self) {
        let same = || async {
            let now = self.cluster.slots("oracle")?;
            if now == self.slots { Ok(()) } else { Err(format!("{now:?}, not {:?}", self.slots)) }
        };
        until_at(PAUSE, "the same processes", SOON, same).await;
    }

    /// Returns the number of times that the topology's slots have lost a peer.
    pub async fn streams_lost(&self) -> u64 {
        until_at(PAUSE, "what was lost", SOON, || async { self.cluster.streams_lost("oracle") }).await
    }

    /// Describes the worst second after `since`, and the first dip below the offered rate.
    pub fn worst(&self, since: Duration) -> String {
        let curve = self.watch.since(since);
        let worst = curve.worst_second(since, self.watch.now());
        format!("{worst:.0} in the worst second; short of the rate at first: {:?}", curve.dip(since, self.rate()))
    }

    /// Waits until the leader is on another host.
    pub async fn leads_without(&self, host: u8) {
        let elsewhere = || async {
            let leader = self.cluster.leader().await;
            if self.cluster.host_of(&leader) == host { Err(format!("{leader} leads")) } else { Ok(()) }
        };
        until_at(PAUSE, "a leader elsewhere", SOON, elsewhere).await;
    }

    /// Checks that no message stays pending and that no acked message is missing.
    pub async fn is_whole(&self) {
        let balance = self.oracle.is_whole().await;
        println!("{balance:?}");
    }
}

//! The simulated clients, which use the public API to change topologies, check reads, upload packages, trigger
//! migrations, watch events and change the masters.

mod client_state;
mod mover;
mod operator;
mod packages;
mod stale_reader;
mod watcher;

use std::time::Duration;

use squall_tests::Rng;
use squall_tests::client::Client;
use squall_tests::workload::{Values, Worker};
use tonic::transport::Channel;

pub use self::client_state::{ClientState, Job};
use crate::environment::now;
use crate::master::{PORT, Site};
use crate::net::ConnectionBreaker;
use crate::network;
use crate::run::COMMANDS;
use crate::scenario::{SPAN, Scenario};

/// The timeout of a client's call.
const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The client number of the read checker, which is above all others.
const STALE_READER: u32 = 100;

/// Returns channels to all masters.
fn channels(masters: usize, breaks: &ConnectionBreaker) -> Vec<Channel> {
    (0..masters).map(|place| breaks.channel(&network::address(&network::master(place), PORT))).collect()
}

/// Runs all clients and the operator forever.
pub async fn run(
    scenario: Scenario,
    breaks: ConnectionBreaker,
    sites: Vec<Site>,
    client_state: ClientState,
) -> turmoil::Result {
    let topologies: Vec<_> = (0..scenario.topologies).map(|number| format!("t-{number}")).collect();
    let (values, rng) = (Values::default(), Rng::new(scenario.seed).fork(2));
    // The clients share connections, because idle ones cost more simulation time than busy ones.
    let channels = channels(scenario.masters, &breaks);
    let channels = || channels.clone();
    for number in 0..scenario.clients {
        let number = u32::try_from(number).expect("a handful");
        let rng = rng.fork(u64::from(number));
        let client = Client::new(channels(), rng.fork(1), CALL_TIMEOUT, now);
        let worker =
            Worker::new(client, number, rng.fork(2), topologies.clone(), values.clone(), client_state.recorder.clone());
        tokio::task::spawn_local(work(worker, rng.fork(3), client_state.clone()));
    }
    tokio::task::spawn_local(stale_reader::run(channels(), rng.fork(104), STALE_READER, client_state.clone()));
    tokio::task::spawn_local(packages::run(channels(), rng.fork(101), client_state.clone()));
    tokio::task::spawn_local(watcher::run(channels(), rng.fork(102), client_state.clone()));
    tokio::task::spawn_local(mover::run(channels(), scenario.workers, rng.fork(105), client_state.clone()));
    operator::Operator::new(channels(), rng.fork(103), sites, client_state).run().await;
    Ok(())
}

async fn work(mut worker: Worker, mut rng: Rng, client_state: ClientState) {
    while !client_state.closing() {
        tokio::time::sleep(rng.between(Duration::from_millis(30), Duration::from_millis(700))).await;
        if client_state.commands() >= COMMANDS && turmoil::sim_elapsed().is_some_and(|elapsed| elapsed > SPAN) {
            continue;
        }
        match worker.turn().await {
            Ok(revision) => revision.into_iter().for_each(|revision| client_state.acknowledge(revision)),
            Err(refused) => client_state.report_error(format!("a client was refused: {refused}")),
        }
    }
    if let Err(refused) = worker.read_all().await {
        client_state.report_error(format!("a client was refused: {refused}"));
    }
    client_state.finish();
}

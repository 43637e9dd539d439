//! Tests the streams between workers and the leader.

use squall_proto::v1::master_message::Kind as Down;
use squall_proto::v1::worker_message::Kind as Up;
use squall_proto::{Failure, v1};

use crate::support::{Master, Worker, alone, config, hello, mutation, start, submit, within, worker_message};

async fn workers(master: &Master) -> Vec<v1::Worker> {
    within(master.cluster().workers(v1::WorkersRequest {})).await.unwrap().into_inner().workers
}

#[tokio::test]
async fn a_worker_gets_a_welcome_its_desired_state_and_heartbeat_responses() {
    let master = alone().await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    let welcome = &worker.welcome;
    assert_eq!((welcome.heartbeat_ms, welcome.masters.len()), (500, 1));
    assert_eq!(welcome.cluster_id, master.status().await.cluster_id);
    assert!(worker.first.slots.is_empty() && worker.first.epoch == 1);
    let beat = v1::Heartbeat { number: 7, ..v1::Heartbeat::default() };
    worker.up.send(worker_message(Up::Heartbeat(beat))).await.unwrap();
    let answer = within(worker.down.message()).await.unwrap().unwrap().kind.unwrap();
    assert_eq!(answer, Down::Heartbeat(v1::MasterHeartbeat { number: 7, ..Default::default() }));
    let seen = workers(&master).await.remove(0);
    assert_eq!((seen.state(), seen.admin(), seen.slots), (v1::WorkerState::Alive, v1::WorkerAdmin::Open, 4));
}

#[tokio::test]
async fn a_worker_of_another_cluster_is_rejected() {
    let master = alone().await;
    let stranger = v1::Hello { cluster_id: "c-0000000000000001".to_owned(), ..hello("w1") };
    let Err(status) = Worker::attach(&master, stranger).await else { panic!("it was let in") };
    assert_eq!(Failure::from_status(&status).unwrap().code.to_string(), "SQ6511");
    assert!(workers(&master).await.is_empty());
}

#[tokio::test]
async fn a_worker_from_before_the_previous_release_is_told_to_upgrade() {
    let master = alone().await;
    let Err(status) = Worker::attach(&master, v1::Hello { slot_level: 0, ..hello("w1") }).await else {
        panic!("it was let in")
    };

    let failure = Failure::from_status(&status).unwrap();
    assert_eq!(failure.code.to_string(), "SQ5048");
    assert!(failure.cause.contains("upgrade it"), "{}", failure.cause);
    assert!(workers(&master).await.is_empty());
}

#[tokio::test]
async fn a_worker_with_a_stale_incarnation_is_rejected_and_reported_until_it_has_a_newer_one() {
    let master = alone().await;
    drop(Worker::attach(&master, v1::Hello { incarnation: 5, ..hello("w1") }).await.unwrap());
    let Err(status) = Worker::attach(&master, hello("w1")).await else { panic!("it was let in") };
    assert_eq!(Failure::from_status(&status).unwrap().code.to_string(), "SQ5011");
    let concerns = master.status().await.concerns;
    let named = concerns.iter().find(|it| it.code == "SQ5011").unwrap_or_else(|| panic!("{concerns:?}"));
    assert!(named.subject == "worker w1" && named.next_step.contains("restart the older"), "{named:?}");
    assert!(Worker::attach(&master, v1::Hello { incarnation: 6, ..hello("w1") }).await.is_ok());
}

#[tokio::test]
async fn a_worker_that_violates_the_protocol_is_rejected() {
    let master = alone().await;
    let worker = Worker::attach(&master, hello("w1")).await.unwrap();
    worker.up.send(worker_message(Up::Hello(hello("w1")))).await.unwrap();
    assert_eq!(ends(worker).await.code.to_string(), "SQ6511");
}

/// Returns the error that ends a worker's stream.
async fn ends(mut worker: Worker) -> Failure {
    loop {
        match within(worker.down.message()).await {
            Ok(message) => assert!(message.is_some(), "it is told why"),
            Err(status) => return Failure::from_status(&status).unwrap(),
        }
    }
}

#[tokio::test]
async fn a_worker_whose_stream_is_replaced_gets_an_error_and_can_reconnect() {
    let master = alone().await;
    let current = Worker::attach(&master, hello("w1")).await.unwrap();
    // A stream that the worker has abandoned may arrive last.
    let late = Worker::attach(&master, hello("w1")).await.unwrap();
    let why = ends(current).await;
    assert!(why.code.to_string() == "SQ6511" && why.cause.contains("replaced this one"), "{why:?}");
    drop(late);
    let _again = Worker::attach(&master, hello("w1")).await.unwrap();
    assert_eq!(workers(&master).await.remove(0).state(), v1::WorkerState::Alive);
}

#[tokio::test]
async fn an_assignment_reaches_all_workers_of_a_topology() {
    let master = alone().await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    submit(&master, "words", 1).await.unwrap();
    let running = worker.wait_for_desired(|desired| desired.slots.iter().any(|slot| slot.active)).await;
    let slot = &running.slots[0];
    assert_eq!((slot.topology.as_str(), slot.executors.len()), ("words", 2));
    let own = slot.peers[0].clone();
    assert_eq!((own.slot.unwrap().worker.as_str(), own.incarnation, own.address.as_str()), ("w1", 0, ""));
    assert!(slot.description.contains("\"count\""));
    let deactivate = v1::DeactivateRequest { mutation: mutation(), name: "words".to_owned() };
    within(master.topologies().deactivate(deactivate)).await.unwrap();
    let stopped = worker.wait_for_desired(|desired| desired.slots.iter().all(|slot| !slot.active)).await;
    assert!(stopped.revision > running.revision && !stopped.slots.is_empty());
}

#[tokio::test]
async fn a_slots_address_is_sent_to_its_peers_whenever_it_changes() {
    let master = alone().await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    submit(&master, "words", 1).await.unwrap();
    let number = worker.wait_for_desired(|desired| !desired.slots.is_empty()).await.slots[0].number;
    for (incarnation, address) in [(1, "w1:9001"), (2, "w1:9001"), (3, "w1:9002")] {
        let (topology, address) = ("words".to_owned(), address.to_owned());
        let report =
            v1::SlotReport { number, topology, incarnation, address: address.clone(), ..v1::SlotReport::default() };
        let beat = v1::Heartbeat { reports: vec![report], ..v1::Heartbeat::default() };
        worker.up.send(worker_message(Up::Heartbeat(beat))).await.unwrap();
        worker
            .wait_for_desired(|desired| {
                let peer = &desired.slots[0].peers[0];
                peer.incarnation == incarnation && peer.address == address
            })
            .await;
    }
}

#[tokio::test]
async fn a_worker_that_says_goodbye_has_left_and_its_executors_are_reassigned() {
    let master = alone().await;
    let one = Worker::attach(&master, hello("w1")).await.unwrap();
    submit(&master, "words", 1).await.unwrap();
    let mut two = Worker::attach(&master, hello("w2")).await.unwrap();
    one.up.send(worker_message(Up::Goodbye(v1::Goodbye {}))).await.unwrap();
    let moved = two.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    assert!(moved.slots[0].executors.iter().all(|executor| executor.slot.as_ref().unwrap().worker == "w2"));
    let left = workers(&master).await.into_iter().find(|worker| worker.name == "w1").unwrap();
    assert_eq!(left.state(), v1::WorkerState::Left);
    // The slot has not transferred its keyed state.
    let lost = async {
        while !master.get("words").await.unwrap().concerns.iter().any(|it| it.code == "SQ8013") {
            tokio::task::yield_now().await;
        }
    };
    within(lost).await;
}

#[tokio::test]
async fn a_leaving_workers_executors_migrate_and_it_is_told_when_none_is_left_to_move() {
    let master = alone().await;
    let mut one = Worker::attach(&master, hello("w1")).await.unwrap();
    submit(&master, "words", 1).await.unwrap();
    one.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    // No other worker can take its executors yet.
    settles(&mut one).await;
    let mut two = Worker::attach(&master, hello("w2")).await.unwrap();
    two.wait_for_desired(|desired| !desired.slots.is_empty()).await;
}

/// Sends heartbeats with `leaving` set, until the leader responds that no more executors will move.
async fn settles(worker: &mut Worker) {
    loop {
        let beat = v1::Heartbeat { leaving: true, ..v1::Heartbeat::default() };
        worker.up.send(worker_message(Up::Heartbeat(beat))).await.unwrap();
        while let Some(kind) = within(worker.down.message()).await.unwrap().unwrap().kind {
            match kind {
                Down::Heartbeat(answer) if answer.settled => return,
                Down::Heartbeat(_) => break,
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn a_silent_worker_is_declared_dead_and_its_executors_are_reassigned() {
    let master =
        crate::support::alone_with(|config| config.workers.dead_after = std::time::Duration::from_millis(600)).await;
    let mut silent = Worker::attach(&master, hello("w1")).await.unwrap();
    place_on(&master, &mut silent).await;
    let mut alive = Worker::attach(&master, hello("w2")).await.unwrap();
    let beating = async {
        let mut beats = tokio::time::interval(std::time::Duration::from_millis(50));
        loop {
            beats.tick().await;
            alive.up.send(worker_message(Up::Heartbeat(v1::Heartbeat::default()))).await.unwrap();
        }
    };
    let (up, down) = (alive.up.clone(), &mut alive.down);
    let moved = async {
        loop {
            let kind = within(down.message()).await.unwrap().unwrap().kind.unwrap();
            match kind {
                Down::Desired(desired) if !desired.slots.is_empty() => return,
                // The worker's probe fails too, as the leader's does.
                Down::Probe(probe) => {
                    let result = v1::ProbeResult { id: probe.id, answered: false };
                    up.send(worker_message(Up::ProbeResult(result))).await.unwrap();
                }
                _ => {}
            }
        }
    };
    let found = async {
        tokio::select! {
            () = moved => {}
            () = beating => {}
        }
    };
    within(found).await;
    let dead = workers(&master).await.into_iter().find(|worker| worker.name == "w1").unwrap();
    assert_eq!((dead.state(), dead.executors), (v1::WorkerState::Dead, 0));
    let status = master.status().await;
    assert!(status.concerns.iter().any(|it| it.subject == "worker w1" && it.code == "SQ6518"), "{status:?}");
    drop(silent);
}

/// Sends a worker's heartbeats, and reports each probe as unanswered.
async fn keep_alive(worker: &mut Worker) {
    let mut beats = tokio::time::interval(std::time::Duration::from_millis(50));
    loop {
        tokio::select! {
            _ = beats.tick() => worker.up.send(worker_message(Up::Heartbeat(v1::Heartbeat::default()))).await.unwrap(),
            message = worker.down.message() => {
                if let Some(Down::Probe(probe)) = message.unwrap().unwrap().kind {
                    let result = v1::ProbeResult { id: probe.id, answered: false };
                    worker.up.send(worker_message(Up::ProbeResult(result))).await.unwrap();
                }
            }
        }
    }
}

/// Submits a topology, and keeps the only worker alive until all executors are placed on it.
async fn place_on(master: &Master, worker: &mut Worker) {
    let placed = async {
        submit(master, "words", 1).await.unwrap();
        crate::support::until(async || workers(master).await[0].executors == 2).await;
    };
    tokio::select! {
        () = keep_alive(worker) => {}
        () = placed => {}
    }
}

async fn reaches_state(master: &Master, name: &str, wanted: v1::WorkerState) {
    let reaches_state = async {
        loop {
            let worker = workers(master).await.into_iter().find(|worker| worker.name == name);
            if worker.is_some_and(|worker| worker.state() == wanted) {
                return;
            }
        }
    };
    within(reaches_state).await;
}

#[tokio::test]
async fn a_death_before_an_election_is_detected_from_other_workers_observations() {
    let disk = tempfile::tempdir().unwrap();
    let configured = || {
        let mut config = config(&disk);
        config.workers.dead_after = std::time::Duration::from_secs(12);
        config.name = Some("m1".parse().unwrap());
        config
    };
    let node = start(configured()).await;
    within(node.ready()).await;
    let master = Master { node };
    drop(Worker::attach(&master, hello("w1")).await.unwrap());
    within(master.node.shutdown()).await.unwrap();

    let node = start(configured()).await;
    within(node.ready()).await;
    let master = Master { node };
    let witnessed = vec![v1::Witnessed { worker: "w1".to_owned(), silent_ms: 60_000 }];
    let mut two = Worker::attach(&master, v1::Hello { witnessed, ..hello("w2") }).await.unwrap();
    tokio::select! {
        () = keep_alive(&mut two) => {}
        () = reaches_state(&master, "w1", v1::WorkerState::Dead) => {}
    }
    let dead = workers(&master).await.into_iter().find(|worker| worker.name == "w1").unwrap();
    assert!(dead.silent_ms >= 60_000, "the witnessed silence did not count: {dead:?}");
}

#[tokio::test]
async fn a_worker_that_reports_an_invalid_worker_name_is_rejected() {
    let master = alone().await;
    let witnessed = vec![v1::Witnessed { worker: "no name".to_owned(), silent_ms: 1 }];
    let Err(status) = Worker::attach(&master, v1::Hello { witnessed, ..hello("w1") }).await else { panic!("let in") };
    assert_eq!(Failure::from_status(&status).unwrap().code.to_string(), "SQ6503");
}

#[tokio::test]
async fn the_last_worker_stays_unreachable_and_keeps_its_executors_until_another_confirms_its_death() {
    let master =
        crate::support::alone_with(|config| config.workers.dead_after = std::time::Duration::from_millis(600)).await;
    let mut last = Worker::attach(&master, hello("w1")).await.unwrap();
    place_on(&master, &mut last).await;
    drop(last);
    reaches_state(&master, "w1", v1::WorkerState::CutOff).await;
    assert_eq!(workers(&master).await[0].executors, 2, "nothing is moved, for there is nowhere to move it");
    let mut two = Worker::attach(&master, hello("w2")).await.unwrap();
    tokio::select! {
        () = keep_alive(&mut two) => {}
        () = reaches_state(&master, "w1", v1::WorkerState::Dead) => {}
    }
}

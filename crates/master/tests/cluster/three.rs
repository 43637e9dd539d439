//! Tests cluster formation and failover with three masters.

use squall_master::config::MasterConfig;
use squall_proto::v1::blobs_client::BlobsClient;
use squall_proto::{Failure, v1};
use squall_types::cluster::RequestId;
use squall_types::codes;
use tempfile::TempDir;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::packages::{get, package, put};
use crate::support::{
    Master, Worker, config, free_addresses, header, hello, mutation, request_id, start, submission, submit, until,
    within,
};

/// The masters of one cluster, by number.
pub struct Three {
    pub configs: Vec<MasterConfig>,
    pub disks: Vec<TempDir>,
    pub nodes: Vec<Option<Master>>,
}

impl Three {
    /// Creates three stopped masters.
    pub fn new() -> Self {
        let addresses = free_addresses(3);
        let disks: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let configs = addresses.iter().zip(&disks).enumerate().map(|(number, (address, disk))| {
            let mut config = config(disk);
            config.listen = *address;
            config.name = Some(format!("m{number}").parse().unwrap());
            config.masters = addresses.iter().map(|it| it.to_string().parse().unwrap()).collect();
            config
        });
        Self { configs: configs.collect(), disks, nodes: vec![None, None, None] }
    }

    pub async fn formed() -> Self {
        let mut three = Self::new();
        for number in 0..3 {
            three.start(number).await;
        }
        for node in three.nodes.iter().flatten() {
            within(node.node.ready()).await;
        }
        three
    }

    pub async fn start(&mut self, number: usize) {
        let node = start(self.configs[number].clone()).await;
        self.nodes[number] = Some(Master { node });
    }

    pub fn get(&self, number: usize) -> &Master {
        self.nodes[number].as_ref().unwrap()
    }

    /// Waits for a leader, and returns its number.
    pub async fn leader(&self) -> usize {
        let leads = || self.nodes.iter().position(|it| it.as_ref().is_some_and(|it| it.node.leads()));
        within(async {
            loop {
                match leads() {
                    Some(leader) => return leader,
                    None => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
                }
            }
        })
        .await
    }

    pub fn follower(&self) -> usize {
        self.nodes.iter().position(|it| it.as_ref().is_some_and(|it| !it.node.leads())).unwrap()
    }

    /// Gives a stopped master an empty disk.
    pub fn wipe(&mut self, number: usize) {
        self.disks[number] = tempfile::tempdir().unwrap();
        self.configs[number].data_dir = self.disks[number].path().to_owned();
    }

    /// Waits until a master is not ready for a reason that contains `what`.
    pub async fn waits(&self, number: usize, what: &str) {
        let mut readiness = self.get(number).node.readiness();
        let has_reason = |it: &squall_daemon::http::Readiness| format!("{it:?}").contains(what);
        tokio::time::timeout(std::time::Duration::from_secs(20), readiness.wait_for(has_reason))
            .await
            .unwrap_or_else(|_| panic!("{:?}", self.get(number).node.readiness().borrow().clone()))
            .unwrap();
    }

    /// Waits until the master `asked` lists `count` masters, all of them voters.
    pub async fn voters(&self, asked: usize, count: usize) {
        let voters = async {
            loop {
                let masters = within(self.get(asked).cluster().masters(v1::MastersRequest {}))
                    .await
                    .unwrap()
                    .into_inner()
                    .masters;
                if masters.len() == count && masters.iter().all(|it| it.role() != v1::MasterRole::Learner) {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        within(voters).await;
    }

    /// Stops a master without a graceful shutdown.
    pub async fn kill(&mut self, number: usize) {
        let Master { node } = self.nodes[number].take().unwrap();
        within(node.kill()).await;
    }
}

#[tokio::test]
async fn three_empty_masters_form_one_cluster_and_each_serves_every_call() {
    let three = Three::formed().await;
    let status = three.get(0).status().await;
    assert_eq!((status.masters, status.masters_alive, status.stale), (3, 3, false), "{status:?}");
    for number in 0..3 {
        submit(three.get(number), &format!("words-{number}"), 1).await.unwrap();
        assert_eq!(three.get(number).status().await.cluster_id, status.cluster_id);
    }
    for number in 0..3 {
        let list =
            within(three.get(number).topologies().list(v1::ListTopologiesRequest {})).await.unwrap().into_inner();
        assert_eq!((list.topologies.len(), list.stale), (3, false));
    }
}

#[tokio::test]
async fn a_master_without_a_cluster_reports_that_it_is_not_serving() {
    let mut three = Three::new();
    three.start(0).await;
    let mut health = HealthClient::new(three.get(0).channel());
    let health = within(health.check(HealthCheckRequest::default())).await.unwrap().into_inner();
    assert_eq!(health.status(), ServingStatus::NotServing);
}

#[tokio::test]
async fn a_master_that_is_removed_while_it_runs_no_longer_serves() {
    let three = Three::formed().await;
    let (removed, leader) = (three.follower(), three.leader().await);
    let mut health = HealthClient::new(three.get(removed).channel());
    let remove = v1::RemoveMasterRequest { mutation: mutation(), name: format!("m{removed}") };
    within(three.get(leader).cluster().remove_master(remove)).await.unwrap();
    let stops = async {
        while health.check(HealthCheckRequest::default()).await.unwrap().into_inner().status() == ServingStatus::Serving
        {
        }
    };
    within(stops).await;
}

#[tokio::test]
async fn after_the_leader_dies_the_next_call_to_another_master_succeeds() {
    let mut three = Three::formed().await;
    submit(three.get(0), "words", 1).await.unwrap();
    let (leader, follower) = (three.leader().await, three.follower());
    three.kill(leader).await;
    let deactivate = v1::DeactivateRequest { mutation: mutation(), name: "words".to_owned() };
    within(three.get(follower).topologies().deactivate(deactivate)).await.unwrap();
    let topology = three.get(follower).get("words").await.unwrap();
    assert_eq!(topology.summary.unwrap().state(), v1::TopologyState::Inactive);
    // The old leader restarts from its disk, and catches up.
    three.start(leader).await;
    within(three.get(leader).node.ready()).await;
    let topology = three.get(leader).get("words").await.unwrap();
    assert_eq!(topology.summary.unwrap().state(), v1::TopologyState::Inactive);
}

#[tokio::test]
async fn a_leader_transfers_leadership_before_it_shuts_down() {
    let mut three = Three::formed().await;
    let leader = three.leader().await;
    let Master { node } = three.nodes[leader].take().unwrap();
    within(node.shutdown()).await.unwrap();
    submit(three.get(three.follower()), "words", 1).await.unwrap();
}

#[tokio::test]
async fn the_refusal_to_remove_the_leader_names_it() {
    let three = Three::formed().await;
    let name = format!("m{}", three.leader().await);
    let remove = v1::RemoveMasterRequest { mutation: mutation(), name: name.clone() };
    let refused = within(three.get(0).cluster().remove_master(remove)).await.unwrap_err();
    assert_eq!(refused.message(), format!("SQ4005: {name} is the leader"));
}

#[tokio::test]
async fn without_a_majority_reads_are_served_and_marked_as_stale() {
    let mut three = Three::formed().await;
    submit(three.get(0), "words", 1).await.unwrap();
    let left = three.follower();
    for number in (0..3).filter(|number| *number != left) {
        three.kill(number).await;
    }
    let status = three.get(left).status().await;
    assert_eq!((status.stale, status.health(), status.topologies), (true, v1::Health::Red, 1), "{status:?}");
    assert!(status.concerns[0].next_step.contains("squall masters recover"), "{status:?}");
    let list = within(three.get(left).topologies().list(v1::ListTopologiesRequest {})).await.unwrap().into_inner();
    assert!(list.stale);
}

#[tokio::test]
async fn any_master_forwards_a_workers_stream_to_the_leader() {
    let three = Three::formed().await;
    let mut worker = Worker::attach(three.get(three.follower()), hello("w1")).await.unwrap();
    submit(three.get(three.leader().await), "words", 1).await.unwrap();
    worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;
}

#[tokio::test]
async fn a_package_is_replicated_to_every_master_and_served_by_any() {
    let three = Three::formed().await;
    let (id, bytes) = package(2_000_000);
    put(three.get(three.follower()), &id, bytes.len(), 0, &bytes).await.unwrap();
    for number in 0..3 {
        let fetched = async {
            loop {
                match get(three.get(number), &id, 0).await {
                    Ok(fetched) => return fetched,
                    Err(status) => assert_eq!(status.code(), tonic::Code::NotFound, "{status:?}"),
                }
                tokio::task::yield_now().await;
            }
        };
        assert_eq!(within(fetched).await, bytes);
    }
}

#[tokio::test]
async fn a_corrupt_copy_that_nothing_reads_is_replaced() {
    let mut three = Three::formed().await;
    let (id, bytes) = package(10_000);
    put(three.get(0), &id, bytes.len(), 0, &bytes).await.unwrap();

    let follower = three.follower();
    let copy = three.configs[follower].blobs_dir().join(&id);
    let is_intact = async || std::fs::read(&copy).is_ok_and(|found| found == bytes);
    until(is_intact).await;

    three.kill(follower).await;
    std::fs::write(&copy, vec![0; bytes.len()]).unwrap();
    three.start(follower).await;

    until(is_intact).await;
}

#[tokio::test]
async fn the_leader_replaces_its_copy_while_either_follower_is_down() {
    for distance in [1, 2] {
        let mut three = Three::formed().await;
        let (id, bytes) = package(10_000);
        put(three.get(0), &id, bytes.len(), 0, &bytes).await.unwrap();
        until(async || {
            let listed = BlobsClient::new(three.get(0).channel()).list(v1::ListBlobsRequest {}).await;
            listed.is_ok_and(|listed| listed.into_inner().blobs[0].masters.len() == 3)
        })
        .await;

        let leader = three.leader().await;
        three.kill((leader + distance) % 3).await;
        let copy = three.configs[leader].blobs_dir().join(&id);
        std::fs::remove_file(&copy).unwrap();
        // The download makes the leader notice the loss.
        let _ = get(three.get(leader), &id, 0).await;

        until(async || std::fs::read(&copy).is_ok_and(|found| found == bytes)).await;
    }
}

#[tokio::test]
async fn a_package_with_one_copy_is_replicated_to_a_majority_before_a_submission() {
    let mut three = Three::formed().await;
    let (id, bytes) = package(10_000);
    put(three.get(0), &id, bytes.len(), 0, &bytes).await.unwrap();
    let holders = async |three: &Three, count: usize| {
        let held = async {
            loop {
                let mut blobs = BlobsClient::new(three.get(0).channel());
                if within(blobs.list(v1::ListBlobsRequest {})).await.unwrap().into_inner().blobs[0].masters.len()
                    == count
                {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        within(held).await;
    };
    holders(&three, 3).await;
    // The other masters lose the package, and then refuse any package of that size.
    for number in [1, 2] {
        three.kill(number).await;
        std::fs::remove_dir_all(three.configs[number].blobs_dir()).unwrap();
        three.configs[number].limits.package = "1KiB".parse().unwrap();
        three.start(number).await;
    }
    holders(&three, 1).await;
    // A master that has just started may not know the leader yet, and then refuses the call.
    while three.leader().await != 0 {
        let transfer = v1::TransferLeadershipRequest { to: "m0".to_owned(), mutation: mutation() };
        let _ = within(three.get(0).cluster().transfer_leadership(transfer)).await;
    }
    let words = || v1::SubmitHeader { package: id.clone(), package_size: 10_000, ..header("words", 1) };
    let refused = within(three.get(0).topologies().submit(submission(words()))).await.unwrap_err();
    assert_eq!(Failure::from_status(&refused).unwrap().code, codes::BLOB_ON_TOO_FEW_DISKS, "{refused:?}");
    assert!(three.get(0).get("words").await.is_err());
}

#[tokio::test]
async fn a_master_that_lost_its_disk_waits_and_is_replaced() {
    let mut three = Three::formed().await;
    submit(three.get(0), "words", 1).await.unwrap();
    let lost = three.follower();
    three.kill(lost).await;
    three.wipe(lost);
    three.start(lost).await;
    three.waits(lost, &format!("squall masters replace m{lost}")).await;
    let replace = v1::ReplaceMasterRequest { mutation: mutation(), name: format!("m{lost}") };
    within(three.get(three.leader().await).cluster().replace_master(replace)).await.unwrap();
    within(three.get(lost).node.ready()).await;
    three.voters(lost, 3).await;
    assert!(three.get(lost).get("words").await.is_ok());
}

#[tokio::test]
async fn a_replacement_interrupted_after_its_first_step_reports_the_remaining_one() {
    let mut three = Three::formed().await;
    let (lost, leader) = (three.follower(), three.leader().await);
    three.kill(lost).await;
    three.wipe(lost);
    three.start(lost).await;
    let (name, whole) = (format!("m{lost}"), request_id());
    let mutation = |id: RequestId| Some(v1::Mutation { request_id: id.to_string(), expected_revision: None });
    let first_step = RequestId::new(whole.made_at(), whole.to_bits() ^ 1);
    let remove = v1::RemoveMasterRequest { mutation: mutation(first_step), name: name.clone() };
    within(three.get(leader).cluster().remove_master(remove)).await.unwrap();
    let replace = v1::ReplaceMasterRequest { mutation: mutation(whole), name };
    let reported = within(three.get(leader).cluster().replace_master(replace)).await.unwrap_err();
    let next_step = Failure::from_status(&reported).unwrap().next_step;
    assert!(next_step.contains("squall masters add"), "{reported:?}");
}

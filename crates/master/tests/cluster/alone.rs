//! Tests a topology's lifecycle on a single master.

use squall_proto::{Failure, v1};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};
use tonic_reflection::pb::v1alpha;

use crate::support::{Worker, alone, hello, mutation, submit, within};

#[tokio::test]
async fn a_topology_is_submitted_placed_run_and_killed() {
    let master = alone().await;
    let submitted = submit(&master, "words", 2).await.unwrap();
    assert_eq!((submitted.name.as_str(), submitted.version), ("words", 1));
    assert_eq!(submitted.unplaced.len(), 4, "there is no worker yet");
    let reason = submitted.unplaced[0].reason.clone().unwrap();
    assert!(reason.cause.contains("no worker") && reason.next_step.contains("start a worker"), "{reason:?}");

    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    let desired = worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    assert!(desired.slots.iter().all(|slot| slot.topology == "words" && slot.active));
    let topology = master.get("words").await.unwrap();
    assert!(topology.executors.iter().all(|executor| executor.slot.as_ref().unwrap().worker == "w1"));
    assert_eq!(topology.summary.unwrap().placed, 4);

    let kill = v1::KillRequest { mutation: mutation(), name: "words".to_owned(), wait_ms: Some(0) };
    within(master.topologies().kill(kill)).await.unwrap();
    worker.wait_for_desired(|desired| desired.slots.is_empty()).await;
    let gone = Failure::from_status(&master.get("words").await.unwrap_err()).unwrap();
    assert_eq!((gone.grpc, gone.code.to_string().as_str()), (tonic::Code::NotFound, "SQ5001"));
    master.shutdown().await;
}

#[tokio::test]
async fn a_master_serves_health_and_reflection() {
    let master = alone().await;
    let health = within(HealthClient::new(master.channel()).check(HealthCheckRequest::default())).await.unwrap();
    assert_eq!(health.into_inner().status(), ServingStatus::Serving);
    let ask = async |question| -> ServerReflectionResponse {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let mut client = ServerReflectionClient::new(master.channel());
        let mut answers =
            within(client.server_reflection_info(tokio_stream::iter([request]))).await.unwrap().into_inner();
        within(answers.message()).await.unwrap().unwrap()
    };
    let Some(MessageResponse::ListServicesResponse(listed)) =
        ask(MessageRequest::ListServices(String::new())).await.message_response
    else {
        panic!("it lists its services")
    };
    let names: Vec<_> = listed.service.iter().map(|service| service.name.as_str()).collect();
    for service in ["Topologies", "Cluster", "Blobs", "WorkerLink"] {
        assert!(names.contains(&format!("squall.v1.{service}").as_str()), "{names:?}");
    }
    assert!(names.contains(&"grpc.health.v1.Health"), "{names:?}");
    for name in names {
        let described = ask(MessageRequest::FileContainingSymbol(name.to_owned())).await.message_response;
        assert!(matches!(described, Some(MessageResponse::FileDescriptorResponse(_))), "{name}: {described:?}");
    }
    let before = v1alpha::server_reflection_request::MessageRequest::ListServices(String::new());
    let request = v1alpha::ServerReflectionRequest { host: String::new(), message_request: Some(before) };
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(master.channel());
    let asked = within(client.server_reflection_info(tokio_stream::iter([request]))).await;
    assert!(asked.is_ok(), "tools that know no other ask by the earlier name: {asked:?}");
}

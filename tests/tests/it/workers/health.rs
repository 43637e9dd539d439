//! Component health and stalled event time, as `status`, `why` and `top` show them, and a worker's own services.

use squall_tests::cluster::channel;
use squall_tests::whole::{SOON, Whole};
use squall_tests::{program, until};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

/// Waits until the JSON output of a command contains all of `parts`.
async fn shows(cluster: &Whole, command: &[&str], parts: &[&str]) {
    let look = || async {
        let text = cluster.json(command)?.to_string();
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    };
    until(&format!("{command:?} shows {parts:?}"), SOON, look).await;
}

#[tokio::test]
async fn status_names_a_stalled_task_and_a_failing_component_and_turns_green_again() {
    let cluster = Whole::start(1, 1);
    let mood = cluster.folder().join("mood");
    let (program, setting) = (program("moody").display().to_string(), format!("mood={}", mood.display()));
    cluster.json(&["submit", &program, "--set", &setting]).unwrap();
    for (text, color, cause) in [
        (None, "amber", "the watermark of store is held by task 2 of spout clock"),
        (Some("problem"), "amber", "has a problem: connection refused"),
        (Some("fatal"), "red", "failed: wrong password"),
        (Some("issue"), "red", "component store: most rows are useless"),
    ] {
        text.into_iter().for_each(|text| std::fs::write(&mood, text).unwrap());
        shows(&cluster, &["status"], &[&format!(r#""health":"{color}""#), cause]).await;
        shows(&cluster, &["why", "moody"], &[&format!("{color}: "), cause]).await;
    }
    shows(&cluster, &["topologies"], &[r#""health":"red""#]).await;
    std::fs::write(&mood, "fine").unwrap();
    shows(&cluster, &["status"], &[r#""health":"green""#]).await;
    shows(&cluster, &["why", "moody"], &["held by task 1 of spout clock"]).await;
    let look = || async {
        let top = cluster.json(&["top", "moody", "--once"])?;
        let [clock, store] = [0, 1].map(|index| &top["topologies"][0]["components"][index]);
        let has_time = clock["watermark"].is_string() && store["watermark"].is_string();
        if has_time && clock["unread"] == 42 && store["rejected"].as_u64() > Some(0) {
            Ok(())
        } else {
            Err(top.to_string())
        }
    };
    until("top shows the lag, the watermarks and the rejected rows", SOON, look).await;
}

#[tokio::test]
async fn a_topology_file_shows_its_guarantee_and_the_rejected_rows_that_reach_no_sink() {
    let cluster = Whole::start(1, 1);
    let (folder, file) = (cluster.folder().display().to_string(), cluster.folder().join("orders.toml"));
    std::fs::write(cluster.folder().join("in.jsonl"), "{\"n\":1}\nbad\nworse\n").unwrap();
    let text = format!(
        "name = 'orders'\nparallelism = 1\n[checkpoints]\n\
         [spout.in]\ntype = 'file'\npath = '{folder}/in.jsonl'\nfollow = true\nfields = {{ n = 'int' }}\n\
         [sink.out]\ntype = 'file'\ninput = 'in'\npath = '{folder}/out.jsonl'\n"
    );
    std::fs::write(&file, text).unwrap();
    cluster.json(&["submit", &file.display().to_string()]).unwrap();
    let dropped = "in has rejected 2 record(s): ";
    shows(&cluster, &["status"], &[r#""health":"amber""#, dropped]).await;
    let described = cluster.json(&["describe", "orders"]).unwrap();
    assert_eq!(described["summary"]["health"], "amber");
    assert_eq!([&described["guarantees"][0]["sink"], &described["guarantees"][0]["level"]], ["out", "exactly once"]);
}

#[tokio::test]
async fn reflection_lists_only_the_services_that_a_worker_serves() {
    let cluster = Whole::start(1, 1);
    let mut client = ServerReflectionClient::new(channel(cluster.member("worker-1").address.parse().unwrap()));
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request = tokio_stream::iter([ServerReflectionRequest { host: String::new(), message_request }]);
    let mut answers = client.server_reflection_info(request).await.unwrap().into_inner();
    let listed = answers.message().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(listed)) = listed else { panic!("{listed:?}") };
    let mut names: Vec<_> = listed.service.iter().map(|it| it.name.rsplit('.').next().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["BucketProbe", "Health", "ServerReflection", "SlotLive", "SlotLogs"]);
}

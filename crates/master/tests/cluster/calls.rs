//! Tests request validation, idempotency and error details.

use hyper_util::rt::{TokioExecutor, TokioIo};
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_proto::{Failure, v1};
use squall_types::{Retry, codes};
use tonic::{Code, Status};

use crate::support::{
    Master, Worker, alone, alone_with, header, hello, mutation, now, request_id, submission, submit, within,
};

fn code(status: &Status) -> String {
    Failure::from_status(status).unwrap_or_else(|| panic!("{status:?} says nothing of itself")).code.to_string()
}

#[tokio::test]
async fn a_retry_with_the_same_request_id_is_answered_and_not_run_again() {
    let master = alone().await;
    let header = header("words", 1);
    let first = within(master.topologies().submit(submission(header.clone()))).await.unwrap().into_inner();
    let again = within(master.topologies().submit(submission(header))).await.unwrap().into_inner();
    let (first, again) = (first.applied.unwrap(), again.applied.unwrap());
    assert_eq!((first.revision, first.repeated, again.repeated), (again.revision, false, true));
    let taken = submit(&master, "words", 1).await.unwrap_err();
    assert_eq!((taken.code(), code(&taken).as_str()), (Code::AlreadyExists, "SQ5012"));
}

#[tokio::test]
async fn a_change_with_a_stale_expected_revision_is_refused() {
    let master = alone().await;
    let seen = submit(&master, "words", 1).await.unwrap().applied.unwrap().revision;
    let deactivate = |expected| {
        let mutation = v1::Mutation { request_id: request_id().to_string(), expected_revision: Some(expected) };
        v1::DeactivateRequest { mutation: Some(mutation), name: "words".to_owned() }
    };
    let changed = within(master.topologies().deactivate(deactivate(seen))).await.unwrap().into_inner().revision;
    assert!(changed > seen);
    let stale = within(master.topologies().deactivate(deactivate(seen))).await.unwrap_err();
    assert_eq!((stale.code(), code(&stale).as_str()), (Code::FailedPrecondition, "SQ5004"));
}

/// Calls a method by its path, with a message of the wrong type.
async fn raw(master: &Master, path: &'static str, encoding: Option<&'static str>) -> Status {
    let mut client = tonic::client::Grpc::new(master.channel());
    within(client.ready()).await.unwrap();
    // This has a number where the called methods expect text.
    let mut request = tonic::Request::new(v1::MasterHeartbeat { number: 7, ..Default::default() });
    if let Some(encoding) = encoding {
        request.metadata_mut().insert("grpc-encoding", encoding.parse().unwrap());
    }
    let codec = tonic_prost::ProstCodec::<v1::MasterHeartbeat, v1::MasterHeartbeat>::default();
    within(client.unary(request, http::uri::PathAndQuery::from_static(path), codec)).await.unwrap_err()
}

#[tokio::test]
async fn errors_from_the_transport_also_have_a_code_and_a_next_step() {
    let master = alone().await;
    let get = "/squall.v1.Topologies/Get";
    for (path, encoding, grpc, wanted) in [
        ("/squall.v1.Topologies/Explode", None, Code::Unimplemented, "SQ6529"),
        ("/squall.v1.Nobody/Get", None, Code::Unimplemented, "SQ6529"),
        ("/another.Service/Get", None, Code::Unimplemented, "SQ6529"),
        (get, None, Code::InvalidArgument, "SQ6503"),
        (get, Some("gzip"), Code::Unimplemented, "SQ6503"),
    ] {
        let status = raw(&master, path, encoding).await;
        assert_eq!((status.code(), code(&status).as_str()), (grpc, wanted), "{path} {encoding:?}: {status:?}");
        assert!(!Failure::from_status(&status).unwrap().next_step.is_empty());
    }
}

#[tokio::test]
async fn an_invalid_field_is_refused_by_name() {
    let master = alone().await;
    let activate = |mutation, name: &str| v1::ActivateRequest { mutation, name: name.to_owned() };
    let bad_id = Some(v1::Mutation { request_id: "7".to_owned(), expected_revision: None });
    for (request, field) in [
        (activate(bad_id, "words"), "mutation.request_id"),
        (activate(mutation(), "a b"), "name"),
        (activate(mutation(), &"x".repeat(100_000)), "name"),
    ] {
        let status = within(master.topologies().activate(request)).await.unwrap_err();
        assert_eq!((status.code(), code(&status).as_str()), (Code::InvalidArgument, "SQ6503"));
        assert!(status.message().contains(&format!("{field}:")), "{}", status.message());
    }
    let unknown = within(master.topologies().activate(activate(mutation(), "wrods"))).await.unwrap_err();
    assert_eq!((unknown.code(), code(&unknown).as_str()), (Code::NotFound, "SQ5001"));
}

#[tokio::test]
async fn an_invalid_topology_is_refused_with_all_its_problems() {
    let master = alone().await;
    let mut bad = header("words", 1);
    bad.description = bad.description.replace("\"from\":\"words\"", "\"from\":\"wrods\"");
    let status = within(master.topologies().submit(submission(bad))).await.unwrap_err();
    assert_eq!((status.code(), code(&status).as_str()), (Code::InvalidArgument, "SQ5009"));
    assert!(status.message().contains("wrods"), "{}", status.message());
    let no_json = v1::SubmitHeader { description: "{".to_owned(), ..header("words", 1) };
    let status = within(master.topologies().submit(submission(no_json))).await.unwrap_err();
    assert_eq!(code(&status), "SQ5008");
}

#[tokio::test]
async fn a_request_longer_than_allowed_is_refused() {
    let master = alone().await;
    let long = v1::SubmitHeader { description: " ".repeat(9 << 20), ..header("words", 1) };
    let status = within(master.topologies().submit(submission(long))).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
}

#[tokio::test]
async fn a_dry_run_shows_what_would_move_and_changes_nothing() {
    let master = alone().await;
    let _worker = Worker::attach(&master, hello("w1")).await.unwrap();
    let plan = |what| {
        let mut topologies = master.topologies();
        async move { within(topologies.plan(v1::PlanRequest { what: Some(what) })).await.map(tonic::Response::into_inner) }
    };
    let what = v1::plan_request::What::Submit(header("words", 2));
    let planned = plan(what).await.unwrap();
    assert_eq!(planned.moves.len(), 4, "{planned:?}");
    assert!(master.get("words").await.is_err());

    submit(&master, "words", 2).await.unwrap();
    let planned = plan(v1::plan_request::What::Kill("words".to_owned())).await.unwrap();
    assert_eq!(planned.moves.iter().filter(|change| change.to.is_none()).count(), 4, "{planned:?}");
    let planned = plan(v1::plan_request::What::Drain("w1".to_owned())).await.unwrap();
    assert!(!planned.concerns.is_empty(), "there is nowhere to go: {planned:?}");
    assert_eq!(master.get("words").await.unwrap().summary.unwrap().placed, 4);
}

#[tokio::test]
async fn versions_are_listed_and_can_be_rolled_back_to() {
    let master = alone().await;
    submit(&master, "words", 1).await.unwrap();
    let options = v1::SubmitOptions { update: true, ..v1::SubmitOptions::default() };
    let update = v1::SubmitHeader { options: Some(options), ..header("words", 3) };
    let updated = within(master.topologies().submit(submission(update))).await.unwrap().into_inner();
    assert_eq!(updated.version, 2);
    let rollback = v1::RollbackRequest { mutation: mutation(), name: "words".to_owned(), ..Default::default() };
    let what = v1::plan_request::What::Rollback(v1::RollbackRequest { mutation: None, ..rollback.clone() });
    let planned = within(master.topologies().plan(v1::PlanRequest { what: Some(what) })).await.unwrap().into_inner();
    assert_eq!(planned.unplaced.len(), 2, "version 1 has two executors, and there is no worker: {planned:?}");
    assert_eq!(planned.states.len(), 1, "what is counted is lost in place");
    let back = within(master.topologies().rollback(rollback)).await.unwrap().into_inner();
    assert_eq!(back.version, 3);
    let request = v1::VersionsRequest { name: "words".to_owned(), describe: 2 };
    let versions = within(master.topologies().versions(request)).await.unwrap().into_inner().versions;
    assert_eq!(
        versions.iter().map(|it| (it.version, it.current)).collect::<Vec<_>>(),
        [(1, false), (2, false), (3, true)]
    );
    assert_eq!(versions.iter().map(|it| it.description.contains("words")).collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(master.get("words").await.unwrap().executors.len(), 2);
}

#[tokio::test]
async fn a_token_is_shown_once_listed_without_its_secret_and_revoked() {
    let master = alone().await;
    let request = v1::CreateTokenRequest {
        mutation: mutation(),
        user: "ann".to_owned(),
        role: v1::TokenRole::Operate.into(),
        expires_at_ms: now().get() + 60_000,
    };
    let created = within(master.cluster().create_token(request.clone())).await.unwrap().into_inner();
    assert!(created.token.starts_with("sqt_"));
    let again = within(master.cluster().create_token(request)).await.unwrap_err();
    assert_eq!(again.code(), Code::AlreadyExists, "a secret that is gone can't be shown again");
    let tokens = within(master.cluster().tokens(v1::TokensRequest {})).await.unwrap().into_inner().tokens;
    assert_eq!(tokens.iter().map(|token| token.user.as_str()).collect::<Vec<_>>(), ["ann"]);
    let revoke = v1::RevokeTokenRequest { mutation: mutation(), id: created.id };
    within(master.cluster().revoke_token(revoke)).await.unwrap();
    assert!(within(master.cluster().tokens(v1::TokensRequest {})).await.unwrap().into_inner().tokens.is_empty());
}

#[tokio::test]
async fn why_explains_a_placement() {
    let master = alone().await;
    submit(&master, "words", 1).await.unwrap();
    let request = v1::WhyRequest { topology: "words".to_owned(), executor: "count".to_owned() };
    let why = within(master.cluster().why(request)).await.unwrap().into_inner();
    assert_eq!(why.executors.len(), 1);
    assert!(why.lines.iter().any(|line| line.starts_with("count[2 2]: it cannot be placed")), "{:?}", why.lines);
    let request = v1::WhyRequest { topology: "words".to_owned(), executor: "nobody".to_owned() };
    assert_eq!(within(master.cluster().why(request)).await.unwrap_err().code(), Code::NotFound);
}

/// Opens a channel from this local address.
async fn from(address: [u8; 4], master: &Master) -> tonic::transport::Channel {
    let to = master.node.address();
    let connector = tower::service_fn(move |_| async move {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((std::net::Ipv4Addr::from(address), 0).into())?;
        Ok::<_, std::io::Error>(TokioIo::new(socket.connect(to).await?))
    });
    let endpoint = tonic::transport::Endpoint::from_static("http://master");
    within(endpoint.connect_with_connector(connector)).await.unwrap()
}

#[tokio::test]
async fn a_client_with_too_many_calls_in_flight_is_refused_and_others_are_not() {
    let master = alone_with(|config| config.limits.in_flight = 4).await;
    let greedy = TopologiesClient::new(from([127, 0, 0, 2], &master).await);
    let submitting = |mut client: TopologiesClient<_>| async move {
        client.submit(tokio_stream::pending::<v1::SubmitRequest>()).await.unwrap_err()
    };
    let mut stuck = tokio::task::JoinSet::new();
    (0..3).for_each(|_| drop(stuck.spawn(submitting(greedy.clone()))));
    // Two calls stay silent for as long as they may, and the third exceeds the limit.
    let refused = within(stuck.join_next()).await.unwrap().unwrap();
    let failure = Failure::from_status(&refused).unwrap();
    assert_eq!((failure.grpc, failure.code), (Code::ResourceExhausted, codes::TOO_MANY_REQUESTS));
    assert!(
        failure.cause.contains("127.0.0.2: the limit per address is 2") && failure.retry == Retry::Later,
        "{failure:?}"
    );
    assert_eq!(master.status().await.masters, 1, "others have room");
    stuck.shutdown().await;
    let mut greedy = greedy;
    let again = async {
        while greedy.list(v1::ListTopologiesRequest {}).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    within(again).await;
}

#[tokio::test]
async fn a_message_that_never_ends_times_out() {
    let master = alone().await;
    // A gRPC client would enforce the deadline itself, and race with the master's answer.
    let socket = TokioIo::new(tokio::net::TcpStream::connect(master.node.address()).await.unwrap());
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    for path in ["/squall.v1.Topologies/List", "/squall.v1.Cluster/Watch"] {
        let endless = axum::body::Body::from_stream(tokio_stream::pending::<Result<bytes::Bytes, std::io::Error>>());
        let request = http::Request::post(format!("http://master{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let request = request.header("grpc-timeout", "300m").body(tonic::body::Body::new(endless)).unwrap();
        let response = within(client.send_request(request)).await.unwrap();
        let failure = Failure::from_status(&Status::from_header_map(response.headers()).unwrap()).unwrap();
        assert_eq!((failure.code, failure.retry), (codes::BAD_REQUEST, Retry::Later), "{path}: {failure:?}");
        assert_eq!(failure.cause, "message: timed out before the whole message arrived");
    }
}

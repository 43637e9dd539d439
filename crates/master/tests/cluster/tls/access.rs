//! Tests what each role sees, and that streams end with their credentials, through the leader and through followers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use serde_json::{Value, json};
use squall_daemon::certs::DAY;
use squall_master::{Clock, Env, Node, Secured};
use squall_proto::v1::blobs_client::BlobsClient;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_proto::{Failure, v1};
use squall_types::cluster::UnixMillis;
use squall_types::{Code, codes};
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::{Pki, connect, start, three};
use crate::packages::package;
use crate::support::{config, header, mutation, now, submission, within};

fn with<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

fn code(status: &Status) -> Code {
    Failure::from_status(status).unwrap_or_else(|| panic!("{status:?}")).code
}

async fn token(admin: &Channel, role: v1::TokenRole, expires_at_ms: u64) -> v1::CreateTokenResponse {
    let create =
        v1::CreateTokenRequest { mutation: mutation(), user: "bob".to_owned(), role: role.into(), expires_at_ms };
    within(ClusterClient::new(admin.clone()).create_token(create)).await.unwrap().into_inner()
}

fn upload(size: usize) -> (String, [v1::PutBlobRequest; 2]) {
    use v1::put_blob_request::Part;
    let (id, bytes) = package(size);
    let header = Part::Header(v1::PutBlobHeader { id: id.clone(), size: size as u64, offset: 0 });
    (id, [header, Part::Chunk(bytes.into())].map(|part| v1::PutBlobRequest { part: Some(part) }))
}

/// Submits a topology with secrets that no redaction rule recognizes. Returns the ids of its program, its attachment
/// and an unused blob.
async fn submit_secrets(admin: &Channel) -> [String; 3] {
    let [program, attachment, unused] = [10, 11, 12].map(upload);
    for (_, parts) in [&program, &attachment, &unused] {
        within(BlobsClient::new(admin.clone()).put(tokio_stream::iter(parts.clone()))).await.unwrap();
    }
    let mut header = v1::SubmitHeader { package: program.0.clone(), package_size: 10, ..header("words", 1) };
    let mut description: Value = serde_json::from_str(&header.description).unwrap();
    description["config"] = json!({ "motto": "plain-1", "api.key": "hunter" });
    description["components"][1]["config"] = json!({ "nested": { "list": ["plain-2"] } });
    description["attachments"] = json!({ "secrets.json": attachment.0 });
    header.description = description.to_string();
    header.config.insert("override".to_owned(), "plain-3".to_owned());
    within(TopologiesClient::new(admin.clone()).submit(submission(header))).await.unwrap();
    [program.0, attachment.0, unused.0]
}

/// Returns how many of the secrets from [`submit_secrets`] a caller sees, and the blobs that it may download.
async fn visible(channel: Channel, blobs: &[String; 3]) -> (usize, Vec<bool>) {
    let mut get = Request::new(v1::GetTopologyRequest { name: "words".to_owned() });
    // Only a master is trusted to state a caller's role.
    get.metadata_mut().insert("squall-role", "admin".parse().unwrap());
    let shown = format!("{:?}", within(TopologiesClient::new(channel.clone()).get(get)).await.unwrap().into_inner());
    assert!(shown.contains("motto") && shown.contains("override") && !shown.contains("hunter"), "{shown}");
    let mut allowed = Vec::new();
    for id in blobs {
        let mut get = Request::new(v1::GetBlobRequest { id: id.clone(), offset: 0 });
        get.metadata_mut().insert("squall-of-worker", "w1".parse().unwrap());
        let refusal = within(BlobsClient::new(channel.clone()).get(get)).await.err();
        assert!(refusal.iter().all(|it| code(it) == codes::ROLE_TOO_WEAK), "{refusal:?}");
        allowed.push(refusal.is_none());
    }
    (shown.matches("plain-").count(), allowed)
}

/// Reads a stream up to its error.
async fn end_of<T>(mut stream: Streaming<T>) -> Code {
    loop {
        match within(stream.message()).await {
            Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
            Err(status) => return code(&status),
        }
    }
}

fn follow_logs() -> v1::LogsRequest {
    v1::LogsRequest { name: "words".to_owned(), follow: true, ..v1::LogsRequest::default() }
}

#[tokio::test]
async fn readers_see_no_secrets_and_revocation_ends_streams_through_any_master() {
    let pki = Pki::new();
    let (nodes, _disks) = three(&pki).await;
    for node in &nodes {
        within(node.ready()).await;
    }
    let [reader, operator, admin] =
        ["read:ann", "operate:ben", "admin:cy"].map(|user| pki.client(&format!("squall:user:{user}")));
    let own = connect(&admin, &nodes[0]).await.unwrap();
    let blobs = submit_secrets(&own).await;
    for node in &nodes {
        assert_eq!(visible(connect(&reader, node).await.unwrap(), &blobs).await, (0, vec![true, false, false]));
        assert_eq!(visible(connect(&operator, node).await.unwrap(), &blobs).await, (3, vec![true; 3]));
    }
    for (index, node) in nodes.iter().enumerate() {
        let channel = connect(&admin, node).await.unwrap();
        let mut cluster = ClusterClient::new(channel.clone());
        let v1::CreateTokenResponse { token, id, .. } = token(&channel, v1::TokenRole::Admin, 0).await;
        // Watching from now on waits until this master has applied the token.
        let unrelated = within(cluster.watch(v1::WatchRequest::default())).await.unwrap().into_inner();
        let events = within(cluster.watch(with(v1::WatchRequest::default(), &token))).await.unwrap().into_inner();
        let logs = within(TopologiesClient::new(channel.clone()).logs(with(follow_logs(), &token))).await.unwrap();
        let (_, [header, _]) = upload(20 + index);
        let stalled = with(tokio_stream::iter([header]).chain(tokio_stream::pending()), &token);
        let mut uploads = BlobsClient::new(channel);
        let revoke = with(v1::RevokeTokenRequest { mutation: mutation(), id }, &token);
        let (uploaded, revoked) =
            within(async { tokio::join!(uploads.put(stalled), cluster.revoke_token(revoke)) }).await;
        revoked.expect("a token can revoke itself");
        let ends = [end_of(events).await, end_of(logs.into_inner()).await, code(&uploaded.unwrap_err())];
        assert_eq!(ends, [codes::TOKEN_REFUSED; 3]);
        let mut revocations = unrelated.filter(|event| event.as_ref().unwrap().kind == "token-revoked");
        assert!(within(revocations.next()).await.is_some(), "other streams continue");
    }
}

#[tokio::test]
async fn a_setting_shows_values_and_attachments_to_readers() {
    let (pki, disk) = (Pki::new(), tempfile::tempdir().unwrap());
    let mut config = config(&disk);
    pki.protect(&mut config, "m0");
    config.tokens.read_settings = true;
    let node = start(config).await;
    within(node.ready()).await;
    let blobs = submit_secrets(&connect(&pki.client("squall:user:admin:cy"), &node).await.unwrap()).await;
    let reader = connect(&pki.client("squall:user:read:ann"), &node).await.unwrap();
    assert_eq!(visible(reader, &blobs).await, (3, vec![true; 3]));
}

/// A clock that runs a number of days ahead.
#[derive(Default)]
struct DaysAhead(AtomicU32);

impl Clock for DaysAhead {
    fn now(&self) -> UnixMillis {
        now().plus(DAY * self.0.load(Relaxed))
    }
}

#[tokio::test]
async fn streams_end_when_a_token_or_a_user_certificate_expires() {
    let (pki, disk, clock) = (Pki::new(), tempfile::tempdir().unwrap(), Arc::<DaysAhead>::default());
    let mut config = config(&disk);
    pki.protect(&mut config, "m0");
    let env = Env { clock: clock.clone(), ..Env::machine() };
    let node = Node::start(config.clone(), Secured::of(&config, &env).unwrap(), env).await.unwrap();
    within(node.ready()).await;
    let admin = connect(&pki.client("squall:user:admin:cy"), &node).await.unwrap();
    let token = token(&admin, v1::TokenRole::Read, now().plus(DAY).get()).await.token;
    let mut cluster = ClusterClient::new(admin);
    let by_token = within(cluster.watch(with(v1::WatchRequest::default(), &token))).await.unwrap().into_inner();
    let by_certificate = within(cluster.watch(v1::WatchRequest::default())).await.unwrap().into_inner();
    clock.0.store(2, Relaxed);
    assert_eq!([end_of(by_token).await, end_of(by_certificate).await], [codes::TOKEN_REFUSED, codes::CERT_EXPIRED]);
    let on_the_open_connection = within(cluster.status(v1::StatusRequest {})).await.unwrap_err();
    assert_eq!(code(&on_the_open_connection), codes::CERT_EXPIRED);
}

#[tokio::test]
async fn status_reports_the_expiring_certificates_of_all_masters() {
    let pki = Pki::new();
    let (nodes, _disks) = three(&pki).await;
    within(nodes[0].ready()).await;
    let mut cluster = ClusterClient::new(connect(&pki.client("squall:user:read:ann"), &nodes[0]).await.unwrap());
    within(async {
        loop {
            let status = cluster.status(v1::StatusRequest {}).await.unwrap().into_inner();
            let is_expiring =
                |it: &&v1::Concern| it.code == "SQ6112" && it.cause.starts_with("the certificate expires");
            let mut subjects: Vec<_> = status.concerns.iter().filter(is_expiring).map(|it| &it.subject).collect();
            subjects.sort();
            if subjects == ["master m0", "master m1", "master m2"] && status.health() == v1::Health::Amber {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await;
}

//! A rolling upgrade of masters. The old masters are the released build under `cargo xtask upgrade`, and otherwise
//! this build held at that release's feature level.

use std::fs;
use std::path::PathBuf;

use squall_control::Supported;
use squall_daemon::Sha256;
use squall_proto::v1::blobs_client::BlobsClient;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::put_blob_request::Part;
use squall_proto::v1::{GetBlobRequest, ListBlobsRequest, PutBlobHeader, PutBlobRequest, StatusRequest};
use squall_tests::cluster::SOON;
use squall_tests::{Cluster, until};
use squall_types::cluster::BlobId;

use crate::processes::support::{is_there, submit};

async fn level(cluster: &Cluster, asked: usize) -> u64 {
    let status = ClusterClient::new(cluster.channel(asked)).status(StatusRequest {}).await.unwrap();
    status.into_inner().feature_level
}

/// Uploads a package, and returns its id.
async fn upload(cluster: &Cluster, bytes: &[u8]) -> String {
    let id = BlobId::from_bytes(Sha256::of(bytes)).to_string();
    let header = Part::Header(PutBlobHeader { id: id.clone(), size: bytes.len() as u64, offset: 0 });
    let parts = [header, Part::Chunk(bytes.to_vec().into())].map(|part| PutBlobRequest { part: Some(part) });
    BlobsClient::new(cluster.channel(0)).put(tokio_stream::iter(parts)).await.unwrap();
    id
}

/// Waits until the index lists a copy of the package on every master.
async fn is_everywhere(cluster: &Cluster, id: &str) {
    let look = || async {
        let listed =
            BlobsClient::new(cluster.channel(0)).list(ListBlobsRequest {}).await.map_err(|it| it.to_string())?;
        let masters = listed.into_inner().blobs.into_iter().find(|blob| blob.id == id).map(|blob| blob.masters);
        if masters.as_ref().is_some_and(|it| it.len() == 3) { Ok(()) } else { Err(format!("{masters:?} have it")) }
    };
    until("a package on all disks", SOON, look).await;
}

fn file(cluster: &Cluster, master: usize, id: &str) -> PathBuf {
    cluster.data_dir(master).join("blobs").join(id)
}

/// Checks that a master whose copy of a package is gone serves another master's copy, and then restores its own.
async fn loses_and_gets_again(cluster: &Cluster, master: usize, id: &str, bytes: &[u8]) {
    fs::remove_file(file(cluster, master, id)).unwrap();
    let request = GetBlobRequest { id: id.to_owned(), offset: 0 };
    let mut chunks = BlobsClient::new(cluster.channel(master)).get(request).await.unwrap().into_inner();
    let mut found = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        found.extend_from_slice(&chunk.data);
    }
    assert_eq!(found, bytes);
    let look = || async { fs::metadata(file(cluster, master, id)) };
    until("a package that is fetched again", SOON, look).await;
    is_everywhere(cluster, id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_features_wait_until_the_last_master_is_upgraded() {
    let new = Supported::NEWEST.get();
    let old = std::env::var("SQUALL_LEVEL_OF_BEFORE")
        .map_or(Supported::PREVIOUS_RELEASE.get(), |level| level.parse().unwrap());
    let mut cluster = Cluster::start_at_level(3, old).await;
    let mut client = cluster.client(1, SOON);
    submit(&mut client, "before").await;
    let package = vec![7; 100_000];
    let id = upload(&cluster, &package).await;
    is_everywhere(&cluster, &id).await;
    let raised = || async {
        let is = level(&cluster, 0).await;
        if is == old { Ok(()) } else { Err(format!("the level is {is}")) }
    };
    until("the level of the old build", SOON, raised).await;

    cluster.hold(None);
    for master in 0..3 {
        assert_eq!(level(&cluster, master).await, old, "not all are upgraded");
        cluster.terminate(master);
        assert!(cluster.ended(master, SOON).await.success());
        submit(&mut client, &format!("without-{master}")).await;
        cluster.run(master).await;
        cluster.formed().await;
        submit(&mut client, &format!("with-{master}")).await;
    }
    let raised = || async {
        let is = level(&cluster, 0).await;
        if is == new { Ok(()) } else { Err(format!("the level is {is}")) }
    };
    until("the level of the new build", SOON, raised).await;
    for topology in ["before", "without-0", "with-0", "without-1", "with-1", "without-2", "with-2"] {
        assert!(is_there(&mut client, topology).await, "{topology} is gone");
    }

    loses_and_gets_again(&cluster, 1, &id, &package).await;
}

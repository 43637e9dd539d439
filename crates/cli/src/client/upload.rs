//! Uploads packages to the masters, resuming partial uploads and skipping complete ones.

use squall_proto::v1::blobs_client::BlobsClient;
use squall_proto::v1::put_blob_request::Part;
use squall_proto::v1::{PutBlobHeader, PutBlobRequest, PutBlobResponse};
use tonic::{Response, Status};

use super::connect::Link;
use super::deadline::Deadline;
use super::package::Package;
use super::session::Session;
use crate::error::CliError;
use crate::output::size;

/// Stores a package on a majority of the masters. An interrupted upload resumes at the offset that the master reports,
/// and the master verifies the checksum at the end.
pub async fn upload(session: &mut Session, package: &Package) -> Result<PutBlobResponse, CliError> {
    upload_as(session, package, &format!("package {}", package.id.short())).await
}

/// Like [`upload`], but the progress line names the file `label`.
pub async fn upload_as(session: &mut Session, package: &Package, label: &str) -> Result<PutBlobResponse, CliError> {
    let deadline = Deadline::new(Some(package.size));
    let call = |link| put(link, package.clone(), label, deadline.clone());
    session.client.send(&deadline, call).await
}

async fn put(
    link: Link,
    package: Package,
    label: &str,
    deadline: Deadline,
) -> Result<Response<PutBlobResponse>, Status> {
    let mut client = BlobsClient::new(link);
    let header = |offset| {
        let header = PutBlobHeader { id: package.id.to_string(), size: package.size, offset };
        PutBlobRequest { part: Some(Part::Header(header)) }
    };
    // An empty upload at the package's end makes the master report how much it has.
    let known = client.put(tokio_stream::once(header(package.size))).await?;
    let received = known.get_ref().received;
    let how = match received {
        some if some >= package.size => "already uploaded".to_owned(),
        0 => "uploading".to_owned(),
        some => format!("resuming upload at {}", size(some)),
    };
    eprintln!("{label}, {}: {how}", size(package.size));
    if received >= package.size {
        return Ok(known);
    }
    let chunk = |data| PutBlobRequest { part: Some(Part::Chunk(data)) };
    client.put(package.stream(received, header(received), chunk, deadline)).await
}

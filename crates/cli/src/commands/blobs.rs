//! `squall blobs`: lists, uploads and downloads packages.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::{Value, json};
use squall_daemon::Sha256;
use squall_proto::v1;
use squall_proto::v1::blobs_client::BlobsClient;
use squall_types::cluster::BlobId;
use tokio_stream::StreamExt as _;
use tonic::{Response, Status};

use super::views;
use crate::client::package::Package;
use crate::client::{Deadline, Link, Session, now, upload};
use crate::error::CliError;
use crate::file::PartialFile;
use crate::output::{Table, View, ago, bytes, size, utc};

/// Subcommands of `squall blobs`.
#[derive(Default, clap::Subcommand)]
pub enum BlobsCommand {
    /// List packages
    #[default]
    List,
    /// Upload a package; it is deleted after an hour unless a topology uses it
    Put {
        /// File to upload
        file: PathBuf,
    },
    /// Download a package
    Get {
        /// Package ID, or a unique prefix of it
        id: String,
        /// Output file; must not exist
        file: PathBuf,
    },
}

struct Blobs(v1::ListBlobsResponse);

impl View for Blobs {
    fn text(&self, wide: bool) -> String {
        let mut table = Table::new(["ID", "SIZE", "USED BY", "MASTERS", "AGE"]);
        for it in &self.0.blobs {
            let id = if wide { it.id.clone() } else { bytes(&it.id) };
            let used = if it.used_by.is_empty() { "-".to_owned() } else { it.used_by.join(",") };
            table.row([id, size(it.size), used, it.masters.join(","), ago(it.stored_at_ms, now())]);
        }
        table.text("no packages")
    }

    fn json(&self) -> Value {
        let blob = |it: &v1::Blob| {
            json!({
                "id": it.id, "size": it.size, "used_by": it.used_by, "masters": it.masters, "stored_at": utc(it.stored_at_ms),
            })
        };
        json!({ "blobs": self.0.blobs.iter().map(blob).collect::<Vec<_>>(), "stale": self.0.stale })
    }

    fn notice(&self) -> &'static str {
        views::stale(self.0.stale)
    }
}

struct Moved {
    id: String,
    size: u64,
}

impl View for Moved {
    fn text(&self, _: bool) -> String {
        format!("{}  {}\n", self.id, size(self.size))
    }

    fn json(&self) -> Value {
        json!({ "id": self.id, "size": self.size })
    }
}

/// Runs the subcommand.
pub async fn run(command: &BlobsCommand, session: &mut Session) -> Result<ExitCode, CliError> {
    match command {
        BlobsCommand::List => {
            let answer = list(session).await?;
            session.show(&Blobs(answer))
        }
        BlobsCommand::Put { file } => put(file, session).await,
        BlobsCommand::Get { id, file } => get(id, file, session).await,
    }
}

async fn list(session: &mut Session) -> Result<v1::ListBlobsResponse, CliError> {
    let call = |link| async move { BlobsClient::new(link).list(v1::ListBlobsRequest {}).await };
    session.client.call_or_stale(call).await
}

async fn put(file: &Path, session: &mut Session) -> Result<ExitCode, CliError> {
    let package = Package::of(file)?;
    let answer = upload::upload(session, &package).await?;
    session.show(&Moved { id: answer.id, size: answer.size })
}

async fn get(id: &str, file: &Path, session: &mut Session) -> Result<ExitCode, CliError> {
    let known = list(session).await?.blobs;
    let named: Vec<_> = known.iter().filter(|blob| blob.id.starts_with(id)).collect();
    let [blob] = named[..] else {
        return Err(CliError::NotOnePackage { given: id.to_owned(), found: named.len() });
    };

    let size = download(&blob.id, blob.size, file, session).await?;
    session.show(&Moved { id: blob.id.clone(), size })
}

/// Downloads a package to a new file, and returns its size.
pub async fn download(id: &str, size: u64, file: &Path, session: &mut Session) -> Result<u64, CliError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AlreadyExists => CliError::Exists(file.to_owned()),
        _ => CliError::File { what: "write", path: file.to_owned(), source },
    };

    let download = RefCell::new(Download::begin(file).map_err(failed)?);
    let deadline = Deadline::new(Some(size));
    let call = |link| {
        let (download, deadline) = (&download, &deadline);
        async move { fetch(link, id, download, deadline).await.map(Response::new) }
    };
    session.client.receive(&deadline, call).await?.map_err(failed)?;
    download.into_inner().file.keep().map_err(failed)
}

/// A partial download and its running hash.
struct Download {
    file: PartialFile,
    hash: Sha256,
}

impl Download {
    fn begin(file: &Path) -> io::Result<Self> {
        Ok(Self { file: PartialFile::begin(file, false)?, hash: Sha256::default() })
    }

    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.hash.update(data);
        self.file.write(data)
    }

    fn start_over(&mut self) -> io::Result<()> {
        self.hash = Sha256::default();
        self.file.start_over()
    }

    fn matches_id(&self, id: &str) -> bool {
        BlobId::from_bytes(self.hash.clone().finish()).to_string() == id
    }
}

/// Downloads the rest of a package. Local disk errors are returned separately from the master's errors.
async fn fetch(
    link: Link,
    id: &str,
    download: &RefCell<Download>,
    deadline: &Deadline,
) -> Result<io::Result<()>, Status> {
    let offset = download.borrow().file.written();
    let request = v1::GetBlobRequest { id: id.to_owned(), offset };
    let mut chunks = BlobsClient::new(link).get(request).await?.into_inner();
    while let Some(chunk) = chunks.next().await {
        let written = download.borrow_mut().write(&chunk?.data);
        if written.is_err() {
            return Ok(written);
        }
        deadline.reached(download.borrow().file.written());
    }
    if download.borrow().matches_id(id) {
        return Ok(Ok(()));
    }
    // The download is short or corrupt, and another master may have a good copy.
    let emptied = download.borrow_mut().start_over();
    if emptied.is_err() {
        Ok(emptied)
    } else {
        Err(Status::unavailable("the download does not match the package checksum"))
    }
}

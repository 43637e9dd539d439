//! `squall masters backup`, and the restore of a full backup.

mod archive;
mod bucket;
mod full;
mod report;
mod restore;
mod series;
mod waiting;

use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use tokio_stream::StreamExt as _;
use tonic::Response;

pub use bucket::BucketArgs;
pub use restore::{Backup, FullBackup, SecretsArgs};
pub use waiting::Waiting;

use crate::client::{Deadline, Session, now};
use crate::error::CliError;
use crate::file::PartialFile;
use crate::output::{View, size, write_stderr};

/// Arguments of `squall masters backup`.
#[derive(clap::Args)]
pub struct BackupArgs {
    /// Output file, or s3://BUCKET/KEY; must not exist. After a final slash, the name is made from the time
    file: PathBuf,
    /// Also copy the packages, the attachments and each topology's checkpoint
    #[arg(long)]
    full: bool,
    /// With a folder: after a complete backup, delete all but the newest N
    #[arg(long, value_name = "N")]
    keep: Option<NonZero<usize>>,
    #[command(flatten)]
    bucket: BucketArgs,
}

struct BackedUp {
    file: String,
    bytes: u64,
    /// The number of checkpoints and of packages in a full backup.
    copied: Option<full::Copied>,
}

impl View for BackedUp {
    fn text(&self, _: bool) -> String {
        let contents = self.copied.as_ref().map(|it| {
            format!(" with {} topologies, {} checkpoints and {} packages", it.topologies, it.checkpoints, it.packages)
        });
        format!("wrote backup {} ({}){}\n", self.file, size(self.bytes), contents.unwrap_or_default())
    }

    fn json(&self) -> Value {
        let mut json = json!({ "file": self.file, "bytes": self.bytes });
        if let Some(it) = &self.copied {
            json["contents"] = json!({
                "topologies": it.topologies, "checkpoints": it.checkpoints, "packages": it.packages, "missing": it.missing,
            });
        }
        json
    }
}

/// Writes a backup. A full backup that lacks a checkpoint or a package is still written, but the command fails.
pub async fn run(args: &BackupArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let series = series::Series::of(&args.file, args.full, args.keep)?;
    let target = match &series {
        Some(series) => series.next(now())?,
        None => args.file.clone(),
    };

    let (bytes, copied) = match args.bucket.object(&target)? {
        None => write(&target, args.full, session).await?,
        Some(object) => {
            object.check_target().await?;
            let folder = temporary_folder(&std::env::temp_dir())?;
            let path = folder.path().join("backup");

            let written = write(&path, args.full, session).await?;
            object.upload(&path).await?;
            written
        }
    };

    let missing = copied.iter().flat_map(|it| it.missing.clone()).collect::<Vec<_>>();
    if !args.full {
        write_stderr("note: this backup has no checkpoints or packages; add --full to restore on empty machines\n");
    }
    _ = session.show(&BackedUp { file: target.display().to_string(), bytes, copied })?;

    if missing.is_empty() {
        if let Some(series) = series {
            series.prune(&target)?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let what = format!("the backup was written, but it lacks {}", missing.join("; and "));
    Err(CliError::NotYet { what, next: "find the cause with `squall status`, and take another backup".to_owned() })
}

/// Writes a backup to a local file, and returns its size.
async fn write(path: &Path, is_full: bool, session: &mut Session) -> Result<(u64, Option<full::Copied>), CliError> {
    let failed = |source| unwritable(path, source);
    // Only the owner can read a backup, because it contains token hashes and the topologies' data.
    let mut file = PartialFile::begin(path, true).map_err(failed)?;

    let mut copied = None;
    if is_full {
        let archive = archive::Writer::new(file.handle().map_err(failed)?).map_err(failed)?;
        copied = Some(full::write(archive, path, session).await?);
    } else {
        file.write(&download_state(session).await?).map_err(failed)?;
    }

    let bytes = file.keep().map_err(failed)?;
    crate::file::sync_name(path);
    Ok((bytes, copied))
}

/// Downloads the masters' state. Each attempt starts from the beginning, because the state may have changed.
async fn download_state(session: &mut Session) -> Result<Vec<u8>, CliError> {
    let deadline = &Deadline::new(None);
    let call = |link| async move {
        let mut chunks = ClusterClient::new(link).backup(v1::BackupRequest {}).await?.into_inner();
        let mut state = Vec::new();
        while let Some(chunk) = chunks.next().await {
            state.extend_from_slice(&chunk?.data);
            deadline.reached(state.len() as u64);
        }
        Ok(Response::new(state))
    };
    session.client.receive(deadline, call).await
}

/// Creates a folder in `parent` that only this user can enter. It is deleted on drop.
fn temporary_folder(parent: &Path) -> Result<tempfile::TempDir, CliError> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let folder = tempfile::Builder::new().prefix(".squall-").permissions(private).tempdir_in(parent);
    folder.map_err(|source| CliError::File { what: "write in", path: parent.to_owned(), source })
}

fn unwritable(path: &Path, source: io::Error) -> CliError {
    match source.kind() {
        io::ErrorKind::AlreadyExists => CliError::Exists(path.to_owned()),
        _ => CliError::File { what: "write", path: path.to_owned(), source },
    }
}

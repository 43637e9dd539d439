//! Turns a pipeline file into a request.

use std::io;
use std::path::{Path, PathBuf};

use squall_control::edit::SAVEPOINT_PLAN_FILE;
use squall_pipeline::{Attachment, Pipeline};
use squall_proto::v1;
use squall_runtime::checkpoint::format::Manifest;
use squall_types::contract::ResultRead;
use tempfile::TempPath;

use crate::client::package::Package;
use crate::client::{Session, upload};
use crate::commands::checkpoints::PIECE_BYTES;
use crate::commands::pipeline::{Found, Loaded, unreadable};
use crate::error::CliError;

/// Files beyond this total are uploaded as blobs, to stay below the smallest message limit of a master.
const MAX_INLINE_BYTES: u64 = 1 << 20;

/// A checked pipeline file.
pub(super) struct File {
    pub path: PathBuf,
    pub name: String,
    pub request: v1::PipelineRequest,
    pub pipeline: Pipeline,
    /// The results of other pipelines that it reads.
    pub reads: Vec<ResultRead>,
    /// Whether the request has a savepoint.
    pub resumes: bool,
    large: Vec<(String, Package)>,
    /// The copy of a killed pipeline's checkpoint, of which `large` has the pieces.
    savepoint: Option<TempPath>,
}

impl File {
    /// Creates the request for a checked file from `template`.
    pub(super) fn new(path: &Path, loaded: Loaded, template: &v1::PipelineRequest) -> Result<Self, CliError> {
        let Loaded { text, params, found: Found { pipeline, files, .. }, reads } = loaded;
        let mut request = v1::PipelineRequest { text, params: params.into_iter().collect(), ..template.clone() };
        request.text = pipeline.text_to_submit(&request.text);

        let mut large = Vec::new();
        let mut room = MAX_INLINE_BYTES;
        for (name, attachment) in files {
            let contents = match attachment {
                Attachment::Generated(contents) if contents.len() as u64 > room => {
                    large.push((name, Package::of_contents(&contents)?));
                    continue;
                }
                Attachment::File(path) if path.metadata().map_err(unreadable(&path))?.len() > room => {
                    large.push((name, Package::of(&path)?));
                    continue;
                }
                Attachment::File(path) if !path.is_file() => {
                    return Err(unreadable(&path)(io::Error::other("not a regular file")));
                }
                Attachment::File(path) => std::fs::read(&path).map_err(unreadable(&path))?,
                Attachment::Secret(contents) | Attachment::Generated(contents) => contents,
            };
            room = room.saturating_sub(contents.len() as u64);
            request.files.insert(name, contents.into());
        }

        request.blobs.extend(large.iter().map(|(name, package)| (name.clone(), package.id.to_string())));

        let name = pipeline.name().to_owned();
        Ok(Self { path: path.to_owned(), name, request, pipeline, reads, resumes: false, large, savepoint: None })
    }

    /// Returns `true` if the file reads a result of `pipeline`.
    pub(super) fn reads(&self, pipeline: &str) -> bool {
        self.reads.iter().any(|read| read.pipeline == pipeline)
    }

    /// Makes a new pipeline start from a savepoint.
    pub(super) fn attach_savepoint(&mut self, path: &Path, manifest: Manifest) -> Result<(), CliError> {
        let saved = manifest.key_groups();
        let asked = self.pipeline.key_groups();
        if saved != asked {
            return Err(CliError::Unusable {
                code: squall_types::codes::CHECKPOINT_INCOMPATIBLE,
                what: format!("the checkpoint has {saved} key groups, but {} has {asked}", self.name),
                next: format!("set `key_groups = {saved}`, or give up the state with --start-empty"),
            });
        }

        let others = self.request.files.len() + self.request.blobs.len();
        for (name, piece) in Package::of_savepoint(path, PIECE_BYTES, others)? {
            self.request.blobs.insert(name.clone(), piece.id.to_string());
            self.large.push((name, piece));
        }

        let plan = manifest.plan.unwrap_or_default().to_string();
        self.request.files.insert(SAVEPOINT_PLAN_FILE.to_owned(), plan.into());
        self.resumes = true;
        Ok(())
    }

    /// Keeps a temporary file until the pipeline has been applied.
    pub(super) fn hold(&mut self, file: TempPath) {
        self.savepoint = Some(file);
    }

    /// Stores the files that are too large for the request. The masters delete those that no pipeline comes to use.
    pub(super) async fn upload(&self, session: &mut Session) -> Result<(), CliError> {
        for (name, package) in &self.large {
            upload::upload_as(session, package, name).await?;
        }
        Ok(())
    }
}

//! Reads a pipeline request, completes it from the version that it is based on, and writes out its files.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use squall_control::{Deployed, Stage, State, Version};
use squall_proto::v1;
use squall_types::cluster::checkpoint_files::savepoint_attachment;
use squall_types::cluster::{Attachments, BlobId, TopologyName, TopologyVersion};
use squall_types::strip_bom;
use tokio::io::AsyncWriteExt as _;

use crate::api::fault::{Answer, Fault};
use crate::api::services::read;
use crate::core::Core;
use crate::pipelines::compiler::{Workspace, failed};
use crate::pipelines::protocol::{Request, Worker};
use crate::pipelines::source::{HIDDEN_ATTACHMENT, Hidden, Source, blob_id};
use crate::stores::packages;

const MAX_NAME_BYTES: usize = 255;
/// The most bytes of parameters, and of hidden values.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// The most bytes of stored files that the leader copies for one compilation.
const MAX_STAGED_BYTES: u64 = 2 << 30;

/// A pipeline's text and files.
#[derive(Default)]
pub(super) struct Input {
    pub request: Request,
    pub files: BTreeMap<String, BlobId>,
    /// The contents that may not be stored yet.
    pub contents: BTreeMap<BlobId, Bytes>,
}

/// Returns the version that a topology runs, or will run once its update has switched.
pub(super) fn latest<'s>(state: &'s State, name: &TopologyName) -> Option<&'s Deployed> {
    let incoming = state.standby(name).filter(|it| it.is_new() && it.stage() != Stage::Return);
    incoming.map(squall_control::StandbyVersion::other).or_else(|| state.topology(name))
}

/// Returns the version that a request names.
pub(super) fn version(state: &State, request: &v1::GetPipelineRequest) -> Answer<Version> {
    let name = read::parsed("name", &request.name)?;
    let unknown = || state.unknown_topology(&name);
    let newest = latest(state, &name).ok_or_else(unknown)?.current();
    let topology = state.topology(&name).ok_or_else(unknown)?;

    let wanted = if request.version == 0 { newest.version } else { TopologyVersion::new(request.version) };
    let running = [newest, topology.current()].into_iter().find(|it| it.version == wanted);
    Ok(running.map_or_else(|| topology.earlier_version(Some(wanted)), Ok)?.clone())
}

/// Reads the values behind a version's masks.
pub(super) async fn hidden(core: &Core, version: &Version) -> Answer<Hidden> {
    let attachments = Attachments::of(&version.description).unwrap_or_default();
    let id = attachments.iter().find(|(name, _)| *name == HIDDEN_ATTACHMENT).map(|(_, id)| id);
    let Some(id) = id else { return Ok(Hidden::default()) };

    let mut download = packages::open(core, id).await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = download.next().await?.filter(|_| bytes.len() <= 8 * MAX_VALUE_BYTES) {
        bytes.extend_from_slice(&chunk);
    }
    serde_json::from_slice(&bytes).map_err(|_| Fault::field("based_on", "the version's hidden values are damaged"))
}

impl Input {
    pub(super) async fn read(core: &Core, request: &v1::PipelineRequest) -> Answer<Self> {
        let base = request.based_on.as_ref().map(|it| version(&core.read(), it)).transpose()?;
        let source = base.as_ref().and_then(|it| Source::of(&it.description)).unwrap_or_default();
        let hidden = match &base {
            Some(base) => hidden(core, base).await?,
            None => Hidden::default(),
        };
        let mut input = Self::default();

        let text = if request.text.is_empty() { &source.text } else { strip_bom(&request.text) };
        input.request.text = hidden.unmask_text(text).map_err(|error| Fault::field("text", error))?;

        // An edit can remove a parameter, and its override with it.
        let document =
            (!source.params.is_empty() && text.len() <= MAX_VALUE_BYTES).then(|| text.parse::<toml::Table>());
        let declared = document.and_then(|document| document.ok()?.remove("params"));
        let inherited =
            source.params.iter().filter(|(name, _)| declared.as_ref().is_some_and(|it| it.get(name).is_some()));

        for (name, value) in inherited.chain(&request.params) {
            let value = hidden.unmask_value(value).map_err(|error| Fault::field("params", error))?;
            input.request.params.insert(name.clone(), value.to_owned());
        }
        if input.request.params.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_VALUE_BYTES {
            return Err(Fault::field("params", format!("the limit is {} MiB", MAX_VALUE_BYTES >> 20)));
        }

        let base_folder = if request.base_folder.is_empty() { &source.base_folder } else { &request.base_folder };
        if !base_folder.is_empty() && !base_folder.starts_with('/') {
            return Err(Fault::field("base_folder", "expected an absolute path on the workers"));
        }
        // Another spelling of the same folder, such as with a final slash, must not count as a move.
        let base_folder: std::path::PathBuf = std::path::Path::new(base_folder).components().collect();
        input.request.base_folder = base_folder.to_string_lossy().into_owned();

        for (name, id) in source.files.iter().chain(&request.blobs) {
            input.files.insert(name.clone(), read::parsed("blobs", id)?);
        }
        for (name, contents) in &request.files {
            let id = input.add(contents.clone());
            input.files.insert(name.clone(), id);
        }

        input.request.workers = workers(&core.read());
        input.request.may_compact = true;
        input.request.salt = core.env.random.number();
        Ok(input)
    }

    /// Returns the input from which this release describes a stored version again.
    pub(super) fn of_description(description: &str) -> Self {
        let attachments = Attachments::of(description).unwrap_or_default();
        let mut input = Self::default();

        input.request.description = Some(description.to_owned());
        input.files = attachments.iter().map(|(name, id)| (name.to_owned(), id)).collect();
        (0..Attachments::MAX_COUNT).for_each(|piece| _ = input.files.remove(&savepoint_attachment(piece)));
        input
    }

    /// Adds contents to store with the pipeline.
    pub(super) fn add(&mut self, contents: Bytes) -> BlobId {
        let id = blob_id(&contents);
        self.contents.insert(id, contents);
        id
    }

    /// Writes the files into a new workspace.
    pub(super) async fn stage<'c>(&mut self, core: &'c Core) -> Answer<Workspace<'c>> {
        check_names(&self.files).map_err(|cause| Fault::field("files", cause))?;
        let stored: u64 = self.files.values().filter_map(|id| Some(core.read().blobs().get(id)?.size)).sum();
        if stored > MAX_STAGED_BYTES {
            return Err(Fault::field("blobs", format!("the files exceed {} GiB in all", MAX_STAGED_BYTES >> 30)));
        }

        let workspace = core.compiler.workspace().await?;
        for (name, id) in &self.files {
            let path = workspace.files().join(name);
            tokio::fs::create_dir_all(path.parent().unwrap_or(&path)).await.map_err(failed)?;
            match self.contents.get(id) {
                Some(contents) => tokio::fs::write(path, contents).await.map_err(failed)?,
                None => copy_blob(core, *id, &path, 0o600).await?,
            }
        }

        self.request.files = self.files.keys().cloned().collect();
        Ok(workspace)
    }
}

/// Copies a stored blob to a new file.
pub(super) async fn copy_blob(core: &Core, id: BlobId, path: &Path, mode: u32) -> Answer<()> {
    let mut download = packages::open(core, id).await?;
    let mut file =
        tokio::fs::File::options().write(true).create_new(true).mode(mode).open(path).await.map_err(failed)?;

    while let Some(chunk) = download.next().await? {
        file.write_all(&chunk).await.map_err(failed)?;
    }
    file.flush().await.map_err(failed)?;

    // A program cannot start while its file is open for writing.
    drop(file.into_std().await);
    Ok(())
}

fn check_names(files: &BTreeMap<String, BlobId>) -> Result<(), String> {
    if files.len() > Attachments::MAX_COUNT {
        return Err(format!("a pipeline can have at most {} files", Attachments::MAX_COUNT));
    }

    for name in files.keys() {
        let is_plain = name.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if !is_plain || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
            return Err(format!("{name:?} is not a relative path of up to {MAX_NAME_BYTES} bytes without `.` or `..`"));
        }
        if files.keys().any(|other| other.starts_with(&format!("{name}/"))) {
            return Err(format!("{name:?} names both a file and a folder"));
        }
    }
    Ok(())
}

fn workers(state: &State) -> Vec<Worker> {
    let registrations = state.workers().values().map(|worker| &worker.registration);
    let workers = registrations.map(|it| Worker {
        address: it.address.to_string(),
        cpu_percent: it.capacity.cpu_percent,
        tags: it.tags.iter().map(ToString::to_string).collect(),
    });
    workers.collect()
}

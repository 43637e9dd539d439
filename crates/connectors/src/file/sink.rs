//! The file sink and its options.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{
    BackgroundCommit, BoltContext, BoltDeclarer, Column, CommitId, Logger, OnError, Rejects, Rows, Sink, SinkError,
    StagedParts, StagingArea, TopologyBuilder,
};
use squall_formats::{EncodeOptions, Encoder, Format, Size};

use super::folder::{Folder, FolderSettings, ROLL_INTERVAL, ROLL_SIZE};
use super::option_error;
use super::output::io_error;
use super::patch::Patch;
use super::segments::{self, Segments};
use super::single::{Claims, OpenFile, SingleFile};
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::facts::SinkFacts;

/// The action when the output file has content that this sink did not write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum IfExists {
    /// Stop with an error.
    #[default]
    Fail,
    /// Replace the content.
    Overwrite,
    /// Add rows after the content.
    Append,
}

/// Writes rows to one local file, or to a folder of rolled files.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileSinkOptions {
    /// The file, or, if it ends in `/`, the folder.
    #[schemars(extend("x-role" = "target"))]
    pub path: PathBuf,
    /// The action when a single file has content that this sink did not write.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub if_exists: IfExists,
    /// The size at which a file in a folder is finished. The default is `128MiB`.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub roll_size: Option<Size>,
    /// The age at which a file in a folder is finished. The default is `5m`.
    #[serde(default, deserialize_with = "squall::duration::option::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub roll_interval: Option<Duration>,
    /// Divides the files in a folder into subfolders by time.
    #[cfg(feature = "s3")]
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub partition: Option<crate::Partition>,
    /// Divides the files in a folder into subfolders such as `region=north` by these columns, which the files then lack.
    #[cfg(feature = "s3")]
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub partition_by: Vec<String>,
    /// The value that names the folder of null and of empty text. The default is Hive's, `__HIVE_DEFAULT_PARTITION__`.
    #[cfg(feature = "s3")]
    #[schemars(extend("x-role" = "tuning"))]
    pub null_partition: Option<String>,
    /// The format of the files.
    #[serde(flatten)]
    pub encode: EncodeOptions,
}

impl FileSinkOptions {
    /// Creates options with defaults for everything but the path.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let (if_exists, encode) = (IfExists::Fail, EncodeOptions::default());
        Self {
            path: path.into(),
            if_exists,
            roll_size: None,
            roll_interval: None,
            #[cfg(feature = "s3")]
            partition: None,
            #[cfg(feature = "s3")]
            partition_by: Vec::new(),
            #[cfg(feature = "s3")]
            null_partition: None,
            encode,
        }
    }

    pub(super) fn is_folder(&self) -> bool {
        self.path.to_string_lossy().ends_with('/')
    }

    fn is_device(&self) -> bool {
        !self.is_folder() && self.path.starts_with("/dev") && !self.path.starts_with("/dev/shm")
    }

    fn encoder(&self, input: &[Column]) -> Result<Encoder, OptionError> {
        Encoder::new(&self.encode.for_path(&self.path), input).map_err(option_error)
    }
}

impl SinkConnector for FileSinkOptions {
    const TYPE: &'static str = "file";

    fn facts(&self) -> SinkFacts {
        let path = self.path.to_string_lossy();
        SinkFacts { stages: true, rolls_files: path.ends_with('/'), ..SinkFacts::appending_to(path) }
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let (path, is_folder) = (self.path.to_string_lossy(), self.is_folder());
        let folder_only = "only a folder is rolled; end `path` with `/`, or remove this option";
        let is_compressed = path.ends_with(".gz") || path.ends_with(".zst");
        let keeps_files = "a folder only gains new files; remove `if_exists`";
        #[cfg(feature = "s3")]
        if let Some(settings) = self.whole_files().filter(|_| self.if_exists == IfExists::Fail) {
            return settings.check(input);
        }
        let problems = [
            #[cfg(feature = "s3")]
            (!is_folder && self.partition.is_some(), "partition", "only a folder has partitions; end `path` with `/`"),
            #[cfg(feature = "s3")]
            (
                !is_folder && !self.partition_by.is_empty(),
                "partition_by",
                "only a folder has partitions; end `path` with `/`",
            ),
            (path.is_empty(), "path", "`path` is empty; name a file, or a folder with `/` at the end"),
            (is_compressed, "path", "the file sink does not compress; remove the extension"),
            (is_folder && self.if_exists != IfExists::Fail, "if_exists", keeps_files),
            (!is_folder && self.roll_size.is_some(), "roll_size", folder_only),
            (!is_folder && self.roll_interval.is_some(), "roll_interval", folder_only),
            (self.roll_size == Some(Size(0)), "roll_size", "`roll_size` must be more than zero"),
            (self.roll_interval == Some(Duration::ZERO), "roll_interval", "`roll_interval` must be more than zero"),
        ];
        let errors = problems.into_iter().filter(|it| it.0).map(|(_, key, message)| OptionError::new(key, message));
        errors.chain(self.encoder(input).err()).collect()
    }

    fn commits(&self) -> Commits {
        if self.is_folder() {
            Commits::AfterCheckpoints("a file appears when it is rolled")
        } else if self.is_device() {
            Commits::Immediately("a device cannot tell which rows it has received")
        } else if self.path.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
            Commits::Immediately("a named pipe cannot tell which rows it has received")
        } else {
            Commits::AfterCheckpoints("rows are appended after each checkpoint")
        }
    }

    fn is_single_task(&self) -> bool {
        !self.is_folder()
    }

    fn local_path(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        if let Some(error) = self.check(input).into_iter().next() {
            return Err(error);
        }
        #[cfg(feature = "s3")]
        if let Some(settings) = self.whole_files() {
            return settings.add(super::objects::LocalFolder(self.path.clone()), topology, id, on_error, input);
        }
        let (options, encoder, claims) = (self.clone(), self.encoder(input)?, Claims::default());
        let header = encoder.header().map_or_default(|line| [line, vec![b'\n']].concat());
        Ok(topology.sink(id, on_error, move || FileSink {
            options: options.clone(),
            encoder: encoder.clone(),
            header: header.clone(),
            claims: claims.clone(),
            task: None,
            uses_patches: false,
            buffer: Vec::new(),
            staged_end: None,
            target: None,
        }))
    }
}

enum Target {
    File(OpenFile),
    /// A file that keeps its old content until there is a result to replace it with.
    Deferred,
    Folder(Folder),
    /// A file that is written after each checkpoint.
    Patched(File),
    /// A folder that is written after each checkpoint.
    Segments(Segments),
}

struct FileSink {
    options: FileSinkOptions,
    encoder: Encoder,
    header: Vec<u8>,
    claims: Claims,
    task: Option<(u32, Logger)>,
    /// Whether the sink commits after checkpoints.
    uses_patches: bool,
    /// The encoded rows that are neither committed nor in a patch.
    buffer: Vec<u8>,
    /// An empty patch at the end of those that are staged but not committed.
    staged_end: Option<Patch>,
    target: Option<Target>,
}

impl FileSink {
    async fn open_file(&mut self, may_truncate: bool) -> Result<(), SinkError> {
        let (_, logger) = self.task()?;
        let (path, if_exists) = (&self.options.path, self.options.if_exists);
        let is_csv = self.encoder.format() == Format::Csv;
        let file =
            SingleFile { path, if_exists, may_truncate, keeps_tail: self.uses_patches, is_csv, header: &self.header };
        self.target = Some(match file.open(&self.claims, &logger).await? {
            None => Target::Deferred,
            Some(file) if self.uses_patches => {
                Target::Patched(file.for_patches(path).map_err(|it| io_error(path, &it))?)
            }
            Some(file) => Target::File(file),
        });
        Ok(())
    }

    /// Empties the file if `open` has deferred that.
    async fn overwrite(&mut self) -> Result<(), SinkError> {
        if matches!(self.target, Some(Target::Deferred)) { self.open_file(true).await } else { Ok(()) }
    }

    /// Applies a patch, which may come from an earlier generation or version.
    fn apply(&mut self, id: &CommitId, patch: &Patch) -> Result<(), SinkError> {
        let (_, logger) = self.task()?;
        let warn = |message: &str| logger.warn(message);
        match &mut self.target {
            Some(Target::Patched(file)) if patch.path == self.options.path => patch.apply(file, &warn),
            Some(Target::Segments(segments)) if patch.is_segment => segments.commit(id, patch, &warn),
            _ if patch.is_segment => segments::recover(id, patch, &warn),
            // An update has changed `path`, or another program has replaced the file.
            _ => patch.apply_elsewhere(&warn),
        }
    }

    fn task(&self) -> Result<(u32, Logger), SinkError> {
        self.task.clone().ok_or_else(|| SinkError::fatal(io::Error::other("the sink was not prepared")))
    }
}

impl Sink for FileSink {
    /// `None` without checkpoints, and while there is no file to write.
    type Staged = Option<Patch>;

    fn is_transactional(&self) -> bool {
        // The answer must not change with the file system, so a named pipe is written after checkpoints too.
        !self.options.is_device()
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        if context.tasks() > 1 && !self.options.is_folder() {
            return Err(
                io::Error::other("a single file needs one task; set `tasks = 1`, or end `path` with `/`").into()
            );
        }
        self.claims.stored = context.store().map(|store| (store, format!("file/{}", context.stored_name())));
        self.uses_patches = self.is_transactional() && context.has_checkpoints();
        self.task = Some((context.task_index() as u32, context.logger()));
        Ok(())
    }

    fn commit_due_in(&self) -> Option<Duration> {
        match &self.target {
            Some(Target::Segments(segments)) => segments.roll_due_in(),
            _ => None,
        }
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        // An earlier target would still hold its lock.
        self.target = None;
        if !self.options.is_folder() {
            return self.open_file(false).await;
        }
        let (options, format, (task, logger)) = (&self.options, self.encoder.format(), self.task()?);
        let settings = FolderSettings {
            path: options.path.clone(),
            format,
            roll_size: options.roll_size.unwrap_or(ROLL_SIZE).0,
            roll_interval: options.roll_interval.unwrap_or(ROLL_INTERVAL),
        };
        let target = if self.uses_patches {
            settings.recover(&logger).map(|()| Target::Segments(Segments::new(settings, task)))
        } else {
            Folder::open(settings, task, logger).map(Target::Folder)
        };
        self.target = Some(target.map_err(|error| io_error(&options.path, &error))?);
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        for row in rows.iter() {
            if let Err(reason) = self.encoder.line(row, &mut self.buffer) {
                rejects.push(row, reason);
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<Option<Patch>, SinkError> {
        let has_rows = !self.buffer.is_empty();
        if self.uses_patches && has_rows {
            self.overwrite().await?;
        }
        let patch = match (&mut self.target, &self.staged_end) {
            (Some(Target::Patched(_)), Some(end)) => Ok(Some(end.followed_by(&self.buffer))),
            (Some(Target::Patched(file)), None) => {
                Patch::new(&self.options.path, file, &self.header, &mut self.buffer).map(Some)
            }
            (Some(Target::Segments(segments)), Some(end)) => {
                let mut patch = end.followed_by(&self.buffer);
                patch.is_last |= segments.is_filled_by(&patch);
                Ok(Some(patch))
            }
            (Some(Target::Segments(segments)), None) => segments.stage(&self.header, &mut self.buffer),
            _ => return Ok(None),
        };
        let patch = patch.map_err(|error| io_error(&self.options.path, &error))?;
        if has_rows {
            self.staged_end = patch.as_ref().map(|patch| patch.followed_by(&[]));
        }
        self.buffer.clear();
        Ok(patch)
    }

    async fn commit(&mut self, id: Option<CommitId>, patch: &Option<Patch>, _: &mut Rejects) -> Result<(), SinkError> {
        self.staged_end = None;
        if let (Some(id), Some(Target::Segments(segments))) = (&id, &mut self.target) {
            segments.check_not_behind(id, patch.as_ref())?;
        }
        if let (Some(id), Some(patch)) = (&id, patch) {
            return self.apply(id, patch);
        }
        // With checkpoints, the buffer holds the rows of the next one.
        if self.uses_patches || self.buffer.is_empty() {
            return Ok(());
        }
        self.overwrite().await?;
        let written = match &mut self.target {
            Some(Target::File(output)) => output.append(&self.header, &self.buffer),
            Some(Target::Folder(folder)) => folder.append(&self.header, &self.buffer),
            _ => Err(io::Error::other("the sink is not open")),
        };
        written.map_err(|error| io_error(&self.options.path, &error))?;
        self.buffer.clear();
        Ok(())
    }

    fn background_commit(&mut self, patch: &Option<Patch>) -> Option<BackgroundCommit<Option<Patch>>> {
        let (Some(Target::Patched(file)), Some(patch)) = (&self.target, patch) else { return None };
        if patch.bytes().is_empty() || patch.path != self.options.path {
            return None;
        }
        let (file, (_, logger)) = (file.try_clone().ok()?, self.task().ok()?);
        self.staged_end = None;
        Some(Box::new(move |patch| patch.iter().try_for_each(|it| it.apply(&file, &|message| logger.warn(message)))))
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    fn staged_payload(patch: &Option<Patch>) -> Option<&[u8]> {
        Some(patch.as_ref().map_or(&[], Patch::bytes))
    }

    fn staging_area(&self) -> Option<Arc<dyn StagingArea>> {
        let path = &self.options.path;
        Some(super::staging::below(if self.options.is_folder() { path } else { super::identity::parent(path) }))
    }

    async fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<Option<Patch>>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        let (mut index, mut end) = (0, None);
        while let Some(part) = parts.get(index).await? {
            if let Some(mut patch) = part.clone() {
                end = Some(patch.followed_by(&[]));
                patch.has_successor = true;
                self.commit(Some(id.clone()), &Some(patch), rejects).await?;
            }
            index += 1;
        }
        // An empty patch checks the end of the file, and finishes the file if that is due.
        self.commit(Some(id), &end, rejects).await
    }

    async fn verify(&mut self, patch: &Option<Patch>) -> Result<(), SinkError> {
        match (&self.target, patch) {
            (Some(Target::Patched(file)), Some(patch)) if patch.path == self.options.path => {
                patch.check_end(&file.metadata().map_err(|error| io_error(&patch.path, &error))?)
            }
            _ => Ok(()),
        }
    }

    async fn finish_abandoned(&mut self, id: CommitId, patch: &Option<Patch>) -> Result<(), SinkError> {
        let Some(patch) = patch.as_ref().filter(|patch| patch.is_segment) else { return Ok(()) };
        super::segments::finish_abandoned(&id, patch).map_err(|error| io_error(&patch.path, &error))
    }

    async fn finish(&mut self) -> Result<(), SinkError> {
        if let Some(Target::Segments(segments)) = &mut self.target {
            segments.close().map_err(|error| io_error(&self.options.path, &error))?;
        }
        self.overwrite().await
    }

    async fn close(&mut self) -> Result<(), SinkError> {
        let closed = match &mut self.target {
            Some(Target::Folder(folder)) => folder.close(),
            Some(Target::Segments(segments)) => segments.close(),
            _ => Ok(()),
        };
        closed.map_err(|error| io_error(&self.options.path, &error))?;
        self.target = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_pipe_is_not_exactly_once() {
        let folder = tempfile::tempdir().unwrap();
        let options = FileSinkOptions::new(folder.path().join("out.jsonl"));
        assert!(matches!(options.commits(), Commits::AfterCheckpoints(_)));
        assert!(std::process::Command::new("mkfifo").arg(&options.path).status().unwrap().success());
        assert!(matches!(options.commits(), Commits::Immediately(_)));
    }
}

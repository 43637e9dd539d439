//! Writes rows as whole files.
//!
//! A *segment* is a task's rows between two rolls. It becomes one file in each partition that it touches. Without
//! checkpoints, each batch is a segment, so a row is acked only when its file is complete. With checkpoints, a segment
//! grows in memory, and the [`Journal`] keeps its rows durable. A recovery writes the same rows under the same names.
//!
//! If a checkpoint's output is staged in parts, each part ends a segment, and the checkpoint alone keeps it durable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use squall::{
    Batching, BoltContext, BoltDeclarer, Column, CommitId, HealthReporter, OnError, Rejects, Rows, Sink, SinkError,
    StagedParts, StagingArea, TopologyBuilder,
};
use squall_formats::{EncodeOptions, Size};

use super::by_columns::ByColumns;
use super::journal::{self, Journal};
use super::layout::{FileFormat, Layout, Partitions};
use super::pace::{MAX_AGE, Pace};
use super::{Partition, Target};
use crate::columns::check_fields;
use crate::connector::OptionError;
use crate::file::folder::{ROLL_INTERVAL, ROLL_SIZE, time_in_name};
use crate::marker::Marker;
use crate::outage::{Fault, report_open};

/// A segment is held in memory.
const MAX_ROLL_SIZE: Size = Size(1 << 30);
/// A segment is also rolled at these limits, which bound the requests of one commit or recovery.
const MAX_PARTITIONS: usize = 1_000;
const MAX_JOURNAL_ENTRIES: usize = 10_000;
/// The number of files that are encoded and written at a time.
const OPEN_FILES: usize = 4;
/// Smaller batches would request checkpoints all the time.
const MIN_BATCH_BYTES: usize = 64 << 10;

/// The options that the sinks share.
pub(crate) struct SinkSettings<'a> {
    pub encode: &'a EncodeOptions,
    pub partition: Option<&'a Partition>,
    pub partition_by: &'a [String],
    pub null_partition: Option<&'a str>,
    pub roll_size: Option<Size>,
    pub roll_interval: Option<Duration>,
}

impl SinkSettings<'_> {
    fn layout(&self, input: &[Column]) -> Result<Layout, OptionError> {
        let by_columns = ByColumns::new(self.partition_by, self.null_partition, input)?;
        Layout::new(self.encode, self.partition, by_columns, input)
    }

    pub(crate) fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let size = self.roll_size.filter(|size| !(Size(1)..=MAX_ROLL_SIZE).contains(size));
        let size = size.map(|_| OptionError::new("roll_size", "`roll_size` must be between 1B and 1GiB"));
        let interval = self.roll_interval.filter(Duration::is_zero);
        let interval = interval.map(|_| OptionError::new("roll_interval", "`roll_interval` must be more than zero"));
        [size, interval, self.layout(input).err()].into_iter().flatten().collect()
    }

    /// Adds a sink whose options have been checked.
    pub(crate) fn add<'a>(
        &self,
        target: impl Target,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let layout = self.layout(input)?;
        let size = self.roll_size.unwrap_or(ROLL_SIZE).0 as usize;
        let roll = Roll { size, interval: self.roll_interval.unwrap_or(ROLL_INTERVAL) };
        Ok(topology.sink(id, on_error, move || ObjectSink::new(target.clone(), layout.clone(), roll)))
    }
}

#[derive(Clone, Copy)]
struct Roll {
    size: usize,
    interval: Duration,
}

impl Roll {
    fn is_due(self, segment: &Segment, now: Instant) -> bool {
        segment.rows.values().map(|rows| rows.len()).sum::<usize>() >= self.size
            || now - segment.since >= self.interval
            || segment.rows.len() >= MAX_PARTITIONS
            || segment.entries >= MAX_JOURNAL_ENTRIES
    }
}

/// The files that are being filled.
struct Segment {
    /// The name of each file, without its folder.
    name: String,
    since: Instant,
    rows: Partitions,
    /// The number of batches that had rows.
    entries: usize,
}

/// The rows of one batch or checkpoint, with all that another process needs to finish their segment.
#[derive(Serialize, Deserialize)]
struct Batch {
    location: String,
    name: String,
    format: FileFormat,
    /// The number of journal entries that hold the segment's earlier rows.
    earlier_entries: usize,
    rows: Partitions,
    is_last: bool,
}

/// A target, and the reporter of its faults.
pub(super) struct Output<T> {
    pub target: T,
    health: Option<HealthReporter>,
}

impl<T: Target> Output<T> {
    /// Converts the result of a request. A wrong setup ends a local run, while a cluster retries until it is fixed.
    pub(super) fn check<V>(&self, result: Result<V, Fault>) -> Result<V, SinkError> {
        report_open(self.health.as_ref(), result.as_ref().map(drop).map_err(Fault::clone))?;
        result.map_err(Fault::into_retry)
    }

    /// Returns the output for staged rows, because an update may have changed the location.
    fn at(&self, location: &str) -> Self {
        Self { target: self.target.at(location), health: self.health.clone() }
    }

    /// Writes the files of a batch, with its segment's rows from the journal. Returns `false` if the journal shows that
    /// the checkpoint's files are finished.
    async fn write_segment(
        &self,
        marker: &Marker,
        batch: &Batch,
        written: &mut BTreeSet<String>,
    ) -> Result<bool, SinkError> {
        let journal = Journal { output: self, marker };
        let Some(mut rows) = journal.load(batch.earlier_entries).await? else { return Ok(false) };
        journal::append(&mut rows, &batch.rows);
        self.write_files(&batch.name, &batch.format, &rows, written).await.map(|()| true)
    }

    /// Writes one file for each partition. `written` lets a repeated call skip the files that are complete.
    async fn write_files(
        &self,
        name: &str,
        format: &FileFormat,
        rows: &Partitions,
        written: &mut BTreeSet<String>,
    ) -> Result<(), SinkError> {
        let missing: Vec<_> = rows.keys().filter(|folder| !written.contains(*folder)).cloned().collect();
        for folders in missing.chunks(OPEN_FILES) {
            let names: Vec<_> = folders.iter().map(|folder| format!("{folder}{name}")).collect();
            let mut puts = Vec::new();
            for (folder, name) in folders.iter().zip(&names) {
                puts.push(self.target.put(name, format.file(&rows[folder])?));
            }
            let results = join_all(puts).await;
            written.extend(folders.iter().zip(&results).filter(|it| it.1.is_ok()).map(|it| it.0.clone()));
            self.check(results.into_iter().collect::<Result<(), _>>())?;
        }
        Ok(())
    }
}

struct ObjectSink<T> {
    output: Output<T>,
    layout: Layout,
    roll: Roll,
    pace: Pace,
    task: usize,
    has_checkpoints: bool,
    segment: Option<Segment>,
    /// The partitions whose files the current commit has written.
    written: BTreeSet<String>,
    /// Whether this task has staged a checkpoint that it has not committed.
    is_pending: bool,
    /// The last checkpoint that this task has staged and begun to commit.
    marker: Option<Marker>,
}

impl<T: Target> ObjectSink<T> {
    fn new(target: T, layout: Layout, roll: Roll) -> Self {
        let (output, written) = (Output { target, health: None }, BTreeSet::new());
        let (segment, marker) = (None, None);
        Self {
            output,
            layout,
            roll,
            pace: Pace::default(),
            task: 0,
            has_checkpoints: false,
            segment,
            written,
            is_pending: false,
            marker,
        }
    }

    /// Returns a file name. Its random part keeps it unique across restarts, clocks and topologies.
    fn new_name(&self, random: u64) -> String {
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64);
        format!("part-{}-{}-{random:016x}.{}", time_in_name(now), self.task, self.layout.format.extension())
    }

    /// Writes the files of the current segment.
    async fn finish_segment(&mut self) -> Result<(), SinkError> {
        if let (Some(segment), Some(marker)) = (&self.segment, &self.marker) {
            self.output.write_files(&segment.name, &self.layout.format, &segment.rows, &mut self.written).await?;
            Journal { output: &self.output, marker }.mark_done().await?;
            self.segment = None;
        }
        Ok(())
    }

    /// Begins the commit of a checkpoint that this task has staged.
    async fn begin_own(&mut self, marker: &Marker) -> Result<(), SinkError> {
        if self.marker.is_none() {
            Journal { output: &self.output, marker }.check_is_new().await?;
        }
        self.marker = Some(marker.clone());
        Ok(())
    }

    async fn commit_own(&mut self, marker: Marker, batch: Option<&Batch>) -> Result<(), SinkError> {
        self.begin_own(&marker).await?;
        let journal = Journal { output: &self.output, marker: &marker };
        match batch {
            Some(batch) if batch.is_last => self.finish_segment().await,
            Some(batch) if !batch.rows.is_empty() => journal.save(&batch.rows).await,
            _ => Ok(()),
        }
    }

    /// Repeats the commit of an earlier generation. Its segment is then finished, because no task continues it.
    async fn recover(&mut self, marker: &Marker, batch: Option<&Batch>) -> Result<(), SinkError> {
        let Some(batch) = batch else {
            return Journal { output: &self.output, marker }.load(0).await.map(drop);
        };
        let output = self.output.at(&batch.location);
        output.write_segment(marker, batch, &mut self.written).await?;
        Journal { output: &output, marker }.mark_done().await
    }
}

impl<T: Target> Sink for ObjectSink<T> {
    /// `None` while no segment is open.
    type Staged = Option<Batch>;

    fn batching(&self) -> Batching {
        let limits = Batching::default();
        let max_bytes = self.roll.size.clamp(MIN_BATCH_BYTES, limits.max_bytes);
        if self.has_checkpoints {
            return Batching::new(limits.max_rows, max_bytes, limits.max_age.min(self.roll.interval));
        }
        let linger = limits.linger.max(self.pace.linger(Instant::now()));
        Batching::new(limits.max_rows, max_bytes, self.roll.interval.min(MAX_AGE)).linger(linger)
    }

    fn is_transactional(&self) -> bool {
        true
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        let target = self.output.target.reporting_to(context.health());
        self.output = Output { target, health: Some(context.health()) };
        (self.task, self.has_checkpoints) = (context.task_index(), context.has_checkpoints());
        Ok(())
    }

    fn commit_due_in(&self) -> Option<Duration> {
        self.segment.as_ref().map(|segment| self.roll.interval.saturating_sub(segment.since.elapsed()))
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.output.check(self.output.target.names(journal::FOLDER).await).map(drop)
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        check_fields(&rows, &self.layout.columns)?;
        self.pace.wrote(Instant::now());
        for row in rows.iter() {
            if let Err(reason) = self.layout.push(row) {
                rejects.push(row, reason);
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<Option<Batch>, SinkError> {
        let random = getrandom::u64().map_err(SinkError::retry)?;
        let (rows, now) = (self.layout.take(), Instant::now());
        let is_later_part = std::mem::replace(&mut self.is_pending, true) && self.has_checkpoints;
        if is_later_part {
            // The first part and the journal have its rows.
            self.segment = None;
        }
        let mut segment = match self.segment.take() {
            Some(segment) => segment,
            None if rows.is_empty() => return Ok(None),
            None => Segment { name: self.new_name(random), since: now, rows: Partitions::new(), entries: 0 },
        };
        let (location, format) = (self.output.target.location(), self.layout.format.clone());
        let (name, earlier_entries) = (segment.name.clone(), segment.entries);
        let mut batch = Batch { location, name, format, earlier_entries, rows, is_last: true };
        if self.has_checkpoints && !is_later_part {
            journal::append(&mut segment.rows, &batch.rows);
            segment.entries += usize::from(!batch.rows.is_empty());
            batch.is_last = self.roll.is_due(&segment, now);
            self.segment = Some(segment);
        }
        Ok(Some(batch))
    }

    async fn commit(&mut self, id: Option<CommitId>, batch: &Option<Batch>, _: &mut Rejects) -> Result<(), SinkError> {
        match (id.as_ref().map(Marker::new), batch) {
            (Some(marker), _) if self.is_pending => self.commit_own(marker, batch.as_ref()).await?,
            (Some(marker), _) => self.recover(&marker, batch.as_ref()).await?,
            (None, Some(it)) => self.output.write_files(&it.name, &it.format, &it.rows, &mut self.written).await?,
            (None, None) => {}
        }
        self.is_pending = false;
        self.written.clear();
        self.pace.committed(Instant::now());
        Ok(())
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    fn staged_payload(batch: &Option<Batch>) -> Option<&[u8]> {
        batch.as_ref()?.rows.values().map(|rows| rows.as_slice()).max_by_key(|rows| rows.len())
    }

    fn staging_area(&self) -> Option<Arc<dyn StagingArea>> {
        Some(self.output.target.staging_area())
    }

    async fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<Option<Batch>>,
        _: &mut Rejects,
    ) -> Result<(), SinkError> {
        let marker = Marker::new(&id);
        if self.is_pending {
            self.begin_own(&marker).await?;
        }
        let (mut index, mut output) = (0, None::<Output<T>>);
        while let Some(part) = parts.get(index).await? {
            match (part, &output) {
                (None, _) => {}
                (Some(it), Some(output)) => {
                    output.write_files(&it.name, &it.format, &it.rows, &mut BTreeSet::new()).await?;
                }
                (Some(first), None) => {
                    let output = output.insert(self.output.at(&first.location));
                    if !output.write_segment(&marker, first, &mut BTreeSet::new()).await? {
                        break;
                    }
                }
            }
            index += 1;
        }
        Journal { output: output.as_ref().unwrap_or(&self.output), marker: &marker }.mark_done().await?;
        self.is_pending = false;
        self.pace.committed(Instant::now());
        Ok(())
    }

    async fn finish_abandoned(&mut self, id: CommitId, batch: &Option<Batch>) -> Result<(), SinkError> {
        let Some(batch) = batch else { return Ok(()) };
        let output = self.output.at(&batch.location);

        // The journal stays as it is, so a repeated call writes the same files.
        let entries = batch.earlier_entries + usize::from(!batch.rows.is_empty());
        let rows = Journal { output: &output, marker: &Marker::new(&id) }.load_abandoned(entries).await?;
        output.write_files(&batch.name, &batch.format, &rows, &mut BTreeSet::new()).await
    }

    async fn close(&mut self) -> Result<(), SinkError> {
        // The segment must not show rows whose checkpoint may be rolled back.
        if self.is_pending { Ok(()) } else { self.finish_segment().await }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use squall::{DataType, Value};
    use squall_formats::Format;

    use super::*;
    use crate::file::objects::LocalFolder;

    fn open(folder: &Path, size: usize) -> ObjectSink<LocalFolder> {
        let layout = Layout::new(
            &EncodeOptions::new(Format::Csv),
            None,
            ByColumns::default(),
            &[Column::new("n", DataType::Int)],
        )
        .unwrap();
        let sink = ObjectSink::new(LocalFolder(folder.to_owned()), layout, Roll { size, interval: Duration::MAX });
        ObjectSink { has_checkpoints: true, ..sink }
    }

    async fn stage(sink: &mut ObjectSink<LocalFolder>, numbers: &[i64]) -> Option<Batch> {
        numbers.iter().for_each(|number| sink.layout.push(&[Value::Int(*number)]).unwrap());
        sink.stage().await.unwrap()
    }

    async fn commit(sink: &mut ObjectSink<LocalFolder>, number: u64, batch: &Option<Batch>) -> Result<(), SinkError> {
        sink.commit(Some(CommitId::new("a", "out", 0, number)), batch, &mut Rejects::default()).await
    }

    fn paths(folder: &Path) -> Vec<PathBuf> {
        let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter(|path| path.is_file()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn files(folder: &Path) -> Vec<String> {
        paths(folder).iter().map(|path| fs::read_to_string(path).unwrap()).collect()
    }

    fn journal(folder: &Path) -> Vec<PathBuf> {
        paths(&folder.join(".squall/squall-a-out-0"))
    }

    /// Commits the rows 1 and 2, and stages checkpoint 4 with the row 3.
    async fn three_rows(sink: &mut ObjectSink<LocalFolder>) -> Option<Batch> {
        for (checkpoint, rows) in [(1, &[1][..]), (2, &[]), (3, &[2])] {
            let batch = stage(sink, rows).await;
            commit(sink, checkpoint, &batch).await.unwrap();
        }
        stage(sink, &[3]).await
    }

    #[tokio::test]
    async fn a_file_spans_checkpoints_until_it_reaches_its_size() {
        let folder = tempfile::tempdir().unwrap();
        let mut sink = open(folder.path(), 6);
        let batch = three_rows(&mut sink).await;
        assert_eq!((files(folder.path()).len(), journal(folder.path()).len()), (0, 2));
        commit(&mut sink, 4, &batch).await.unwrap();
        let batch = stage(&mut sink, &[4]).await;
        commit(&mut sink, 5, &batch).await.unwrap();
        assert_eq!(files(folder.path()), ["n\n1\n2\n3\n"]);
        sink.close().await.unwrap();
        assert_eq!(files(folder.path()), ["n\n1\n2\n3\n", "n\n4\n"]);
        assert_eq!(journal(folder.path()), [folder.path().join(".squall/squall-a-out-0/5.done")]);
    }

    #[tokio::test]
    async fn a_recovery_finishes_the_file_once_and_a_replaced_task_changes_nothing() {
        let (folder, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut old = open(folder.path(), 100);
        let batch = three_rows(&mut old).await;
        old.close().await.unwrap();
        assert_eq!(files(folder.path()), [""; 0]);

        commit(&mut open(elsewhere.path(), 100), 4, &batch).await.unwrap();
        commit(&mut old, 4, &batch).await.unwrap();
        old.close().await.unwrap();
        assert_eq!(files(folder.path()), ["n\n1\n2\n3\n"]);

        fs::remove_file(&paths(folder.path())[0]).unwrap();
        commit(&mut open(folder.path(), 100), 4, &batch).await.unwrap();
        assert_eq!((files(folder.path()), files(elsewhere.path())), (vec![], vec![]));
    }

    #[tokio::test]
    async fn a_successor_finishes_the_file_that_a_lost_topology_had_begun_unless_it_was_rolled() {
        let folder = tempfile::tempdir().unwrap();
        let mut lost = open(folder.path(), 100);
        let backed_up = three_rows(&mut lost).await;
        commit(&mut lost, 4, &backed_up).await.unwrap();
        let later = stage(&mut lost, &[4]).await;
        commit(&mut lost, 5, &later).await.unwrap();

        let finish =
            async || open(folder.path(), 100).finish_abandoned(CommitId::new("a", "out", 0, 4), &backed_up).await;
        for _ in 0..2 {
            finish().await.unwrap();
            assert_eq!(files(folder.path()), ["n\n1\n2\n3\n4\n"]);
        }

        lost.close().await.unwrap();
        let next = stage(&mut lost, &[5]).await;
        commit(&mut lost, 6, &next).await.unwrap();
        finish().await.unwrap();
        assert_eq!(files(folder.path()), ["n\n1\n2\n3\n4\n"]);

        fs::remove_dir_all(folder.path().join(".squall")).unwrap();
        assert!(finish().await.unwrap_err().to_string().contains("cannot recover committed rows"));
    }

    #[tokio::test]
    async fn a_damaged_or_missing_journal_entry_stops_the_recovery() {
        let folder = tempfile::tempdir().unwrap();
        let batch = three_rows(&mut open(folder.path(), 100)).await;
        let recover = async || commit(&mut open(folder.path(), 100), 4, &batch).await;
        let entry = &journal(folder.path())[0];
        let mut content = fs::read(entry).unwrap();
        *content.last_mut().unwrap() ^= 1;
        fs::write(entry, content).unwrap();
        assert!(recover().await.unwrap_err().to_string().contains("1.rows is damaged"));
        fs::remove_file(entry).unwrap();
        let error = recover().await.unwrap_err();
        assert!(error.is_fatal() && error.to_string().contains("4.done to continue"), "{error}");
        fs::write(entry.with_file_name("4.done"), "").unwrap();
        recover().await.unwrap();
    }

    #[tokio::test]
    async fn an_old_checkpoint_is_refused_even_if_its_commit_is_not_repeated() {
        let folder = tempfile::tempdir().unwrap();
        three_rows(&mut open(folder.path(), 100)).await;
        let mut restored = open(folder.path(), 100);
        let batch = stage(&mut restored, &[2]).await;
        assert!(commit(&mut restored, 3, &batch).await.unwrap_err().to_string().contains("SQ9011"));
    }
}

//! Local files as objects, for Parquet and partitions.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use squall::{Column, HealthReporter, SourceSettings, SpoutDeclarer, StagingArea, TopologyBuilder};
use squall_formats::{Format, Pushdown};
use xxhash_rust::xxh3::xxh3_64;

use super::identity::parent;
use super::output::{create_folder, io_error, sync_parent};
use super::{FileSinkOptions, FileSourceOptions, listing};
use crate::connector::OptionError;
use crate::object::{Content, Object, Origin, SinkSettings, SourceFactory, Target, check_decoding};
use crate::outage::Fault;

const RELIST: Duration = Duration::from_secs(1);
/// The number of final bytes that identify a version of a file. Unlike its times and inode, they survive a copy.
const TAIL: u64 = 4_096;

impl FileSourceOptions {
    pub(super) fn is_parquet(&self) -> bool {
        self.decode.for_path(&self.path).format == Some(Format::Parquet)
    }

    pub(super) fn check_parquet(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        check_decoding(&self.decode.for_path(&self.path))
    }

    pub(super) fn add_parquet<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let (origin, options) =
            (LocalFiles(self.path.to_string_lossy().into_owned()), self.decode.for_path(&self.path));
        let factory =
            SourceFactory::new(origin, self.follow.then_some(RELIST), self.loss_option(), &options, pushdown)?;
        Ok(factory.add(topology, id, settings))
    }
}

impl FileSinkOptions {
    /// Returns the settings of a folder whose files are written whole, or `None` if files grow by appending.
    pub(super) fn whole_files(&self) -> Option<SinkSettings<'_>> {
        let Self { encode, partition, partition_by, roll_size, roll_interval, .. } = self;
        let is_partitioned = partition.is_some() || !partition_by.is_empty();
        let is_whole = self.is_folder() && (is_partitioned || encode.format == Some(Format::Parquet));
        let (partition, roll_size, roll_interval) = (partition.as_ref(), *roll_size, *roll_interval);
        let null_partition = self.null_partition.as_deref();
        is_whole.then_some(SinkSettings { encode, partition, partition_by, null_partition, roll_size, roll_interval })
    }
}

/// The files that a source's `path` names.
#[derive(Clone)]
struct LocalFiles(String);

/// Opens a file and identifies its version. Returns `None` if it does not exist.
fn identify(name: &str) -> Result<Option<(File, Object)>, Fault> {
    let identify = |file: File| {
        let metadata = file.metadata()?;
        let (size, arrived) = (metadata.len(), listing::arrived(&metadata));
        let mut tail = vec![0; size.min(TAIL) as usize];
        file.read_exact_at(&mut tail, size.saturating_sub(TAIL))?;
        Ok((file, Object { name: name.to_owned(), size, arrived, version: Some(xxh3_64(&tail).to_string()) }))
    };
    match File::open(name).and_then(identify) {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => Ok(None),
        Err(error) => Err(Fault::invalid(format!("cannot read {name}: {error}"))),
    }
}

impl Origin for LocalFiles {
    fn reporting_to(&self, _: HealthReporter) -> Self {
        self.clone()
    }

    fn no_match(&self) -> String {
        listing::no_match(&self.0)
    }

    fn would_list(&self, name: &str) -> bool {
        listing::selects(&self.0, name)
    }

    async fn list(&self) -> Result<Vec<Object>, Fault> {
        let names = listing::list(&self.0).map_err(Fault::invalid)?;
        names.iter().filter_map(|name| identify(name).map(|found| Some(found?.1)).transpose()).collect()
    }

    async fn open(&self, object: &Object) -> Result<Content<File>, Fault> {
        let is_same = |found: &Object| (found.size, &found.version) == (object.size, &object.version);
        Ok(identify(&object.name)?
            .filter(|(_, found)| is_same(found))
            .map_or(Content::Gone, |(file, _)| Content::Ready(file)))
    }
}

/// The folder of a sink.
#[derive(Clone)]
pub(crate) struct LocalFolder(pub PathBuf);

fn fault(path: &Path, error: &io::Error) -> Fault {
    let error = io_error(path, error);
    Fault { is_setup: error.is_fatal(), ..Fault::local(error.to_string()) }
}

fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    create_folder(parent(path))?;
    // The name of a temporary file starts with a dot. The umask applies to the permissions.
    let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(parent(path))?;
    file.write_all(content)?;
    file.as_file().sync_data()?;
    file.persist(path)?;
    sync_parent(path)
}

impl Target for LocalFolder {
    fn reporting_to(&self, _: HealthReporter) -> Self {
        self.clone()
    }

    fn location(&self) -> String {
        self.0.join("").to_string_lossy().into_owned()
    }

    fn at(&self, location: &str) -> Self {
        Self(location.into())
    }

    fn staging_area(&self) -> Arc<dyn StagingArea> {
        super::staging::below(&self.0)
    }

    async fn put(&self, name: &str, content: Bytes) -> Result<(), Fault> {
        let path = self.0.join(name);
        write_atomically(&path, &content).map_err(|error| fault(&path, &error))
    }

    async fn get(&self, name: &str) -> Result<Bytes, Fault> {
        let path = self.0.join(name);
        fs::read(&path)
            .map(Bytes::from)
            .map_err(|error| Fault::local(format!("cannot read {}: {error}", path.display())))
    }

    async fn names(&self, folder: &str) -> Result<Vec<String>, Fault> {
        create_folder(&self.0).map_err(|error| fault(&self.0, &error))?;
        let path = self.0.join(folder);
        let name = |entry: io::Result<fs::DirEntry>| entry.map(|it| it.file_name().to_string_lossy().into_owned());
        match fs::read_dir(&path).and_then(|entries| entries.map(name).collect::<io::Result<Vec<_>>>()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            names => names.map_err(|error| fault(&path, &error)),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), Fault> {
        let path = self.0.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(fault(&path, &error)),
            _ => Ok(()),
        }
    }
}

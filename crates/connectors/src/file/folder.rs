//! Writes a folder of rolled files.
//!
//! A file is written as `.part-TIME-WRITER.EXT` and loses the dot when it is finished. Its writer holds a lock on it,
//! so an unfinished file without a lock was left by a crash.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{RecvTimeoutError, Sender};
use parking_lot::Mutex;
use squall::{Logger, Timestamp};
use squall_formats::{Format, Size};

use super::output::{Output, sync_parent};

const EXTENSIONS: [(Format, &str); 4] =
    [(Format::Json, "jsonl"), (Format::Csv, "csv"), (Format::Text, "txt"), (Format::Bytes, "bin")];
pub(crate) const ROLL_SIZE: Size = Size(128 << 20);
pub(crate) const ROLL_INTERVAL: Duration = Duration::from_secs(300);
const TICK: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(super) struct FolderSettings {
    pub path: PathBuf,
    pub format: Format,
    pub roll_size: u64,
    pub roll_interval: Duration,
}

impl FolderSettings {
    /// Creates the folder and finishes the files that crashed writers without checkpoints have left.
    pub fn recover(&self, logger: &Logger) -> io::Result<()> {
        fs::create_dir_all(&self.path)?;
        sync_parent(&self.path)?;
        fs::read_dir(&self.path)?.try_for_each(|entry| recover(&entry?.path(), logger))
    }

    /// Returns the path of a new unfinished file. `last` is the time in the writer's last name.
    pub fn next_path(&self, last: &mut i64, writer: &str) -> PathBuf {
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64);
        *last = now.max(*last + 1);
        self.path.join(format!(".part-{}-{writer}.{}", time_in_name(*last), extension(self.format)))
    }
}

/// Formats microseconds since the epoch like `20260304T100000.000000Z`.
pub(crate) fn time_in_name(micros: i64) -> String {
    let second = Timestamp::from_micros(micros).truncate(Duration::from_secs(1));
    format!("{}.{:06}Z", second.to_string().replace(['-', ':', 'Z'], ""), micros % 1_000_000)
}

pub(crate) fn extension(format: Format) -> &'static str {
    EXTENSIONS.iter().find(|it| it.0 == format).map_or("bin", |it| it.1)
}

/// A folder, with a thread that rolls the current file when no row arrives.
pub(super) struct Folder {
    state: Arc<Mutex<State>>,
    timer: Option<(Sender<()>, JoinHandle<()>)>,
}

struct State {
    settings: FolderSettings,
    task: u32,
    current: Option<(PathBuf, Output, Instant)>,
    /// The time in the last name. Names keep their order even if the clock steps back.
    last_name: i64,
}

impl Folder {
    /// Creates the folder and finishes the files that crashed writers left.
    pub fn open(settings: FolderSettings, task: u32, logger: Logger) -> io::Result<Self> {
        settings.recover(&logger)?;
        let state = Arc::new(Mutex::new(State { settings, task, current: None, last_name: 0 }));
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let shared = state.clone();
        let timer = thread::Builder::new().name("squall-roll".to_owned()).spawn(move || {
            let mut wait = TICK;
            while stopped.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                let mut state = shared.lock();
                wait = TICK;
                if let Err(error) = state.roll(false) {
                    logger.warn(&format!("cannot finish a file in {}: {error}", state.settings.path.display()));
                    wait = Duration::from_secs(10);
                }
            }
        })?;
        Ok(Self { state, timer: Some((stop, timer)) })
    }

    /// Appends and syncs whole records. A failed call can be repeated.
    pub fn append(&self, header: &[u8], bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        state.roll(false)?;
        let current = match state.current.take() {
            Some(current) => current,
            None => state.create()?,
        };
        state.current.insert(current).1.append(header, bytes)
    }

    /// Finishes the current file.
    pub fn close(&self) -> io::Result<()> {
        self.state.lock().roll(true)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some((stop, timer)) = self.timer.take() {
            drop(stop);
            // A panic in the thread has already been printed.
            let _ = timer.join();
        }
    }
}

impl State {
    fn create(&mut self) -> io::Result<(PathBuf, Output, Instant)> {
        let path = self.settings.next_path(&mut self.last_name, &format!("{}-{}", self.task, std::process::id()));
        fs::create_dir_all(&self.settings.path)?;
        let output = Output::new(File::options().read(true).append(true).create_new(true).open(&path)?)?;
        // Another task's recovery may have removed the empty file before it was locked.
        fs::metadata(&path)?;
        sync_parent(&path)?;
        Ok((path, output, Instant::now()))
    }

    fn roll(&mut self, force: bool) -> io::Result<()> {
        if let Some((path, output, since)) = &mut self.current
            && (force || output.length >= self.settings.roll_size || since.elapsed() >= self.settings.roll_interval)
        {
            output.discard_failed()?;
            finish(path, output)?;
            self.current = None;
        }
        Ok(())
    }
}

/// Returns the name that a hidden file has when it is finished.
pub(super) fn finished_path(path: &Path) -> PathBuf {
    path.with_file_name(path.file_name().unwrap_or_default().to_string_lossy().trim_start_matches('.'))
}

/// Removes the dot from a file's name, or removes an empty file. A failed call can be repeated.
fn finish(path: &Path, output: &Output) -> io::Result<()> {
    let finished = finished_path(path);
    match (path.try_exists()?, finished.try_exists()?) {
        (true, _) if output.length == 0 => fs::remove_file(path)?,
        (true, false) => fs::rename(path, finished)?,
        (true, true) => return Err(io::Error::other(format!("{} already exists; move it away", finished.display()))),
        (false, false) if output.length > 0 => {
            // The rows were acked, and the open file is their only copy.
            let mut source = &output.file;
            io::Seek::rewind(&mut source)?;
            fs::create_dir_all(super::identity::parent(path))?;
            let mut copy = File::create_new(&finished)?;
            io::copy(&mut source, &mut copy)?;
            copy.sync_data()?;
        }
        (false, _) => {}
    }
    sync_parent(path)
}

/// Finishes `path` if it is an unfinished file that no writer holds.
fn recover(path: &Path, logger: &Logger) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let Some((stem, extension)) = name.strip_prefix(".part-").and_then(|rest| rest.rsplit_once('.')) else {
        return Ok(());
    };
    let is_ours = stem.contains("Z-") && stem.chars().all(|c| c.is_ascii_digit() || "TZ.-".contains(c));
    if !is_ours || EXTENSIONS.iter().all(|(_, known)| *known != extension) {
        return Ok(());
    }
    let mut output = match File::options().read(true).append(true).open(path).and_then(Output::new) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotFound) => return Ok(()),
        output => output?,
    };
    // Its writer may have finished it between the listing and the lock.
    if !path.try_exists()? {
        return Ok(());
    }
    let torn = output.cut_torn_tail(0, extension == "csv")?;
    logger.info(&format!("finishing {} after a crash; removed {torn} bytes of an incomplete record", path.display()));
    finish(path, &output)
}

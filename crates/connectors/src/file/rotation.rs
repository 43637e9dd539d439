//! Notices each file that appears at a followed path.
//!
//! The reading thread blocks under back-pressure, possibly through several rotations. A separate thread therefore
//! checks the paths and opens each new file, which stays readable even if it is then renamed or deleted.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, Sender, TryRecvError};
use parking_lot::{Mutex, MutexGuard};

use super::identity::{Inode, inode};

/// The number of waiting files that are kept open. Further ones are found again by their inode.
const MAX_OPEN_FILES: usize = 128;
const POLL: Duration = Duration::from_millis(50);

/// A file that was seen at a path and has not been read yet.
#[derive(Clone)]
pub(super) struct Waiting {
    pub inode: Inode,
    pub file: Option<Arc<File>>,
}

#[derive(Default)]
struct State {
    /// The file that was last seen at the path.
    last: Option<Inode>,
    /// The greatest length that `last` was seen to have.
    longest: u64,
    /// The length of `last` at the latest check.
    length: u64,
    waiting: VecDeque<Waiting>,
}

/// The unread files of one path, oldest first.
#[derive(Default)]
pub(super) struct Backlog(Mutex<State>);

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub fn first(&self) -> Option<Waiting> {
        self.lock().waiting.front().cloned()
    }

    pub fn remove(&self, inode: Inode) {
        self.lock().waiting.retain(|it| it.inode != inode);
    }

    /// Returns `true` if a file that is not in `known` is waiting.
    pub fn has_other_than(&self, known: [Option<Inode>; 2]) -> bool {
        self.lock().waiting.iter().any(|it| !known.contains(&Some(it.inode)))
    }

    /// Returns the waiting files that are open.
    pub fn files(&self) -> Vec<Arc<File>> {
        self.lock().waiting.iter().filter_map(|it| it.file.clone()).collect()
    }

    /// Returns the greatest length that a file was seen to have at the path since the last call.
    pub fn take_longest(&self, inode: Option<Inode>) -> u64 {
        let mut state = self.lock();
        if state.last == inode { std::mem::take(&mut state.longest) } else { 0 }
    }

    fn open_files(&self) -> usize {
        self.lock().waiting.iter().filter(|it| it.file.is_some()).count()
    }

    /// Queues the file at `path` if it is new. Returns `true` if the file was opened. Sets `has_changed` if the file
    /// is new or has another length.
    fn check(&self, path: &str, may_open: bool, has_changed: &mut bool) -> bool {
        let Some(found) = fs::metadata(path).ok().filter(fs::Metadata::is_file) else { return false };
        let (found, length, mut state) = (inode(&found), found.len(), self.lock());
        *has_changed |= std::mem::replace(&mut state.length, length) != length || state.last != Some(found);
        if state.last == Some(found) {
            state.longest = state.longest.max(length);
            return false;
        }
        drop(state);
        // If this fails, the reading thread tries again and reports the error.
        let file = may_open.then(|| File::open(path).ok()).flatten();
        let file = file.filter(|file| file.metadata().is_ok_and(|it| inode(&it) == found)).map(Arc::new);
        let (is_open, mut state) = (file.is_some(), self.lock());
        (state.last, state.longest) = (Some(found), length);
        state.waiting.push_back(Waiting { inode: found, file });
        is_open
    }
}

/// Owns the thread that fills the backlogs. Dropping it stops the thread.
pub(super) struct Watcher {
    paths: Sender<(String, Arc<Backlog>)>,
    thread: thread::Thread,
    /// Has a message after a watched path has changed.
    pub changes: Receiver<()>,
}

impl Watcher {
    pub fn start() -> io::Result<Self> {
        // There is one message for each split.
        let (sender, paths) = crossbeam_channel::unbounded();
        let (changed, changes) = crossbeam_channel::bounded(1);
        let handle = thread::Builder::new().name("squall-rotation".to_owned()).spawn(move || run(&paths, &changed))?;
        Ok(Self { paths: sender, thread: handle.thread().clone(), changes })
    }

    pub fn watch(&self, path: &str) -> Arc<Backlog> {
        let backlog = Arc::new(Backlog::default());
        // The thread runs until the sender is dropped.
        let _ = self.paths.send((path.to_owned(), backlog.clone()));
        self.thread.unpark();
        backlog
    }
}

fn run(added: &Receiver<(String, Arc<Backlog>)>, changed: &Sender<()>) {
    let mut paths: Vec<(String, Arc<Backlog>)> = Vec::new();
    loop {
        // Checking many paths takes time, so they are checked less often. A wait on the channel would spin first.
        thread::park_timeout(POLL + Duration::from_micros(200) * paths.len() as u32);
        match added.try_recv() {
            Ok(path) => paths.extend([path].into_iter().chain(added.try_iter())),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return,
        }
        // The reading thread drops the backlog of a path that it has released.
        paths.retain(|(_, backlog)| Arc::strong_count(backlog) > 1);
        let mut open: usize = paths.iter().map(|(_, backlog)| backlog.open_files()).sum();
        let mut has_changed = false;
        for (path, backlog) in &paths {
            open += usize::from(backlog.check(path, open < MAX_OPEN_FILES, &mut has_changed));
        }
        if has_changed {
            // One pending message is enough.
            let _ = changed.try_send(());
        }
    }
}

//! Checks that a failed write, a damaged file or a crash causes an error or a download, and never a wrong value.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::*;

const KEYS: i64 = 1_500;
/// With this budget, most segments are in files.
const MEMORY: usize = 50_000;

const WRITE_FAILED: u16 = 2314;
const DAMAGED: u16 = 2315;

/// The expected value of each key.
type Values = BTreeMap<i64, String>;

/// Interrupts the writes of one pool.
#[derive(Default)]
pub(crate) struct WriteFaults(Mutex<Option<Fault>>);

struct Fault {
    /// The number of bytes that can still be written.
    room: usize,
    kind: ErrorKind,
    /// Whether the fault also affects the writes after the first that it interrupts.
    lasts: bool,
    /// Runs after each partial write.
    then: Box<dyn FnMut() + Send>,
}

impl std::fmt::Debug for WriteFaults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteFaults").finish_non_exhaustive()
    }
}

impl WriteFaults {
    /// If a write exceeds the room, writes only the bytes that fit, and fails.
    pub(crate) fn interrupt(&self, file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut current = self.0.lock();
        let Some(fault) = current.as_mut() else { return Ok(()) };
        if bytes.len() <= fault.room {
            fault.room -= bytes.len();
            return Ok(());
        }

        file.write_all_at(&bytes[..std::mem::take(&mut fault.room)], offset)?;
        (fault.then)();

        let error = fault.kind.into();
        current.take_if(|fault| !fault.lasts);
        Err(error)
    }

    fn set(&self, fault: Option<Fault>) {
        *self.0.lock() = fault;
    }

    fn is_set(&self) -> bool {
        self.0.lock().is_some()
    }
}

impl Fault {
    fn once_after(room: usize) -> Self {
        Self { room, kind: ErrorKind::Other, lasts: false, then: Box::new(|| ()) }
    }
}

/// Returns the pool of a later process, whose files have other names.
fn next_process(folder: &Path, number: u64) -> Arc<Pool> {
    Pool::new(PoolOptions { memory: MEMORY, folder: folder.to_owned(), keep_as: Some(number), threads: false })
}

fn value(key: i64, round: i64) -> String {
    format!("{key}-{round}-{}", "v".repeat(40))
}

fn values_of(round: i64) -> Values {
    (0..KEYS).map(|key| (key, value(key, round))).collect()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.collect::<BTreeSet<_>>().into_iter().collect()
}

fn copy_folder(from: &Path, to: &Path) {
    for path in files(from) {
        fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

impl Task {
    /// Restores as a slot does: from a local file if it opens, and otherwise from the checkpoint. Also returns the
    /// number of local files that are used.
    fn reopen(pool: &Arc<Pool>, saved: &[SavedRun]) -> (Self, usize) {
        let mut reused = 0;
        let mut load = |(info, bytes): &(SegmentInfo, Arc<Vec<u8>>)| {
            let local = Segment::open(pool, info).inspect(|_| reused += 1);
            let segment = local.unwrap_or_else(|| {
                let mut loader = SegmentLoader::new(pool);
                loader.write(bytes).unwrap();
                loader.finish(info).unwrap()
            });
            segment.set_saved(bytes.clone());
            Arc::new(segment)
        };
        let runs = saved.iter().map(|(groups, keys, segments)| Run {
            segments: segments.iter().map(&mut load).collect(),
            groups: groups.clone(),
            keys: *keys,
        });

        let mut task = Self::new(pool, 0..GROUPS, &[]);
        task.state.stored.adopt(runs.collect(), Horizons::new());
        (task, reused)
    }

    fn try_insert(&mut self, key: i64, value: String) -> Result<(), StoredError> {
        self.values.insert(&mut (&mut self.state.stored, group_of(key)), &key_of(key), value).map(drop)
    }

    /// Writes a new value for each key.
    fn fill(&mut self, round: i64) -> Result<(), StoredError> {
        (0..KEYS).try_for_each(|key| self.try_insert(key, value(key, round)))
    }

    fn try_seal(&mut self) -> Result<Vec<Arc<Run>>, StoredError> {
        self.state.stored.seal()?.wait()
    }

    /// Reads all keys, and returns the errors. A value that is returned must be the expected one.
    #[track_caller]
    fn errors(&mut self, expected: &Values) -> Vec<u16> {
        let mut errors = Vec::new();
        for (key, value) in expected {
            match self.get(*key) {
                Ok(found) => assert_eq!(found.as_ref(), Some(value), "key {key}"),
                Err(error) => errors.push(error.code().number()),
            }
        }
        errors
    }
}

/// Runs a process that saves round 1 and stops. Its files stay in `folder`.
fn stopped_process(folder: &Path) -> Vec<SavedRun> {
    let mut task = Task::new(&next_process(folder, 1), 0..GROUPS, &[]);
    task.fill(1).unwrap();
    task.save().0
}

#[test]
fn a_write_that_is_cut_short_is_reported_and_a_later_checkpoint_has_every_value() {
    for room in (0..200_000).step_by(16_001) {
        let folder = tempfile::tempdir().unwrap();
        let pool = next_process(folder.path(), 1);
        let mut task = Task::new(&pool, 0..GROUPS, &[]);
        pool.faults.set(Some(Fault::once_after(room)));

        let mut errors = Vec::new();
        for round in 1..=3 {
            while let Err(error) = task.fill(round).and_then(|()| task.try_seal()) {
                errors.push(error.code().number());
            }
        }
        assert!(!pool.faults.is_set() && !errors.is_empty(), "the fault after {room} bytes was not reported");
        assert!(errors.iter().all(|code| *code == WRITE_FAILED), "{errors:?}");

        let (saved, _) = task.save();
        assert_eq!(Task::new(&pool, 0..GROUPS, &saved).errors(&values_of(3)), [0; 0]);
    }
}

#[test]
fn a_failed_write_leaves_no_file_and_the_earlier_checkpoint_intact() {
    let folder = tempfile::tempdir().unwrap();
    let saved = stopped_process(folder.path());
    let before = files(folder.path());

    let pool = next_process(folder.path(), 2);
    let (mut task, _) = Task::reopen(&pool, &saved);
    pool.faults.set(Some(Fault { lasts: true, ..Fault::once_after(100) }));
    let failed = (2..10).find_map(|round| task.fill(round).and_then(|()| task.try_seal()).err());
    assert_eq!(failed.unwrap().code().number(), WRITE_FAILED);

    drop(task);
    assert!(files(folder.path()).iter().all(|path| before.contains(path)));
    assert_eq!(Task::reopen(&next_process(folder.path(), 3), &saved).0.errors(&values_of(1)), [0; 0]);
}

#[test]
fn a_folder_that_cannot_be_created_is_named_in_the_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut task = Task::new(&next_process(&file.path().join("runs"), 1), 0..GROUPS, &[]);

    let error = (1..10).find_map(|round| task.fill(round).and_then(|()| task.try_seal()).err()).unwrap();
    assert_eq!(error.code().number(), WRITE_FAILED);
    assert!(error.to_string().contains(file.path().to_str().unwrap()), "{error}");
}

#[test]
fn a_full_disk_fails_no_call_and_the_checkpoint_waits_for_room() {
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(MEMORY, folder.path(), true);
    let (sender, changes) = channel();
    pool.on_full_disk(move |cause| _ = sender.send(cause.is_some()));

    let mut task = Task::new(&pool, 0..GROUPS, &[]);
    pool.faults.set(Some(Fault { kind: ErrorKind::StorageFull, lasts: true, ..Fault::once_after(5_000) }));
    (1..=2).for_each(|round| task.fill(round).unwrap());
    let sealed = task.state.stored.seal().unwrap();
    assert!(changes.recv().unwrap());
    assert_eq!(task.errors(&values_of(2)), [0; 0]);

    pool.faults.set(None);
    sealed.wait().unwrap();
    assert!(!changes.recv().unwrap());
    let (saved, _) = task.save();
    assert_eq!(Task::new(&pool, 0..GROUPS, &saved).errors(&values_of(2)), [0; 0]);
}

#[test]
fn any_damage_to_a_kept_file_gives_no_wrong_value_and_is_gone_after_the_next_restore() {
    let original = tempfile::tempdir().unwrap();
    let saved = stopped_process(original.path());
    let mut detected_by_reads = 0;

    for seed in 0..30 {
        let folder = tempfile::tempdir().unwrap();
        copy_folder(original.path(), folder.path());
        let paths = files(folder.path());

        let mut random = Random(seed, 0);
        let path = &paths[random.below(paths.len() as i64) as usize];
        let mut bytes = fs::read(path).unwrap();
        let at = random.below(bytes.len() as i64) as usize;
        match seed % 5 {
            0 => bytes[at] ^= 1 << random.below(8),
            1 => bytes.truncate(at),
            2 => bytes.push(0),
            // A power cut can leave a page of zeros.
            3 => bytes[at..].iter_mut().take(4_096).for_each(|byte| *byte = 0),
            _ => bytes = fs::read(paths.iter().find(|other| *other != path).unwrap()).unwrap(),
        }
        fs::write(path, bytes).unwrap();

        let errors = Task::reopen(&next_process(folder.path(), 2), &saved).0.errors(&values_of(1));
        assert!(errors.iter().all(|code| *code == DAMAGED), "seed {seed}: {errors:?}");
        detected_by_reads += usize::from(!errors.is_empty());

        let errors = Task::reopen(&next_process(folder.path(), 3), &saved).0.errors(&values_of(1));
        assert_eq!(errors, [0; 0], "seed {seed}");
    }
    assert!(detected_by_reads > 0);
}

#[test]
fn a_file_that_is_truncated_while_it_is_open_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let saved = stopped_process(folder.path());
    let (mut task, reused) = Task::reopen(&next_process(folder.path(), 2), &saved);

    for path in files(folder.path()) {
        File::options().write(true).open(path).unwrap().set_len(10).unwrap();
    }
    let errors = task.errors(&values_of(1));
    assert!(reused > 0 && !errors.is_empty() && errors.iter().all(|code| *code == DAMAGED), "{errors:?}");
}

#[test]
fn a_damaged_block_reaches_neither_a_checkpoint_nor_a_merged_run() {
    let folder = tempfile::tempdir().unwrap();
    let saved = stopped_process(folder.path());
    let (mut task, _) = Task::reopen(&next_process(folder.path(), 2), &saved);
    let runs = task.try_seal().unwrap();
    for path in files(folder.path()) {
        File::options().write(true).open(path).unwrap().write_all_at(b"damage", 20).unwrap();
    }

    let on_disk: Vec<_> = runs.iter().flat_map(|run| &run.segments).filter(|it| it.info().bytes > 0).collect();
    let damaged = on_disk.iter().filter(|it| it.read_piece(0, 5_000, &mut Vec::new()).is_err());
    assert_eq!(damaged.count(), on_disk.iter().filter(|it| it.is_on_disk()).count());

    // Overwriting keys causes a merge of all runs, which reads the damaged blocks.
    let failed = (2..100).find_map(|round| task.fill(round).and_then(|()| task.try_seal()).err());
    assert_eq!(failed.unwrap().code().number(), DAMAGED);
}

#[test]
fn a_crash_during_a_flush_or_a_merge_leaves_the_last_checkpoint_restorable() {
    let mut reused = 0;
    for room in (0..400_000).step_by(40_001) {
        let folder = tempfile::tempdir().unwrap();
        let saved = stopped_process(folder.path());
        let pool = next_process(folder.path(), 2);
        let (mut task, _) = Task::reopen(&pool, &saved);

        // A crash runs no destructor, so the folder is copied in the middle of the write.
        let crashed = tempfile::tempdir().unwrap();
        let [from, to] = [&folder, &crashed].map(|it| it.path().to_owned());
        pool.faults.set(Some(Fault { then: Box::new(move || copy_folder(&from, &to)), ..Fault::once_after(room) }));
        assert!((2..100).any(|round| task.fill(round).and_then(|()| task.try_seal()).is_err()));

        let pool = next_process(crashed.path(), 3);
        let (mut task, local) = Task::reopen(&pool, &saved);
        assert_eq!(task.errors(&values_of(1)), [0; 0]);
        reused += local;

        let needed = |name: &str| saved.iter().flat_map(|run| &run.2).any(|it| it.0.file.as_deref() == Some(name));
        pool.sweep(needed);
        assert!(files(crashed.path()).iter().all(|path| needed(path.file_stem().unwrap().to_str().unwrap())));
    }
    assert!(reused > 0);
}

#[test]
fn a_crash_during_a_download_leaves_no_file_that_opens_before_it_is_complete() {
    // The checkpoint has one run, because a merge would wait for the download.
    let saved = checkpoint(tempfile::tempdir().unwrap().path());
    let folder = tempfile::tempdir().unwrap();
    let (wake, _woken) = channel();
    let (mut task, sources) = downloading(&pool(1 << 30, folder.path(), true), &saved, &wake);

    // This checkpoint names the files that are being downloaded.
    let (saved, _) = task.save();
    let mut complete = 0;
    for (download, bytes) in &sources {
        // The index comes first, so a partial file has the right index.
        while let Some(piece) = download.claim(true).or_else(|| download.claim(false)) {
            download.write(piece, bytes.chunks(PIECE_BYTES).nth(piece).unwrap()).unwrap();
            complete += usize::from(download.missing_bytes() == 0);

            let crashed = tempfile::tempdir().unwrap();
            copy_folder(folder.path(), crashed.path());
            let pool = next_process(crashed.path(), 2);
            let segments = saved.iter().flat_map(|run| &run.2);
            assert_eq!(segments.filter(|(info, _)| Segment::open(&pool, info).is_some()).count(), complete);
        }
    }
    assert_eq!(complete, sources.len());
}

#[test]
fn a_piece_that_is_cut_short_stays_missing_until_it_is_written_again() {
    let saved = stopped_process(tempfile::tempdir().unwrap().path());
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(MEMORY, folder.path(), true);
    let (wake, _woken) = channel();
    let (mut task, sources) = downloading(&pool, &saved, &wake);

    for (download, bytes) in &sources {
        while let Some(number) = download.claim(true).or_else(|| download.claim(false)) {
            let piece = bytes.chunks(PIECE_BYTES).nth(number).unwrap();
            let missing = download.missing_bytes();

            pool.faults.set(Some(Fault { kind: ErrorKind::StorageFull, ..Fault::once_after(piece.len() / 2) }));
            assert_eq!(download.write(number, piece).unwrap_err().code(), DISK_FULL);
            assert_eq!(download.write(number, &piece[1..]).unwrap_err().code().number(), DAMAGED);
            assert_eq!(download.missing_bytes(), missing);

            download.write(number, piece).unwrap();
        }
    }
    assert_eq!(task.errors(&values_of(1)), [0; 0]);
}

#[test]
fn a_segment_with_another_size_or_a_changed_index_does_not_load() {
    let folder = tempfile::tempdir().unwrap();
    let saved = stopped_process(folder.path());
    let (info, bytes) = &saved[0].2[0];
    let pool = pool(1 << 30, folder.path(), false);
    let load = |bytes: &[u8]| {
        let mut loader = SegmentLoader::new(&pool);
        loader.write(bytes).unwrap();
        loader.finish(info).map(drop).map_err(|error| error.code().number())
    };
    assert_eq!(load(bytes), Ok(()));
    assert_eq!(load(&bytes[1..]), Err(DAMAGED));

    let index_bytes = u64::from_le_bytes(*bytes.last_chunk().unwrap()) as usize + 8;
    for at in bytes.len() - index_bytes..bytes.len() {
        for change in [1, 0x80, 0xff] {
            let mut changed = bytes.to_vec();
            changed[at] ^= change;
            assert_eq!(load(&changed), Err(DAMAGED), "byte {at}");
        }
    }
}

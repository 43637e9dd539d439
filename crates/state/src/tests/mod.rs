//! Compares the store with ordered collections under random writes, checkpoints, crashes, moves and rescales.

mod faults;
mod followed;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use squall_engine::state::TimeDomain;
use squall_types::{KeyGroup, Timestamp, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::faults::WriteFaults;
use crate::*;

const GROUPS: u16 = 6;

struct Random(u64, u64);

impl Random {
    fn below(&mut self, limit: i64) -> i64 {
        self.1 += 1;
        (xxh3_64_with_seed(&self.1.to_le_bytes(), self.0) % limit as u64) as i64
    }
}

#[derive(Clone, Default)]
struct Model {
    values: BTreeMap<i64, String>,
    maps: BTreeMap<(i64, i64), String>,
    timers: BTreeSet<(i64, i64)>,
}

struct Task {
    state: TaskState,
    groups: Range<u16>,
    values: ValueState<String>,
    maps: MapState<String>,
    timers: StoredTimers,
}

/// The groups, key count and segments of a run in a checkpoint.
type SavedRun = (Range<u16>, i64, Vec<(SegmentInfo, Arc<Vec<u8>>)>);

fn pool(memory: usize, folder: &Path, threads: bool) -> Arc<Pool> {
    Pool::new(PoolOptions { memory, folder: folder.to_owned(), keep_as: Some(1), threads })
}

fn group_of(key: i64) -> KeyGroup {
    KeyGroup::new(key as u16 % GROUPS)
}

fn key_of(key: i64) -> [Value; 2] {
    [Value::Int(key), "k".repeat(key as usize % 3 * 70).as_str().into()]
}

impl Task {
    fn new(pool: &Arc<Pool>, groups: Range<u16>, saved: &[SavedRun]) -> Self {
        let mut state = TaskState::new(pool.clone(), GROUPS, 1);
        let values = ValueState::open(&mut state.stored, "values", None).unwrap();
        let maps = MapState::open(&mut state.stored, "maps", None).unwrap();
        let timers = StoredTimers::open(&mut state.stored, "timers", TimeDomain::Event).unwrap();
        let load = |(info, bytes): &(SegmentInfo, Arc<Vec<u8>>)| {
            let mut loader = SegmentLoader::new(pool);
            loader.write(bytes).unwrap();
            Arc::new(loader.finish(info).unwrap())
        };
        let runs = saved.iter().map(|(old, keys, segments)| {
            let groups = old.start.max(groups.start)..old.end.min(groups.end);
            Run {
                segments: segments.iter().filter(|it| it.0.overlaps(&groups)).map(load).collect(),
                groups,
                keys: *keys,
            }
        });
        state.stored.adopt(runs.filter(|run| !run.groups.is_empty()).collect(), Horizons::new());
        Self { state, groups, values, maps, timers }
    }

    /// Returns the runs, and the number of their bytes that no earlier call has copied.
    fn save(&mut self) -> (Vec<SavedRun>, usize) {
        let copied = std::cell::Cell::new(0);
        let save = |segment: &Arc<Segment>| {
            if segment.saved::<Arc<Vec<u8>>>().is_none() {
                let (mut bytes, mut piece) = (Vec::new(), Vec::new());
                while bytes.len() < segment.info().bytes {
                    segment.read_piece(bytes.len(), 5_000, &mut piece).unwrap();
                    bytes.extend_from_slice(&piece);
                }
                copied.update(|copied| copied + bytes.len());
                segment.set_saved(Arc::new(bytes));
            }
            (segment.info().clone(), segment.saved::<Arc<Vec<u8>>>().unwrap())
        };
        let sealed = self.state.stored.seal().unwrap();
        let merged = sealed.merged.iter().flat_map(|run| &run.segments);
        merged.filter(|segment| !segment.is_saved()).take(2).for_each(|segment| drop(save(segment)));
        copied.set(0);
        let runs = sealed.wait().unwrap();
        let runs = runs.iter().map(|run| (run.groups.clone(), run.keys, run.segments.iter().map(save).collect()));
        (runs.collect(), copied.get())
    }

    fn insert(&mut self, key: i64, value: String) {
        self.values.insert(&mut (&mut self.state.stored, group_of(key)), &key_of(key), value).unwrap();
    }

    fn get(&mut self, key: i64) -> Result<Option<String>, StoredError> {
        Ok(self.values.get(&mut (&mut self.state.stored, group_of(key)), &key_of(key))?.cloned())
    }

    fn step(&mut self, model: &mut Model, number: i64, random: &mut Random) {
        let (out, key) = (&mut (&mut self.state.stored, group_of(number)), &key_of(number));
        let (at, text) = (random.below(120) - 60, "v".repeat(random.below(20).pow(2) as usize));
        let (sort, time) = (SortKey::new().int(at), Timestamp::from_micros(at));
        match random.below(15) {
            0 | 1 => {
                self.values.get_or_insert_with(out, key, String::new).unwrap().push('x');
                model.values.entry(number).or_default().push('x');
            }
            2 if !model.values.contains_key(&number) => {
                self.values.insert_new(out, key, &text).unwrap();
                model.values.insert(number, text);
            }
            2 => {
                self.values.insert(out, key, text.clone()).unwrap();
                model.values.insert(number, text);
            }
            3 => assert_eq!(self.values.remove(out, key).unwrap(), model.values.remove(&number)),
            4 => {
                assert!(self.values.may_contain(out, key).unwrap() || !model.values.contains_key(&number));
                assert_eq!(self.values.get(out, key).unwrap(), model.values.get(&number));
            }
            5 if !model.maps.contains_key(&(number, at)) => {
                self.maps.insert_new(out, key, &sort, &text).unwrap();
                model.maps.insert((number, at), text);
            }
            6 => {
                let value = (random.below(3) > 0).then_some(text);
                let exists = model.maps.remove(&(number, at)).is_some();
                self.maps.replace(out, key, &sort, exists, value.as_ref()).unwrap();
                model.maps.extend(value.map(|value| ((number, at), value)));
            }
            5..8 => {
                self.maps.insert(out, key, &sort, &text).unwrap();
                model.maps.insert((number, at), text);
            }
            8 => assert_eq!(self.maps.remove(out, key, &sort).unwrap(), model.maps.remove(&(number, at)).is_some()),
            9 => {
                assert_eq!(self.maps.get(out, key, &sort).unwrap().as_ref(), model.maps.get(&(number, at)));
                let range = (Bound::Excluded(sort), Bound::Included(SortKey::new().int(at + 50)));
                let found = self.maps.scan(out, key, range, 4).unwrap();
                let found = found.iter().map(|(sort, value)| (sort.reader().int().unwrap(), value));
                let expected = model.maps.range((number, at + 1)..=(number, at + 50)).take(4);
                assert!(found.eq(expected.map(|((_, at), value)| (*at, value))));

                let places = Vec::from_iter((at - 60..at + 60).step_by(1 + at.unsigned_abs() as usize % 7));
                let sorts = Vec::from_iter(places.iter().map(|at| SortKey::new().int(*at)));
                let found = self.maps.get_ascending(out, key, sorts.iter()).unwrap();
                assert!(found.iter().map(Option::as_ref).eq(places.iter().map(|at| model.maps.get(&(number, *at)))));
            }
            13 => {
                for (sort, value) in self.maps.scan(out, key, .., random.below(4) as usize).unwrap() {
                    let first = model.maps.range((number, i64::MIN)..).next().map(|(first, _)| *first).unwrap();
                    assert_eq!((number, sort.reader().int().unwrap()), first);
                    assert_eq!(model.maps.remove(&first), Some(value));
                    assert!(self.maps.remove(out, key, &sort).unwrap());
                }
            }
            10..13 => {
                self.timers.set(out, key, time).unwrap();
                model.timers.insert((at, number));
            }
            _ => {
                self.timers.cancel(out, key, time).unwrap();
                model.timers.remove(&(at, number));
            }
        }
    }

    fn fire(&mut self, model: &mut Model, until: i64) {
        let earliest = |model: &Model| {
            model.timers.iter().find(|(_, key)| self.groups.contains(&group_of(*key).get())).map(|(at, _)| *at)
        };
        while let Some(fired) = self.state.pop_timer(TimeDomain::Event, Timestamp::from_micros(until)) {
            let (key, at) = (self.timers.key(&fired.view()).unwrap()[0].as_i64().unwrap(), fired.view().at().micros());
            assert_eq!((Some(at), fired.group()), (earliest(model), group_of(key)));
            assert!(model.timers.remove(&(at, key)));
        }
        assert_eq!(self.state.next_timer(TimeDomain::Event).map(Timestamp::micros), earliest(model));
        assert!(earliest(model).is_none_or(|at| at > until));
    }
}

fn assert_same(tasks: &mut [Task], model: &mut Model) {
    let (mut values, mut maps) = (BTreeMap::new(), BTreeMap::new());
    for task in tasks {
        let visit = |_, key: &[Value], value: &String| _ = values.insert(key[0].as_i64().unwrap(), value.clone());
        task.values.for_each(&mut (&mut task.state.stored, KeyGroup::NONE), visit).unwrap();
        for key in 0..100 {
            let all = task.maps.scan(&mut (&mut task.state.stored, group_of(key)), &key_of(key), .., usize::MAX);
            for (sort, value) in all.unwrap() {
                assert!(maps.insert((key, sort.reader().int().unwrap()), value).is_none(), "two tasks have {key}");
            }
        }
        task.fire(model, i64::MAX);
    }
    assert!(values == model.values && maps == model.maps && model.timers.is_empty());
}

#[test]
fn the_store_matches_a_model() {
    for (seed, memory) in [1, 30_000, 200_000, 6_000_000, 1 << 30, 60_000].into_iter().enumerate() {
        let (folder, mut random) = (tempfile::tempdir().unwrap(), Random(seed as u64, 0));
        let pool = pool(memory, folder.path(), seed % 2 == 1);
        let (mut model, mut saved) = (Model::default(), (Model::default(), Vec::new()));
        let mut tasks = vec![Task::new(&pool, 0..GROUPS, &[])];
        for _ in 0..if memory == 1 { 2_000 } else { 12_000 } {
            // A few keys have most entries.
            let among = [4, 100][random.below(2) as usize];
            let key = random.below(among);
            let task = tasks.iter_mut().find(|task| task.groups.contains(&group_of(key).get())).unwrap();
            match random.below(1_500) {
                0..12 => saved = (model.clone(), tasks.iter_mut().flat_map(|task| task.save().0).collect()),
                12 | 13 => {
                    let count = [1, 2, 3, 4][random.below(4) as usize];
                    let groups = |index: u16| index * GROUPS / count..(index + 1) * GROUPS / count;
                    tasks = (0..count).map(|index| Task::new(&pool, groups(index), &saved.1)).collect();
                    model = saved.0.clone();
                }
                14 => {
                    let mut moved = Task::new(&pool, task.groups.clone(), &[]);
                    for group in task.state.held_groups() {
                        let snapshot = task.state.snapshot(group).unwrap();
                        // A migration may send a group again.
                        (0..2).for_each(|_| moved.state.restore(group, &snapshot).unwrap());
                        moved.state.next_timer(TimeDomain::Event);
                    }
                    *task = moved;
                }
                15..30 => task.fire(&mut model, random.below(100) - 100),
                _ => task.step(&mut model, key, &mut random),
            }
        }
        assert_same(&mut tasks, &mut model);
        drop(tasks);
        pool.sweep(|_| false);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}

#[test]
fn a_checkpoint_copies_only_changes_and_memory_stays_within_the_budget() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(1 << 20, folder.path(), false), 0..GROUPS, &[]);
    (0..20_000).for_each(|key| task.insert(key, "v".repeat(200)));
    let (_, full) = task.save();
    let stats = task.state.stored.stats();
    assert!(stats.keys == 20_000 && stats.memory_bytes < 3 << 19 && stats.disk_bytes > 4 << 20, "{stats:?}");
    assert_eq!(task.save().1, 0);
    // Checkpoints would have uploaded the merged runs by now. A task with many runs installs them even if they have not.
    while let merged = task.state.stored.seal().unwrap().merged
        && !merged.is_empty()
    {
        for segment in merged.iter().flat_map(|run| &run.segments) {
            segment.set_saved(Arc::new(Vec::<u8>::new()));
        }
    }
    (0..200).for_each(|key| task.insert(key * 100, "w".repeat(200)));
    assert!(task.save().1 < full / 33);
    assert_eq!(task.state.stored.stats().keys, 20_000);
}

#[test]
fn new_keys_are_loaded_in_any_order_and_listed_in_pages() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(40_000, folder.path(), false), 0..GROUPS, &[]);
    for key in (0..600).map(|number| number * 7 % 600) {
        task.values.insert_new(&mut (&mut task.state.stored, group_of(key)), &key_of(key), &key.to_string()).unwrap();
    }
    assert_eq!((task.state.stored.stats().keys, task.state.held_groups().len()), (600, GROUPS.into()));
    assert!((0..600).rev().all(|key| task.get(key).unwrap() == Some(key.to_string())));

    let (out, mut keys, mut pages) = (&mut (&mut task.state.stored, group_of(1)), Vec::<Vec<Value>>::new(), 0);
    while let page @ [_, ..] = &task.values.keys_in_group(out, keys.last().map(Vec::as_slice)).unwrap()[..] {
        keys.extend_from_slice(page);
        pages += 1;
    }
    keys.sort();
    assert!(pages > 1 && keys == Vec::from_iter((1..600).step_by(GROUPS.into()).map(key_of)));
}

#[test]
fn values_that_fit_the_budget_stay_in_memory_in_little_space() {
    let (folder, mut random) = (tempfile::tempdir().unwrap(), Random(1, 0));
    let options = PoolOptions { memory: 4 << 20, folder: folder.path().to_owned(), ..PoolOptions::default() };
    let mut task = Task::new(&Pool::new(options), 0..GROUPS, &[]);
    (0..30_000).map(|key| key * 3).for_each(|key| task.insert(key, key.to_string()));
    for key in (0..30_000).map(|_| random.below(30_000) * 3) {
        assert_eq!(task.get(key).unwrap(), Some(key.to_string()));
    }
    let stats = task.state.stored.stats();
    assert!(stats.keys == 30_000 && stats.memory_bytes < 30_000 * 70, "{stats:?}");
    assert!(task.state.stored.tree.is_blank());
}

#[test]
fn a_map_is_read_from_its_runs_once_and_a_read_is_not_a_change() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(1 << 30, folder.path(), false), 0..GROUPS, &[]);
    let (maps, key, sort) = (task.maps, key_of(0), |at| SortKey::new().int(at));
    let mut random = Random(1, 0);
    let order: Vec<_> = (0..3_000).map(|_| random.below(500)).collect();
    for at in &order {
        maps.insert(&mut (&mut task.state.stored, group_of(0)), &key, &sort(*at), &at.to_string()).unwrap();
    }
    let expected: Vec<_> = BTreeSet::from_iter(order).into_iter().map(|at| (sort(at), at.to_string())).collect();
    assert_eq!(task.state.stored.stats().keys, expected.len() as u64);
    task.save();
    for _ in 0..5 {
        assert!(maps.scan(&mut (&mut task.state.stored, group_of(0)), &key, .., usize::MAX).unwrap() == expected);
    }
    assert_eq!(task.save().1, 0);
    let out = &mut (&mut task.state.stored, group_of(0));
    maps.insert(out, &key, &expected[1].0, &expected[1].1).unwrap();
    assert!(maps.remove(out, &key, &expected[0].0).unwrap());
    task.save();
    assert!(maps.scan(&mut (&mut task.state.stored, group_of(0)), &key, .., usize::MAX).unwrap() == expected[1..]);
    assert_eq!(task.state.stored.stats().keys, expected.len() as u64 - 1);
}

#[test]
fn a_batch_is_prefetched_only_after_lookups_of_values_that_are_not_decoded() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(1 << 30, folder.path(), false), 0..GROUPS, &[]);
    (0..2_000).for_each(|key| task.insert(key, key.to_string()));
    assert!(task.state.stored.should_prefetch());
    (1_900..2_100).for_each(|key| task.state.stored.prefetch(group_of(key), &key_of(key)));
    task.state.stored.finish_prefetch();
    assert!((0..100).all(|_| task.get(1_950).unwrap() == Some("1950".to_owned())));
    assert!(!task.state.stored.should_prefetch());
}

#[test]
fn large_new_values_count_before_a_checkpoint_encodes_them() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(400_000, folder.path(), false), 0..GROUPS, &[]);
    // These few keys would all stay decoded if they were small.
    (0..18).for_each(|key| task.insert(key, "v".repeat(60_000)));
    let stats = task.state.stored.stats();
    assert!(stats.keys == 18 && stats.disk_bytes > 300_000, "{stats:?}");
}

#[test]
fn frequent_keys_stay_cached_while_others_pass_through() {
    let folder = tempfile::tempdir().unwrap();
    let mut task = Task::new(&pool(400_000, folder.path(), false), 0..GROUPS, &[]);
    let (mut misses, mut peak) = (0, 0);
    for key in 0..30_000 {
        task.insert(1_000 + key, "rare".to_owned());
        let before = task.state.stored.stats().disk_reads;
        task.insert(key % 100, key.to_string());
        let after = task.state.stored.stats();
        misses += after.disk_reads - before;
        peak = peak.max(after.memory_bytes);
    }
    let stats = task.state.stored.stats();
    assert!(misses < 200 && stats.keys == 30_100 && peak < 400_000 * 3 / 2, "{misses} {peak} {stats:?}");
    assert!(stats.disk_bytes > 1 << 20, "{stats:?}");
}

const PIECE_BYTES: usize = 1_000;

/// A download, and the bytes that it awaits.
type Source = (Arc<Download>, Arc<Vec<u8>>);

/// Restores a task without any of its data.
fn downloading(pool: &Arc<Pool>, saved: &[SavedRun], wake: &Sender<()>) -> (Task, Vec<Source>) {
    let (mut task, mut sources) = (Task::new(pool, 0..GROUPS, &[]), Vec::new());
    let mut start = |(info, bytes): &(SegmentInfo, Arc<Vec<u8>>)| {
        let ends = (1..=info.bytes.div_ceil(PIECE_BYTES)).map(|piece| info.bytes.min(piece * PIECE_BYTES));
        let wake = wake.clone();
        let (segment, download) = Segment::download(pool, info, ends.collect(), move || _ = wake.send(())).unwrap();
        segment.set_saved(bytes.clone());
        sources.push((download, bytes.clone()));
        Arc::new(segment)
    };
    let runs = saved.iter().map(|(groups, keys, segments)| Run {
        segments: segments.iter().map(&mut start).collect(),
        groups: groups.clone(),
        keys: *keys,
    });
    task.state.stored.adopt(runs.collect(), Horizons::new());
    (task, sources)
}

/// Writes the pieces that readers need, or all others.
fn deliver(sources: &[Source], is_wanted: bool) {
    for (download, bytes) in sources {
        while let Some(piece) = download.claim(is_wanted) {
            download.write(piece, bytes.chunks(PIECE_BYTES).nth(piece).unwrap()).unwrap();
        }
    }
}

/// Returns a checkpoint of 5,000 keys.
fn checkpoint(folder: &Path) -> Vec<SavedRun> {
    let mut task = Task::new(&pool(1 << 30, folder, false), 0..GROUPS, &[]);
    (0..5_000).for_each(|key| task.insert(key, key.to_string()));
    task.save().0
}

#[test]
fn restored_values_are_preloaded_if_they_fit_and_replace_no_change() {
    let folder = tempfile::tempdir().unwrap();
    let saved = checkpoint(folder.path());
    for (memory, fits) in [(1 << 30, true), (400_000, false)] {
        let mut task = Task::new(&pool(memory, folder.path(), false), 0..GROUPS, &saved);
        task.insert(4_997, "changed".to_owned());
        task.values.remove(&mut (&mut task.state.stored, group_of(4_991)), &key_of(4_991)).unwrap();
        assert!((0..2_000).all(|key| task.get(key).unwrap() == Some(key.to_string())));
        assert_eq!(task.state.stored.caches().all(|cache| cache.records().is_complete), fits);
        let values = [4_991, 4_997, 4_999, 5_000].map(|key| task.get(key).unwrap());
        assert_eq!(values, [None, Some("changed".into()), Some("4999".into()), None]);
        assert_eq!(task.state.stored.stats().keys, 4_999);
    }
}

#[test]
fn a_task_reads_and_saves_before_its_download_ends() {
    let (folder, (wake, woken)) = (tempfile::tempdir().unwrap(), channel());
    let (saved, pool) = (checkpoint(folder.path()), pool(1 << 30, folder.path(), true));
    let (mut task, sources) = downloading(&pool, &saved, &wake);
    let total = task.state.stored.stats().download_bytes;
    assert_eq!(task.state.next_timer(TimeDomain::Event), None, "no segment has timers, so this reads nothing");
    let (runs, copied) = task.save();
    assert!(copied == 0 && runs.iter().flat_map(|run| &run.2).all(|(info, _)| Segment::open(&pool, info).is_none()));

    let (shared, is_done) = (&sources, &AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let needs_more = || !is_done.load(Ordering::Acquire);
            woken.iter().take_while(|()| needs_more()).for_each(|()| deliver(shared, true));
        });
        let values = [7, 4_000, 5_000].map(|key| task.get(key).ok());
        is_done.store(true, Ordering::Release);
        let _ = wake.send(());
        assert_eq!(values.map(Option::unwrap), [Some("7".into()), Some("4000".into()), None]);
    });
    assert!(task.state.stored.stats().download_bytes > total / 2);
    [true, false].into_iter().for_each(|is_wanted| deliver(&sources, is_wanted));
    assert!((0..5_000).all(|key| task.get(key).unwrap() == Some(key.to_string())));
    drop((task, sources));
    assert!(runs.iter().flat_map(|run| &run.2).all(|(info, _)| Segment::open(&pool, info).is_some()));
}

#[test]
fn a_prefetch_requests_all_keys_before_any_read_and_a_failed_download_is_an_error() {
    let (folder, (wake, _woken)) = (tempfile::tempdir().unwrap(), channel());
    let (saved, pool) = (checkpoint(folder.path()), pool(1 << 30, folder.path(), true));
    let (mut task, sources) = downloading(&pool, &saved, &wake);
    for (download, bytes) in &sources {
        // The index is in the last two pieces.
        download.request(bytes.len().saturating_sub(PIECE_BYTES)..bytes.len());
    }
    deliver(&sources, true);
    assert!(task.state.stored.should_prefetch());
    let mut keys = (0..10).map(|key| key * 499);
    keys.clone().for_each(|key| task.state.stored.prefetch(group_of(key), &key_of(key)));
    deliver(&sources, true);
    sources.iter().for_each(|(download, _)| download.fail(squall_types::Code::new(2941), "a file is missing"));
    assert!(keys.all(|key| task.get(key).unwrap() == Some(key.to_string())));
    let errors: Vec<_> =
        (0..5_000).filter_map(|key| task.get(key).map(|it| assert_eq!(it, Some(key.to_string()))).err()).collect();
    assert!(!errors.is_empty() && errors.iter().all(|error| error.code().number() == 2941));

    assert!(pool.allows_downloads());
    sources[0].0.report_damage();
    assert!(!pool.allows_downloads());
}

#[test]
fn a_damaged_file_is_an_error_and_is_not_opened_again() {
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(50_000, folder.path(), false);
    let mut task = Task::new(&pool, 0..GROUPS, &[]);
    (0..2_000).for_each(|key| task.insert(key, key.to_string()));
    let (runs, _) = task.save();
    let (info, _) = runs.iter().flat_map(|run| &run.2).rfind(|(info, _)| info.file.is_some()).unwrap();
    let path = pool.path(info.file.as_ref().unwrap());
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let results: Vec<_> = (0..2_000).map(|key| task.get(key).map(|it| assert_eq!(it, Some(key.to_string())))).collect();
    assert!(results.iter().any(|result| result.as_ref().is_err_and(|error| error.code().number() == 2315)));
    assert!(Segment::open(&pool, info).is_none());
}

#[test]
fn a_ttl_applies_to_earlier_writes_and_removing_it_revives_nothing() {
    let (mut store, key) = (Store::new(Pool::new(PoolOptions::default()), 1), |key| [Value::Int(key)]);
    let open = |store: &mut Store, ttl: Option<u64>, now: i64| {
        let table = ValueState::<i64>::open(store, "t", ttl.map(Duration::from_secs)).unwrap();
        store.set_now(Timestamp::from_millis(now * 1_000));
        table
    };
    for second in [100, 150] {
        open(&mut store, None, second).insert(&mut (&mut store, group_of(0)), &key(second), second).unwrap();
        store.seal().unwrap();
    }
    open(&mut store, Some(60), 160);
    let (table, out) = (open(&mut store, None, 500), &mut (&mut store, group_of(0)));
    assert_eq!([100, 150].map(|at| table.get(out, &key(at)).unwrap().copied()), [None, Some(150)]);
    open(&mut store, Some(60), 600);
    store.seal().unwrap();
    assert!(store.seal().unwrap().wait().unwrap().is_empty(), "expired entries are dropped without a write");
}

#[test]
fn sort_keys_have_the_order_of_their_values_and_read_back() {
    let mut values = vec![Value::Null, false.into(), true.into(), Timestamp::MIN.into(), Timestamp::MAX.into()];
    values.extend([i64::MIN, -1, 0, 255, i64::MAX].map(Value::Int));
    values.extend([f64::NEG_INFINITY, -1.5, -0.0, 0.0, 1e-300, f64::INFINITY, f64::NAN, -f64::NAN].map(Value::Float));
    let wide =
        ["-1.50000000000000000001", "-1.49999999999999999999", "-1.499999999999999999999", "1234567890123456789"];
    values.extend(wide.map(|text| Value::from(text.parse::<squall_types::Decimal>().unwrap())));
    values.extend(["", "\0", "\0\0", "\0a", "a", "a\0", "ab", "é"].map(Value::from));
    values.extend([&[][..], &[0], &[0, 255], &[255]].map(|bytes| Value::Bytes(bytes.into())));
    for items in [&values[..0], &values[..1], &values[..3], &values[20..23]].map(<[Value]>::to_vec) {
        let names = ["", "a", "b"].map(Into::into);
        values
            .extend([Value::Map(Arc::new(names.into_iter().zip(items.clone()).collect())), Value::List(items.into())]);
    }
    for (a, b) in values.iter().flat_map(|a| values.iter().map(move |b| (a, b))) {
        let [up, down] = [false, true].map(|it| move |value| SortKey::new().ordered(value, it, !it).int(7));
        assert_eq!(SortKey::new().value(a).cmp(&SortKey::new().value(b)), a.cmp(b), "{a:?} {b:?}");
        assert_eq!((up(a).cmp(&up(b)), down(a).cmp(&down(b))), (a.cmp(b), b.cmp(a)), "{a:?} {b:?}");
        let key = down(a).value(b);
        let mut reader = key.reader();
        assert_eq!((reader.ordered(true), reader.int(), reader.value()), (Some(a.clone()), Some(7), Some(b.clone())));
    }
}

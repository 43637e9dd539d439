//! Tests of the stored formats.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use squall_types::topology::{
    Checked, Component, Entry, Fields, Form, Grouping, Input, Kind, StreamDecl, Topology, key_groups_of_task,
};
use squall_types::{KeyGroup, StreamId, TaskId, codes};

use super::part::PART_BYTES;
use super::*;
use crate::store::{MemoryStore, Store, StoreError};

const GROUPS: u16 = 8;
const ID: CheckpointId = CheckpointId { lineage: Lineage::new(0xabc), generation: 2, number: 7 };

/// Returns a source `words` and a keyed bolt `count`, after `change` has edited the bolt.
pub(crate) fn topology(tasks: u32, change: impl FnOnce(&mut Component)) -> Checked {
    let (mut words, mut count) =
        (Component::new("words".into(), Kind::Spout), Component::new("count".into(), Kind::Bolt));
    let fields = Fields::new(["word"]);
    words.streams.push(StreamDecl::new(StreamId::default_stream(), fields.clone()));
    count.inputs.push(Input::new("words".into(), StreamId::default_stream(), Grouping::Fields(fields)));
    count.keeps.insert("counts".into(), Entry { key: Form::new("text"), value: Form::new("u64") });
    count.tasks = tasks;
    change(&mut count);
    Topology { key_groups: GROUPS, components: vec![words, count], ..Topology::new("words") }.validate().unwrap()
}

/// Returns the state of one key group. It is large enough that half of the groups do not fit inline in the manifest.
fn record(group: u16) -> Vec<u8> {
    vec![group as u8; 700 * usize::from(group)]
}

/// Uploads a checkpoint of `topology(2, ..)` that uses every field of the format.
pub(crate) async fn sample(store: &dyn Store, id: CheckpointId) -> Manifest {
    let split = SplitEntry { position: "42".to_owned(), event_time: Some(1_000), skip: 3, ..SplitEntry::default() };
    let splits = [("a.jsonl".to_owned(), split)].into();
    let mut tasks = vec![TaskEntry { component: "words".to_owned(), splits, ..TaskEntry::default() }];
    for index in 0..2 {
        let mut state = SectionWriter::new(id, TaskId::new(index + 2), SectionKind::State);
        key_groups_of_task(GROUPS, 2, index).for_each(|group| state.push(KeyGroup::new(group), &record(group)));
        let mut staged = SectionWriter::new(id, TaskId::new(index + 2), SectionKind::Staged);
        staged.push(KeyGroup::NONE, b"rows");
        let (state, staged) = (upload(store, state).await, upload(store, staged).await);
        let (component, watermark) = ("count".to_owned(), Some(900));
        tasks.push(TaskEntry { component, index, state, staged, watermark, ..TaskEntry::default() });
    }
    let manifest = Manifest::new(id, &topology(2, |_| {}), tasks);
    Manifest { topology_version: 1, taken_at_ms: 1_800_000_000_000, duration_ms: 12, ..manifest }
}

async fn upload(store: &dyn Store, writer: SectionWriter) -> Section {
    let (section, parts) = writer.finish();
    for part in parts {
        part.upload(store).await.unwrap();
    }
    section
}

async fn read_all(mut reader: SectionReader) -> Result<Vec<(u16, Vec<u8>)>, StoreError> {
    let mut records = Vec::new();
    while let Some((group, record)) = reader.next().await? {
        records.push((group.get(), record.to_vec()));
    }
    Ok(records)
}

/// Asserts that each of `tasks` tasks restores exactly its own key groups of the sample.
pub(crate) async fn assert_restores(store: &Arc<dyn Store>, manifest: &Manifest, tasks: u16) {
    let topology = topology(tasks.into(), |_| {});
    assert_eq!(manifest.check(&topology).unwrap(), Vec::<String>::new());
    assert_eq!(manifest.tasks_of("words")[0].splits["a.jsonl"].position, "42");
    for index in 0..tasks {
        let expected: Vec<_> = key_groups_of_task(GROUPS, tasks, index).map(|group| (group, record(group))).collect();
        let restored = read_all(manifest.read_state(store.clone(), &topology, 1, index)).await.unwrap();
        assert!(restored == expected, "task {index} of {tasks}");
    }
}

/// Returns a savepoint of the sample.
pub(crate) async fn savepoint() -> Vec<u8> {
    let (store, mut bytes) = (memory(), Vec::new());
    let checkpoint = sample(&*store, ID).await.write(&*store).await.unwrap();
    write_savepoint(store, None, &checkpoint, &mut bytes).await.unwrap();
    bytes
}

pub(crate) fn memory() -> Arc<dyn Store> {
    Arc::new(MemoryStore::default())
}

fn verify(savepoint: Vec<u8>) -> Result<Manifest, StoreError> {
    SavepointReader::new("savepoint".to_owned(), Box::new(std::io::Cursor::new(savepoint)))?.verify()
}

#[tokio::test]
async fn records_of_any_size_cross_the_boundaries_of_parts() {
    // The second record's header, and then the section itself, end exactly at a boundary or just past it.
    for sizes in [&[][..], &[0], &[PART_BYTES - 15, 9], &[PART_BYTES - 10], &[1, 5 * PART_BYTES + 1, 0, 20_000]] {
        let (store, mut writer) = (memory(), SectionWriter::new(ID, TaskId::new(1), SectionKind::State));
        let records: Vec<_> = (0..).zip(sizes).map(|(group, size)| (group, vec![group as u8 + 1; *size])).collect();
        for (group, record) in &records {
            writer.push(KeyGroup::new(*group), record);
            for part in writer.take_parts() {
                part.upload(&*store).await.unwrap();
            }
        }
        let section = upload(&*store, writer).await;
        assert!(read_all(SectionReader::new(store, &section)).await.unwrap() == records, "{sizes:?}");
    }
}

#[tokio::test]
async fn state_is_restored_at_any_task_count_and_small_state_writes_no_file() {
    let store = memory();
    let manifest = sample(&*store, ID).await;
    assert_eq!(store.list_files().await.unwrap(), ["0000000000000abc-7-2-state3-0"]);
    for tasks in [1, 2, 3, 8] {
        assert_restores(&store, &manifest, tasks).await;
    }
}

#[tokio::test]
async fn a_missing_damaged_or_exchanged_part_is_an_error() {
    let store = memory();
    let manifest = sample(&*store, ID).await;
    let name = store.list_files().await.unwrap().remove(0);
    let file = store.get_file(&name).await.unwrap().unwrap();
    let other = manifest.write(&*store).await.unwrap().manifest.parts[0].read_as_file(&*store).await.unwrap();
    let with_format = |format: u8| {
        let mut bytes = file[..file.len() - 8].to_vec();
        bytes[4] = format;
        bytes.extend(xxhash_rust::xxh3::xxh3_64(&bytes).to_le_bytes());
        Bytes::from(bytes)
    };
    for (content, expected) in [
        (None, "is missing"),
        (Some(Bytes::new()), "is damaged"),
        (Some(file.slice(1..)), "is damaged"),
        (Some(other), "does not match its manifest"),
        (Some(with_format(4)), "has format 4"),
        (Some(with_format(8)), "has format 8"),
    ] {
        match content {
            Some(content) => store.put_file(&name, content).await.unwrap(),
            None => store.delete_files(std::slice::from_ref(&name)).await.unwrap(),
        }
        let error =
            read_all(SectionReader::new(store.clone(), &manifest.tasks_of("count")[1].state)).await.unwrap_err();
        assert!(error.to_string().contains(&format!("{name} {expected}")), "{error}");
        assert_eq!((error.code(), error.is_permanent()), (codes::CHECKPOINT_DAMAGED, true));
    }
}

#[tokio::test]
async fn a_bolt_whose_state_no_longer_fits_is_named() {
    let mut manifest = sample(&*memory(), ID).await;
    let refusal = |manifest: &Manifest, topology: Checked| {
        let error = manifest.check(&topology).unwrap_err();
        assert_eq!(error.code(), codes::CHECKPOINT_INCOMPATIBLE);
        error.to_string().strip_prefix("bolt \"count\" cannot restore checkpoint 7: ").unwrap().to_owned()
    };
    let retype = |bolt: &mut Component| bolt.keeps.values_mut().for_each(|table| table.value = Form::new("f64"));
    assert_eq!(
        refusal(&manifest, topology(2, retype)),
        "its table \"counts\" holds text → u64, but it reads text → f64"
    );
    assert!(
        refusal(&manifest, topology(2, |bolt| bolt.inputs[0].grouping = Grouping::Shuffle)).contains("different key")
    );
    let strict = topology(2, |bolt| (bolt.state.version, bolt.state.reads_from) = (1, 1));
    assert!(refusal(&manifest, strict).contains("has version 0"));
    let regrouped = Topology { key_groups: 9, ..topology(2, |_| {}).into_topology() };
    assert!(refusal(&manifest, regrouped.validate().unwrap()).contains("8 key groups"));

    let migrating = topology(2, |bolt| {
        retype(bolt);
        bolt.state.version = 1;
    });
    assert!(manifest.check(&migrating).unwrap().is_empty());
    assert_eq!(manifest.check(&topology(2, |bolt| bolt.id = "renamed".into())).unwrap(), ["count"]);
    assert_eq!(manifest.added(&topology(2, |bolt| bolt.id = "renamed".into())), ["renamed"]);

    manifest.tasks[0].state = manifest.tasks[0].staged.clone();
    assert!(refusal(&manifest, topology(3, |_| {})).contains("needs 2 tasks, not 3"));
    assert!(manifest.check(&topology(2, |_| {})).is_ok());
}

#[tokio::test]
async fn a_view_gets_its_rows_back_and_never_blocks_a_restore() {
    let view =
        |tasks| topology(tasks, |bolt| _ = bolt.config.insert(squall_proto::live::VIEW_SETTING.into(), 1.into()));
    let (store, mut writer) = (memory(), SectionWriter::new(ID, TaskId::new(2), SectionKind::State));
    writer.push(KeyGroup::NONE, b"rows");
    let saved = TaskEntry { component: "count".to_owned(), state: upload(&*store, writer).await, ..Default::default() };
    let manifest = Manifest::new(ID, &view(1), vec![saved]);
    let mut rewired = view(1).into_topology();
    (rewired.components[0].id, rewired.components[1].inputs[0].from) = ("other".into(), "other".into());
    for (topology, records) in [(view(1), 1), (view(3), 1), (topology(1, |_| {}), 0), (rewired.validate().unwrap(), 0)]
    {
        assert!(manifest.check(&topology).unwrap().is_empty());
        assert_eq!(read_all(manifest.read_state(store.clone(), &topology, 1, 0)).await.unwrap().len(), records);
    }
    assert!(manifest.check(&topology(1, |bolt| bolt.id = "renamed".into())).unwrap().is_empty());
}

#[tokio::test]
async fn every_truncation_and_changed_byte_of_a_savepoint_or_head_is_detected() {
    let bytes = savepoint().await;
    assert!(verify(bytes.clone()).unwrap().tasks().iter().all(|task| task.staged.is_empty()));
    assert!(verify([&bytes[..], b"\n"].concat()).unwrap_err().to_string().contains("after its end"));
    // The middle of the manifest is one long run of inline state.
    for at in (0..bytes.len()).filter(|at| *at < 200 || *at > bytes.len() - 400 || at % 97 == 0) {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        for damaged in [changed, bytes[..at].to_vec()] {
            assert_eq!(verify(damaged).unwrap_err().code(), codes::CHECKPOINT_DAMAGED, "{at}");
        }
    }
    let head = Head::new(ID.lineage, "owner".to_owned()).encode().unwrap();
    for at in 0..head.len() {
        let mut changed = head.to_vec();
        changed[at] ^= 1;
        assert!(Head::decode(&changed).is_err() && Head::decode(&head[..at]).is_err(), "{at}");
    }
}

#[tokio::test]
async fn a_savepoint_in_several_attachments_needs_all_of_them() {
    let (bytes, folder) = (savepoint().await, tempfile::tempdir().unwrap());
    let path = |piece| folder.path().join(squall_types::cluster::checkpoint_files::savepoint_attachment(piece));
    for (number, piece) in bytes.chunks(bytes.len() / 3 + 1).enumerate() {
        std::fs::write(path(number), piece).unwrap();
    }
    let read = || SavepointReader::open(&path(0)).and_then(SavepointReader::verify);
    assert_eq!(read().unwrap().id, ID);
    std::fs::remove_file(path(2)).unwrap();
    assert_eq!(read().unwrap_err().code(), codes::CHECKPOINT_DAMAGED);
}

/// Files of format 1 must stay readable. Regenerate the golden files only for a format that has not been released.
#[tokio::test]
async fn format_1_matches_its_golden_files() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/checkpoint-1");
    let store = memory();
    let checkpoint = sample(&*store, ID).await.write(&*store).await.unwrap();
    let head = Head { generation: 2, token: 1 << 64 | 5, ..Head::new(ID.lineage, "owner".to_owned()) }.with(checkpoint);
    let names = store.list_files().await.unwrap();
    if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
        std::fs::create_dir_all(&folder).unwrap();
        for name in &names {
            std::fs::write(folder.join(name), store.get_file(name).await.unwrap().unwrap()).unwrap();
        }
        std::fs::write(folder.join("head"), head.encode().unwrap()).unwrap();
        std::fs::write(folder.join("savepoint"), savepoint().await).unwrap();
    }
    let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
    // The head holds the manifest's checksum, and the manifest those of all parts.
    assert_eq!(head.encode().unwrap(), read("head"));

    let golden = memory();
    for name in &names {
        golden.put_file(name, read(name).into()).await.unwrap();
    }
    let latest = Head::decode(&read("head")).unwrap().latest.unwrap();
    assert_restores(&golden, &Manifest::read(golden.clone(), &latest).await.unwrap(), 3).await;

    let imported = memory();
    let latest =
        SavepointReader::open(&folder.join("savepoint")).unwrap().import(&*imported, memory(), ID).await.unwrap();
    assert_restores(&imported, &Manifest::read(imported.clone(), &latest).await.unwrap(), 3).await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_content_behind_a_valid_checksum_is_refused(body: Vec<u8>) {
        prop_assert!(Head::decode(&envelope::seal(*b"SQCH", &body)).is_err());
        let framed = [&(body.len() as u32).to_le_bytes()[..], &body].concat();
        prop_assert!(verify(envelope::seal(*b"SQSP", &framed)).is_err());
        let mut writer = SectionWriter::new(ID, TaskId::new(1), SectionKind::State);
        writer.push(KeyGroup::NONE, b"record");
        prop_assert!(writer.finish_in_files().0.parts[0].decode(&envelope::seal(*b"SQCP", &body).into()).is_err());
    }

    #[test]
    fn a_file_name_identifies_its_checkpoint(lineage: u64, generation: u64, number: u64) {
        let id = CheckpointId { lineage: Lineage::new(lineage), generation, number };
        prop_assert_eq!(CheckpointId::of_file(&id.file_name("state1", 0)), Some(id));
        prop_assert_eq!(CheckpointId::of_file(&format!("hold-{number}-{generation}")), None);
    }
}

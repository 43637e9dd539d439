//! Tests of the store side of the protocol.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use squall_types::cluster::checkpoint_files::FIRST_VERSION_KEY;
use squall_types::{Code, codes};

use super::*;
use crate::checkpoint::format::tests::{assert_restores, memory, sample, savepoint, topology};
use crate::checkpoint::format::{CheckpointId, Head, Manifest};
use crate::store::{Cell, StoreError, StoreFuture, Swap};

/// A store that fails one write, either before or after applying it.
struct Faulty {
    inner: Arc<dyn Store>,
    /// Decreases by 2 with each write. The write that finds it at 0 fails without being applied, and the write that
    /// finds it at 1 fails after being applied.
    countdown: AtomicI64,
    limit: Option<u64>,
}

impl Faulty {
    fn new(countdown: i64, limit: Option<u64>) -> Arc<Self> {
        Arc::new(Self { inner: memory(), countdown: countdown.into(), limit })
    }

    fn write<'a, T: Send + 'a>(&'a self, write: impl FnOnce() -> StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        let countdown = self.countdown.fetch_sub(2, Ordering::Relaxed);
        let applied = (countdown != 0).then(write);
        Box::pin(async move {
            let result = futures_util::future::OptionFuture::from(applied).await;
            result.filter(|_| countdown != 1).unwrap_or_else(|| Err(StoreError::unavailable("injected")))
        })
    }
}

impl Store for Faulty {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.inner.get(key)
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        self.write(|| self.inner.swap(key, expected, value))
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.write(|| self.inner.put_file(name, data))
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        self.inner.get_file(name)
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        self.inner.list_files()
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.write(|| self.inner.delete_files(names))
    }

    fn checkpoint_size_limit(&self) -> Option<u64> {
        self.limit
    }
}

async fn claim(storage: &Storage, token: u128) -> Result<Claim, ClaimError> {
    storage.claim(&topology(2, |_| {}), token).await
}

async fn refusal(storage: &Storage) -> (Code, String) {
    let Err(ClaimError::Store(error)) = claim(storage, 0).await else { panic!("the claim was not refused") };
    assert!(error.is_permanent(), "{error}");
    (error.code(), error.to_string())
}

/// Commits the next checkpoint as topology version `version`, and deletes old files.
async fn commit(storage: &Storage, claim: &mut Claim, version: u64) -> Result<(), ClaimError> {
    let mut manifest = sample(&**storage.store(), claim.next_id()).await;
    manifest.topology_version = version;
    claim.commit(&manifest).await?;
    Ok(claim.delete_old_files().await?)
}

/// Returns the number and generation of each checkpoint that has files.
async fn stored(storage: &Storage) -> Vec<(u64, u64)> {
    let names = storage.store().list_files().await.unwrap();
    let ids = names.iter().filter_map(|name| CheckpointId::of_file(name));
    ids.map(|id| (id.number, id.generation)).collect::<BTreeSet<_>>().into_iter().collect()
}

async fn head(storage: &Storage) -> Head {
    Head::read(&**storage.store()).await.unwrap().unwrap().1
}

fn external(home: Arc<dyn Store>, store: &Arc<dyn Store>, url: &str, take_over: bool) -> Storage {
    let external = External { store: store.clone(), url: url.to_owned(), owner: None, take_over };
    Storage::new(home).with_setup(Setup { external: Some(external), ..Setup::default() })
}

async fn savepoint_setup(folder: &tempfile::TempDir) -> Setup {
    let path = folder.path().join("savepoint");
    std::fs::write(&path, savepoint().await).unwrap();
    Setup { savepoint: Some(path), ..Setup::default() }
}

#[tokio::test]
async fn a_replaced_coordinator_can_neither_commit_nor_delete_what_is_in_use() {
    let storage = Storage::new(memory());
    let mut old = claim(&storage, 5).await.unwrap();
    assert!(old.restored().is_none());
    commit(&storage, &mut old, 1).await.unwrap();
    assert!(matches!(claim(&storage, 4).await, Err(ClaimError::Superseded)));

    let mut new = claim(&storage, 5).await.unwrap();
    assert_eq!((new.generation(), new.restored().unwrap().id.number), (2, 1));
    let pending = sample(&**storage.store(), new.next_id()).await;
    old.delete_old_files().await.unwrap();
    assert!(matches!(commit(&storage, &mut old, 1).await, Err(ClaimError::Superseded)));
    assert!(matches!(old.set_at_rest(true).await, Err(ClaimError::Superseded)));
    new.commit(&pending).await.unwrap();
    old.delete_old_files().await.unwrap();
    new.delete_old_files().await.unwrap();
    assert_eq!(stored(&storage).await, [(1, 1), (2, 2)]);
    assert_restores(storage.store(), claim(&storage, 6).await.unwrap().restored().unwrap(), 3).await;
}

#[tokio::test]
async fn two_checkpoints_are_retained_besides_pinned_and_held_ones() {
    let storage = Storage::new(memory());
    let mut claim = claim(&storage, 0).await.unwrap();
    for version in [1, 1, 2, 2] {
        commit(&storage, &mut claim, version).await.unwrap();
    }
    let third = head(&storage).await.previous.unwrap();
    let hold = Hold::take(storage.store().clone(), &third).await.unwrap().unwrap();
    storage.store().put_file("hold-4-1", Bytes::new()).await.unwrap();
    for _ in 0..2 {
        commit(&storage, &mut claim, 2).await.unwrap();
    }
    assert_eq!(stored(&storage).await, [(2, 1), (3, 1), (5, 1), (6, 1)], "the hold on 4 has expired");
    hold.release().await.unwrap();
    assert!(Hold::take(storage.store().clone(), &third).await.unwrap().is_none());
    claim.delete_old_files().await.unwrap();
    assert_eq!(stored(&storage).await, [(2, 1), (5, 1), (6, 1)]);
    assert!(storage.store().list_files().await.unwrap().iter().all(|name| !name.starts_with("hold")));
}

#[tokio::test]
async fn generations_that_never_commit_leave_no_files_behind() {
    let storage = Storage::new(memory());
    commit(&storage, &mut claim(&storage, 0).await.unwrap(), 1).await.unwrap();
    for _ in 0..3 {
        sample(&**storage.store(), claim(&storage, 0).await.unwrap().next_id()).await;
    }
    assert_eq!(stored(&storage).await, [(1, 1), (2, 4)]);
}

#[tokio::test]
async fn any_write_may_fail_or_lose_its_answer() {
    let folder = tempfile::tempdir().unwrap();
    let setup = savepoint_setup(&folder).await;
    for countdown in 0.. {
        let store = Faulty::new(countdown, None);
        let storage = Storage::new(store.clone()).with_setup(setup.clone());
        let mut claimed = match claim(&storage, 0).await {
            Ok(claimed) => claimed,
            Err(_) => claim(&storage, 0).await.unwrap(),
        };
        assert_restores(&store.inner, claimed.restored().unwrap(), 3).await;
        for _ in 0..2 {
            let manifest = sample(&*store.inner, claimed.next_id()).await;
            if claimed.commit(&manifest).await.is_err() {
                claimed.commit(&manifest).await.unwrap();
            }
        }
        if claimed.set_at_rest(true).await.is_err() {
            claimed.set_at_rest(true).await.unwrap();
        }
        let head = head(&storage).await;
        let numbers: Vec<_> = head.retained().map(|checkpoint| checkpoint.id.number).collect();
        assert_eq!((numbers, head.at_rest), (vec![9, 8], true), "fault {countdown}");
        if store.countdown.load(Ordering::Relaxed) >= 0 {
            return assert!(countdown > 20, "only {countdown} faults were injected");
        }
    }
}

#[tokio::test]
async fn a_savepoint_starts_a_new_lineage_once_and_never_replaces_checkpoints() {
    let folder = tempfile::tempdir().unwrap();
    let setup = savepoint_setup(&folder).await;
    let storage = Storage::new(memory()).with_setup(setup.clone());
    let mut first = claim(&storage, 0).await.unwrap();
    assert!(first.is_at_rest() && first.lineage() != head(&storage).await.origin.unwrap().lineage);
    commit(&storage, &mut first, 1).await.unwrap();
    assert_eq!(claim(&storage, 0).await.unwrap().restored().unwrap().id.number, 8);

    let used = Storage::new(memory());
    commit(&used, &mut claim(&used, 0).await.unwrap(), 1).await.unwrap();
    assert_eq!(refusal(&used.with_setup(setup.clone())).await.0, codes::CHECKPOINT_STORE_MISMATCH);

    // The fourth write is the first file of the import.
    let interrupted = Storage::new(Faulty::new(6, None));
    assert!(claim(&interrupted.clone().with_setup(setup), 0).await.is_err());
    assert!(refusal(&interrupted).await.1.contains("import of a savepoint did not finish"));
}

#[tokio::test]
async fn a_claim_that_refuses_unmatched_state_leaves_it_in_place() {
    let lenient = Storage::new(memory());
    let strict = lenient.clone().with_setup(Setup { refuses_unmatched: true, ..Setup::default() });
    commit(&strict, &mut claim(&strict, 0).await.unwrap(), 1).await.unwrap();
    let mut first = claim(&strict, 0).await.unwrap();
    first.set_at_rest(true).await.unwrap();

    let renamed = topology(2, |count| count.id = "total".into());
    let Err(error) = strict.claim(&renamed, 0).await else { panic!("the claim was not refused") };
    assert!(error.to_string().contains("\"count\", which the topology lacks; pass --drop-unmatched"), "{error}");
    assert!(claim(&strict, 0).await.unwrap().restored().is_some());
    assert!(lenient.claim(&renamed, 0).await.is_ok());
}

#[tokio::test]
async fn an_external_store_is_never_adopted_moved_or_emptied_silently() {
    let (bucket, home) = (memory(), memory());
    let first = external(home.clone(), &bucket, "s3://b/a", true);
    let mut owner = claim(&first, 9).await.unwrap();
    commit(&first, &mut owner, 1).await.unwrap();

    assert!(refusal(&external(memory(), &bucket, "s3://b/a", false)).await.1.contains("of another topology"));
    assert!(refusal(&Storage::new(home.clone())).await.1.contains("are in s3://b/a"));
    assert_eq!(refusal(&external(home, &memory(), "s3://b/a", false)).await.0, codes::CHECKPOINT_DAMAGED);
    let headless = memory();
    sample(&*headless, owner.next_id()).await;
    assert!(refusal(&external(memory(), &headless, "s3://b/c", true)).await.1.contains("no list of them"));
    commit(&first, &mut owner, 1).await.unwrap();

    let second = claim(&external(memory(), &bucket, "s3://b/a", true), 1).await.unwrap();
    assert_eq!((second.lineage(), second.restored().unwrap().id.number), (owner.lineage(), 2));
    assert!(matches!(commit(&first, &mut owner, 1).await, Err(ClaimError::Superseded)));
    assert!(refusal(&first).await.1.contains("has taken over"));
}

#[tokio::test]
async fn a_missing_manifest_stops_recovery_and_a_fresh_claim_starts_over() {
    let storage = Storage::new(memory());
    let mut old = claim(&storage, 0).await.unwrap();
    commit(&storage, &mut old, 1).await.unwrap();
    let mut names = storage.store().list_files().await.unwrap();
    names.retain(|name| name.contains("manifest"));
    storage.store().delete_files(&names).await.unwrap();
    assert_eq!(refusal(&storage).await.0, codes::CHECKPOINT_DAMAGED);
    assert_eq!(storage.latest(&topology(2, |_| {})).await.unwrap_err().code(), codes::CHECKPOINT_DAMAGED);

    let fresh = storage.claim_fresh(&topology(2, |_| {}), 0).await.unwrap();
    assert!(fresh.restored().is_none() && fresh.lineage() != old.lineage() && fresh.generation() > old.generation());
    assert_eq!(stored(&storage).await, []);
}

#[tokio::test]
async fn status_warns_before_a_checkpoint_is_refused_for_its_size() {
    let bytes = Manifest::bytes(&sample(&*memory(), claim(&Storage::new(memory()), 0).await.unwrap().next_id()).await);
    for (limit, commits, warns) in [(2 * bytes, true, false), (bytes, true, true), (bytes - 1, false, false)] {
        let storage = Storage::new(Faulty::new(-1, Some(limit)));
        let mut claim = claim(&storage, 0).await.unwrap();
        match commit(&storage, &mut claim, 1).await {
            Err(ClaimError::Store(error)) => assert!(!commits && error.code() == codes::CHECKPOINT_STORE_FULL),
            result => assert!(commits && result.is_ok()),
        }
        assert_eq!(claim.size_warning().map(|issue| issue.code), warns.then_some(codes::CHECKPOINT_NEAR_LIMIT));
    }
}

#[tokio::test]
async fn a_sink_can_be_removed_only_after_it_has_committed_its_output() {
    let (storage, renamed) = (Storage::new(memory()), topology(2, |bolt| bolt.id = "renamed".into()));
    let mut old = claim(&storage, 0).await.unwrap();
    // Version 0 is a local run.
    for version in [0, 1] {
        commit(&storage, &mut old, version).await.unwrap();
        assert_eq!(storage.latest(&renamed).await.unwrap_err().code(), codes::CHECKPOINT_INCOMPATIBLE);
        assert!(matches!(storage.claim(&renamed, 0).await, Err(ClaimError::Store(_))));
    }

    old.set_at_rest(true).await.expect("a refused claim does not fence the old version");
    assert!(storage.latest(&renamed).await.unwrap().is_some());
    assert!(storage.claim(&renamed, 0).await.is_ok());
}

#[tokio::test]
async fn a_cluster_keeps_the_output_of_a_removed_sink_until_the_sink_returns() {
    let storage = Storage::new(memory()).keeping_output();
    let (with, without) = (topology(2, |_| {}), topology(2, |bolt| bolt.id = "renamed".into()));
    commit(&storage, &mut claim(&storage, 0).await.unwrap(), 0).await.unwrap();
    // The second generation restores a checkpoint that lacks the sink.
    for _ in 0..2 {
        let mut claim = storage.claim(&without, 0).await.unwrap();
        for _ in 0..3 {
            claim.commit(&Manifest::new(claim.next_id(), &without, Vec::new())).await.unwrap();
        }
        claim.delete_old_files().await.unwrap();
        assert!(claim.resumed().is_empty() && claim.kept_warning().unwrap().cause.contains("of checkpoint 1,"));
    }
    assert!(stored(&storage).await.contains(&(1, 1)));

    let mut claim = storage.claim(&with, 0).await.unwrap();
    assert!(claim.kept_warning().is_none());
    assert!(claim.resumed().iter().any(|(number, task)| *number == 1 && !task.staged.is_empty()));
    claim.commit(&Manifest::new(claim.next_id(), &with, Vec::new())).await.unwrap();
    claim.delete_old_files().await.unwrap();
    assert!(head(&storage).await.kept.is_empty() && !stored(&storage).await.contains(&(1, 1)));
}

#[tokio::test]
async fn checkpoints_from_before_the_first_version_are_never_restored() {
    let folder = tempfile::tempdir().unwrap();
    let home = memory();
    let storage = Storage::new(home.clone()).with_setup(savepoint_setup(&folder).await);
    let mut old = claim(&storage, 0).await.unwrap();
    commit(&storage, &mut old, 2).await.unwrap();
    home.swap(FIRST_VERSION_KEY, None, "3".into()).await.unwrap();
    assert_eq!(storage.latest(&topology(2, |_| {})).await.unwrap(), None);

    let mut new = claim(&storage, 0).await.unwrap();
    assert!(new.restored().is_none() && new.lineage() != old.lineage());
    assert_eq!(stored(&storage).await, []);
    assert!(matches!(old.set_at_rest(true).await, Err(ClaimError::Superseded)));
    commit(&storage, &mut new, 3).await.unwrap();
    assert_eq!(claim(&storage, 0).await.unwrap().restored().unwrap().topology_version, 3);
}

#[tokio::test]
async fn the_checkpoints_of_another_topology_are_not_discarded_as_outdated() {
    let (bucket, home) = (memory(), memory());
    let owner = external(memory(), &bucket, "s3://b/a", false);
    commit(&owner, &mut claim(&owner, 0).await.unwrap(), 1).await.unwrap();
    home.swap(FIRST_VERSION_KEY, None, "3".into()).await.unwrap();
    assert_eq!(refusal(&external(home, &bucket, "s3://b/a", true)).await.0, codes::CHECKPOINT_STORE_MISMATCH);
    assert_eq!(stored(&owner).await, [(1, 1)]);
}

#[tokio::test]
async fn a_fresh_claim_deletes_the_old_lineage_from_an_external_store() {
    let storage = external(memory(), &memory(), "s3://b/a", false);
    commit(&storage, &mut claim(&storage, 0).await.unwrap(), 1).await.unwrap();
    storage.claim_fresh(&topology(2, |_| {}), 0).await.unwrap();
    assert_eq!(stored(&storage).await, []);
}

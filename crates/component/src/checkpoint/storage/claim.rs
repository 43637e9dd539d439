//! A coordinator's exclusive right to commit checkpoints.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;

use squall_types::cluster::checkpoint_files::{HEAD_KEY, SHADOW_KEY};
use squall_types::setting::Setting;
use squall_types::topology::Checked;
use squall_types::{Code, codes};

use super::shared::SharedFiles;
use super::{HeadStart, Storage, hold, open, shadow};
use crate::checkpoint::format::{
    Checkpoint, CheckpointId, Head, KeptOutput, Lineage, Manifest, ShadowEntry, TaskEntry, damaged,
};
use crate::health::Issue;
use crate::store::{Store, StoreError, Swap};

/// The share of the store's size limit at which status warns.
const WARNING_PERCENT: u64 = 60;
/// The maximum number of checkpoints that are kept for the output of removed sinks.
const MAX_KEPT: usize = 2;
/// The topology setting with the number of a checkpoint whose kept output is discarded.
const DISCARD_OUTPUT: Setting<u64> = Setting::new("squall.discard_output");
/// The error code for output that is kept for a removed sink.
const OUTPUT_KEPT: Code = Code::new(2948);

/// An operation on the head failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClaimError {
    /// A newer coordinator has claimed the checkpoints.
    #[error("a newer coordinator has claimed the topology's checkpoints")]
    Superseded,
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ClaimError {
    /// Returns `true` if retrying cannot help.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Superseded => true,
            Self::Store(error) => error.is_permanent(),
        }
    }
}

/// The right to commit the checkpoints of one generation. It ends when the next generation is claimed.
pub struct Claim {
    store: Arc<dyn Store>,
    /// The topology's own store, which has the head of a shadow.
    home: Arc<dyn Store>,
    /// The newest head that is known to be stored. `version` is the version of its cell.
    head: Head,
    version: u64,
    /// Whether the last swap of the head may have succeeded although its response was lost.
    in_doubt: bool,
    restored: Option<Manifest>,
    /// The kept output of removed sinks that the topology has added back, with the number of the checkpoint that holds
    /// it.
    resumed: Vec<(u64, TaskEntry)>,
    shared: SharedFiles,
    head_start: Option<HeadStart>,
    /// Set if the generation is a round of a shadow. `restored` is then the running version's checkpoint.
    round: Option<ShadowEntry>,
}

impl Storage {
    /// Begins the next generation, after which older coordinators cannot commit. Each success has its own generation.
    ///
    /// # Errors
    /// Returns [`ClaimError::Superseded`] if the current coordinator has a higher `token`. Also fails if the store
    /// fails, or the latest checkpoint is damaged or does not fit `topology`.
    pub async fn claim(&self, topology: &Checked, token: u128) -> Result<Claim, ClaimError> {
        self.claim_lineage(topology, token, None).await
    }

    /// Like [`claim`](Self::claim), but discards all checkpoints and begins a new lineage.
    ///
    /// An update from a version without checkpoints uses it, because that version's state is the newer one.
    ///
    /// # Errors
    /// Fails like [`claim`](Self::claim).
    pub async fn claim_fresh(&self, topology: &Checked, token: u128) -> Result<Claim, ClaimError> {
        let before = self.open(topology).await?.1.lineage;
        let claim = self.claim_lineage(topology, token, Some(Lineage::new(open::random()?))).await?;
        self.delete_lineages(|lineage| lineage == before).await?;
        Ok(claim)
    }

    /// Returns the manifest that a claim would restore, and changes nothing.
    ///
    /// # Errors
    /// Fails if the store fails, or the latest checkpoint is damaged or does not fit `topology`.
    pub async fn latest(&self, topology: &Checked) -> Result<Option<Manifest>, StoreError> {
        let first_version = self.read_first_version().await?;
        loop {
            let head = Head::read(&**self.store()).await?.filter(|(_, head)| !open::is_outdated(head, first_version));
            let Some((_, Head { latest: Some(latest), at_rest, .. })) = head else {
                return Ok(None);
            };
            match Manifest::read(self.store().clone(), &latest).await {
                Ok(manifest) => {
                    manifest.check(topology)?;
                    if !at_rest {
                        manifest.check_staged(topology)?;
                    }
                    return Ok(Some(manifest));
                }
                // Retry, because a running coordinator has replaced the checkpoint meanwhile, and may have deleted its
                // manifest.
                Err(_) if self.read_latest().await?.as_ref() != Some(&latest) => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_latest(&self) -> Result<Option<Checkpoint>, StoreError> {
        Ok(Head::read(&**self.store()).await?.and_then(|(_, head)| head.latest))
    }

    async fn claim_lineage(&self, topology: &Checked, token: u128, new: Option<Lineage>) -> Result<Claim, ClaimError> {
        let (store, mut is_first_attempt) = (self.store().clone(), true);
        loop {
            let (version, head) = self.open(topology).await?;
            if head.token > token {
                return Err(ClaimError::Superseded);
            }
            let generation = head.generation + 1;
            let head = match new {
                Some(lineage) => Head { former_owners: head.former_owners, ..Head::new(lineage, head.owner) },
                None => head,
            };
            let head = Head { generation, token, ..head };
            let kept = head.kept.iter().filter(|kept| Some(&kept.checkpoint) != head.latest.as_ref()).count();
            let needs_sinks = !(head.at_rest || self.keeps_output && kept < MAX_KEPT);
            // Check for removed sinks before claiming, because the claim would fence an old version that is still
            // committing their output. Only the first attempt checks, since the delay could let a running coordinator
            // win the swap every time.
            let mut preview = None;
            if let Some(latest) = head.latest.as_ref().filter(|_| is_first_attempt && needs_sinks) {
                // Ignore a failed read, because it is repeated after the swap.
                preview = Manifest::read(store.clone(), latest).await.ok();
                preview.iter().try_for_each(|manifest| manifest.check_staged(topology))?;
            }
            is_first_attempt = false;
            let Swap::Stored(version) = store.swap(HEAD_KEY, Some(version), head.encode()?).await? else { continue };
            let mut restored = None;
            if let Some(latest) = &head.latest {
                let manifest = match preview {
                    Some(manifest) => manifest,
                    None => Manifest::read(store.clone(), latest).await?,
                };
                if needs_sinks {
                    manifest.check_staged(topology)?;
                }

                let is_expected = manifest.precedes_rebuild(topology);
                for component in manifest.check(topology)?.into_iter().filter(|_| !is_expected) {
                    if self.setup.refuses_unmatched {
                        return Err(unmatched(&component).into());
                    }
                    tracing::warn!(component, "dropping the saved state of a component that no longer exists");
                }
                for component in manifest.added(topology).into_iter().filter(|_| !is_expected) {
                    tracing::warn!(component, "the checkpoint lacks this component, so it starts with empty state");
                }
                restored = Some(manifest);
            }
            let has_failed = head.latest.as_ref().map_or(0, |latest| latest.id.generation) + 1 < generation;
            let mut claim = Claim::new(self, (version, head), restored);
            claim.keep_output(topology).await?;
            // Delete old files here too, or the uploads of generations that never commit would fill the store.
            if has_failed && let Err(error) = claim.delete_old_files().await {
                tracing::warn!(%error, "cannot delete the files of failed checkpoints");
            }
            return Ok(claim);
        }
    }
}

fn unmatched(component: &str) -> StoreError {
    let message = format!(
        "the checkpoint has state for {component:?}, which the topology lacks; pass --drop-unmatched to discard it"
    );
    StoreError::permanent(message).with_code(codes::CHECKPOINT_INCOMPATIBLE)
}

impl Claim {
    fn new(storage: &Storage, (version, head): (u64, Head), restored: Option<Manifest>) -> Self {
        Self {
            store: storage.store().clone(),
            home: storage.home.clone(),
            head,
            version,
            in_doubt: false,
            restored,
            resumed: Vec::new(),
            shared: SharedFiles::default(),
            head_start: None,
            round: None,
        }
    }

    pub(super) fn of_round(
        storage: &Storage,
        head: (u64, Head),
        target: Manifest,
        head_start: Option<HeadStart>,
        round: ShadowEntry,
    ) -> Self {
        Self { head_start, round: Some(round), ..Self::new(storage, head, Some(target)) }
    }

    /// Lets a rebuild continue from the work of the shadow of `version`, if there is any.
    ///
    /// # Errors
    /// Fails if the store fails, or the shadow's checkpoint is damaged.
    pub async fn take_head_start(
        &mut self,
        storage: &Storage,
        topology: &Checked,
        version: u64,
    ) -> Result<(), StoreError> {
        if let Some(restored) = &self.restored {
            self.head_start = storage.head_start(topology, version, restored).await?;
        }
        Ok(())
    }

    /// Returns the work that a shadow has done for the generation's rebuild.
    pub fn head_start(&self) -> Option<&HeadStart> {
        self.head_start.as_ref()
    }

    /// Describes the generation, if it is a round of a shadow.
    pub fn round(&self) -> Option<&ShadowEntry> {
        self.round.as_ref()
    }

    /// Keeps the running version from deleting the checkpoints that a round reads, for as long as it is polled.
    pub fn keep_holding(&self) -> impl Future<Output = Infallible> + Send + use<> {
        let store = self.store.clone();
        let round = self.round.clone();
        async move {
            match round {
                Some(round) => shadow::keep_holding(store, round).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Returns the claimed generation.
    pub fn generation(&self) -> u64 {
        self.head.generation
    }

    /// Returns the lineage of the checkpoints.
    pub fn lineage(&self) -> Lineage {
        self.head.lineage
    }

    /// Returns the manifest that the generation starts from, or `None` if it starts with empty state.
    pub fn restored(&self) -> Option<&Manifest> {
        self.restored.as_ref()
    }

    /// Returns the newest committed checkpoint.
    pub fn latest(&self) -> Option<&Checkpoint> {
        self.head.latest.as_ref()
    }

    /// Returns `true` if sinks have committed all output of the latest checkpoint.
    pub fn is_at_rest(&self) -> bool {
        self.head.at_rest
    }

    /// Returns the ID of the checkpoint after the latest.
    pub fn next_id(&self) -> CheckpointId {
        // Stamps and file names order checkpoints by their numbers, so those continue after the shadow's.
        let shadow = self.head_start.as_ref().map_or(0, |it| it.manifest.id.number);
        let number = self.latest().map_or(0, |latest| latest.id.number).max(shadow) + 1;
        CheckpointId { lineage: self.lineage(), generation: self.generation(), number }
    }

    /// Commits a checkpoint whose parts are all uploaded. After an error, retry with the same manifest.
    ///
    /// # Errors
    /// Fails if the claim has ended, the store fails, or the checkpoint exceeds the store's size limit. Unless the
    /// error is permanent, the checkpoint may have committed.
    pub async fn commit(&mut self, manifest: &Manifest) -> Result<(), ClaimError> {
        let (id, next) = (manifest.id, self.next_id());
        let is_latest = |head: &Head| head.latest.as_ref().is_some_and(|latest| latest.id == id);
        if is_latest(&self.head) {
            return Ok(());
        }
        if (id.lineage, id.generation) != (next.lineage, next.generation) || id.number < next.number {
            return Err(StoreError::permanent(format_args!("cannot commit {id:?}; expected {next:?}")).into());
        }
        check_size(&*self.store, manifest)?;
        let checkpoint = manifest.write(&*self.store).await?;
        self.shared.record(&self.head, manifest);
        self.update(|head| (!is_latest(head)).then(|| head.with(checkpoint.clone()).without_delivered(manifest))).await
    }

    /// Records whether the sources have stopped at the latest checkpoint and sinks have committed its output.
    ///
    /// # Errors
    /// Fails if the claim has ended or the store fails.
    pub async fn set_at_rest(&mut self, at_rest: bool) -> Result<(), ClaimError> {
        self.update(|head| (head.at_rest != at_rest).then(|| Head { at_rest, ..head.clone() })).await
    }

    /// Deletes the files that no retained or held checkpoint needs. It is safe even after the claim has ended.
    ///
    /// The next call deletes whatever a failed call leaves behind.
    pub fn delete_old_files(&self) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
        let store = self.store.clone();
        let head = self.head.clone();
        let shared = self.shared.clone();
        let home = self.round.is_none().then(|| self.home.clone());

        async move {
            let mut listed = store.list_files().await?;
            shared.find_lost(&store, &head, &listed).await?;

            let mut names = Vec::new();

            match home {
                Some(home) => names = shadow::leftovers(&*home, &store, &shared, &listed).await?,
                // The holds are those of the running version's checkpoints.
                None => listed.retain(|name| CheckpointId::of_file(name).is_some()),
            }
            names.extend(shared.spare(&store, &head, hold::unused_files(&head, listed, hold::now_ms())).await?);
            if names.is_empty() { Ok(()) } else { store.delete_files(&names).await }
        }
    }

    /// Returns the highest checkpoint number among the missing run files, or 0 if no file is missing. Clean-up reports a
    /// file as missing if it is still needed but is not in the store.
    pub fn newest_lost(&self) -> u64 {
        self.shared.newest_lost()
    }

    /// Returns the number of files that the last clean-up has found in the store.
    pub fn stored_files(&self) -> usize {
        self.shared.stored_files()
    }

    /// Returns the store's [`early_interval`](Store::early_interval).
    pub fn early_interval(&self) -> Option<std::time::Duration> {
        self.store.early_interval()
    }

    /// Returns the store's [`least_interval`](Store::least_interval).
    pub fn least_interval(&self) -> std::time::Duration {
        self.store.least_interval()
    }

    /// Returns a warning if the latest checkpoint is close to the store's size limit.
    pub fn size_warning(&self) -> Option<Issue> {
        let (bytes, limit) = (self.latest()?.bytes, self.store.checkpoint_size_limit()?);
        (bytes >= limit / 100 * WARNING_PERCENT).then(|| {
            let (size, limit) = (mebibytes(bytes), mebibytes(limit));
            let cause = format!("checkpoints have grown to {size} MiB, and their store allows {limit} MiB");
            StoreError::unavailable(cause).with_code(codes::CHECKPOINT_NEAR_LIMIT).issue()
        })
    }

    /// Returns the kept output that this generation's sinks must commit first, each with its checkpoint's number.
    pub fn resumed(&self) -> &[(u64, TaskEntry)] {
        &self.resumed
    }

    /// Returns a warning if output is kept for a sink that the topology lacks.
    pub fn kept_warning(&self) -> Option<Issue> {
        let is_resumed = |sink: &String| self.resumed.iter().any(|(_, task)| task.component == *sink);
        let (sink, number) =
            self.head.kept.iter().find_map(|kept| {
                Some((kept.sinks.iter().find(|sink| !is_resumed(sink))?, kept.checkpoint.id.number))
            })?;
        Some(Issue {
            code: OUTPUT_KEPT,
            cause: format!(
                "sink {sink:?} was removed and may not have committed its output of checkpoint {number}, which is kept"
            ),
            next_step: "update the topology to a version with this sink, which commits the output; to discard it, update \
                        with --set squall.discard_output=CHECKPOINT",
        })
    }

    /// Retains the restored checkpoint if it holds output of removed sinks. Also reads the kept output of sinks that
    /// have been added back.
    async fn keep_output(&mut self, topology: &Checked) -> Result<(), ClaimError> {
        let uncommitted = self.restored.as_ref().filter(|_| !self.head.at_rest);
        let sinks = uncommitted.map_or_default(|manifest| manifest.removed_sinks(topology));
        let mut kept = self.head.kept.clone();
        if let Some(checkpoint) = self.head.latest.clone() {
            kept.retain(|kept| kept.checkpoint != checkpoint);
            kept.extend((!sinks.is_empty()).then_some(KeptOutput { checkpoint, sinks }));
        }
        let discarded = DISCARD_OUTPUT.get(&topology.topology().config);
        kept.retain(|kept| Some(kept.checkpoint.id.number) != discarded);
        self.update(|head| (head.kept != kept).then(|| Head { kept: kept.clone(), ..head.clone() })).await?;
        for KeptOutput { checkpoint, mut sinks } in kept {
            sinks.retain(|sink| topology.index_of_stored(sink).is_some());
            if !sinks.is_empty() {
                let manifest = Manifest::read(self.store.clone(), &checkpoint).await?;
                let tasks = manifest.tasks().iter().filter(|task| sinks.contains(&task.component));
                self.resumed.extend(tasks.map(|task| (checkpoint.id.number, task.clone())));
            }
        }
        Ok(())
    }

    /// Applies `change` to the stored head by compare-and-swap, and repeats until `change` returns `None`.
    async fn update(&mut self, change: impl Fn(&Head) -> Option<Head>) -> Result<(), ClaimError> {
        let (store, key) = match self.round {
            Some(_) => (self.home.clone(), SHADOW_KEY),
            None => (self.store.clone(), HEAD_KEY),
        };

        loop {
            if self.in_doubt {
                let cell = store.get(key).await?.ok_or_else(|| damaged("the list of checkpoints was deleted"))?;
                if cell.value.is_empty() && self.round.is_some() {
                    return Err(ClaimError::Superseded);
                }
                let version = cell.version;
                let head = Head::decode(&cell.value)?;
                if (head.lineage, head.generation) != (self.lineage(), self.generation()) {
                    return Err(ClaimError::Superseded);
                }
                (self.version, self.head, self.in_doubt) = (version, head, false);
            }
            let Some(head) = change(&self.head) else { return Ok(()) };
            self.in_doubt = true;
            if let Swap::Stored(version) = store.swap(key, Some(self.version), head.encode()?).await? {
                (self.version, self.head, self.in_doubt) = (version, head, false);
            }
        }
    }
}

/// Refuses a checkpoint that exceeds the store's size limit.
pub(super) fn check_size(store: &dyn Store, manifest: &Manifest) -> Result<(), StoreError> {
    let Some(limit) = store.checkpoint_size_limit().filter(|limit| manifest.bytes() > *limit) else { return Ok(()) };
    let (number, size, limit) = (manifest.id.number, mebibytes(manifest.bytes()), mebibytes(limit));
    let message = format!("checkpoint {number} has {size} MiB, but its store allows {limit} MiB");
    Err(StoreError::permanent(message).with_code(codes::CHECKPOINT_STORE_FULL))
}

fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

//! Disaster recovery on a stopped master: starts a new cluster epoch from a backup or from a surviving disk.
//!
//! Invariants: all checks run before the first write; the data is replaced atomically; the new Raft id, epoch,
//! revisions and assignments cannot collide with earlier ones; recovery is refused while other members have a leader.

mod disk;
mod error;
mod import;
mod others;

use std::path::PathBuf;

use squall_control::{Counts, Line, NewEpoch, RaftMember, RecoveryKind, State, Supported};
use squall_daemon::SealingKey;
use squall_raft::store::recovery_batch;
use squall_raft::{Member, Members};
use squall_types::cluster::{BlobId, ClusterId, Epoch, MasterName, RaftId, Revision, Term, UnixMillis, UserName};

use crate::config::MasterConfig;
use crate::env::Env;
use crate::key_file::KeyFile;
use crate::node::Secured;
use disk::{OfflineDisk, packages};
pub use error::OfflineError;
pub use import::{CheckpointFolder, Import};
pub use others::{Answers, Other};

/// A recovery operation on a stopped master.
pub struct Offline<'a> {
    /// The master's configuration.
    pub config: &'a MasterConfig,
    /// The TLS configuration for calls to other masters.
    pub secured: &'a Secured,
    /// The clock, network and disks.
    pub env: &'a Env,
    /// The user that runs the operation, if known.
    pub actor: Option<UserName>,
    /// The origin to record in the event.
    pub origin: Line,
}

/// The result of starting a new cluster epoch on a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochStarted {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's new epoch.
    pub epoch: Epoch,
    /// The state's revision.
    pub revision: Revision,
    /// The name of the only master.
    pub name: MasterName,
    /// The master's advertised address.
    pub address: String,
    /// The time of the last command that was preserved.
    pub known_until: UnixMillis,
    /// The numbers of topologies, workers and other objects.
    pub counts: Counts,
    /// The packages that the cluster lists and this disk lacks.
    pub missing: Vec<BlobId>,
    /// The path of the copy of the old log.
    pub kept: Option<PathBuf>,
}

/// A preview of a recovery from this disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's epoch.
    pub epoch: Epoch,
    /// The master that owns the disk.
    pub name: MasterName,
    /// The last entry of the log. A recovery preserves all entries.
    pub last: Revision,
    /// The last entry that the disk knows to be committed.
    pub committed: Revision,
    /// The newest term on the disk.
    pub term: Term,
    /// The time of the last command in the log.
    pub known_until: UnixMillis,
    /// The numbers of topologies, workers and other objects.
    pub counts: Counts,
    /// The packages that the cluster lists and this disk lacks.
    pub missing: Vec<BlobId>,
    /// The other members, which a recovery removes from the cluster.
    pub others: Vec<Other>,
}

/// The treatment of the secrets in a backup.
pub enum Secrets {
    /// Keeps them, with this recovery key or else the one in the data directory.
    Keep(Option<SealingKey>),
    /// Drops them, because their key is lost.
    Discard,
}

impl Offline<'_> {
    /// Creates a cluster of one from a backup, on a disk without a cluster.
    ///
    /// # Errors
    /// Fails if the backup cannot be read, if the disk has a cluster, is in use or is damaged, or if the cluster has a
    /// leader.
    pub async fn restore(&self, backup: &[u8], secrets: Secrets) -> Result<EpochStarted, OfflineError> {
        let mut state = State::decode(backup, Supported::newest()).map_err(OfflineError::NotABackup)?;
        let key = self.choose_key(&mut state, secrets)?;

        let there = disk::existing(self)?;
        if let Some(there) = &there {
            there.is_empty(self)?;
        }
        let others = others::of(&state, &self.address(), &self.config.masters);
        let answers = self.ask(others).await;
        others::require_no_leader(state.cluster(), &answers)?;
        let disk = there.map_or_else(|| disk::create(self), Ok)?;
        self.write_key(key)?;

        let voters = state.members().iter().map(|(id, it)| Member {
            id: *id,
            name: it.membership.name.clone(),
            address: it.membership.address.to_string(),
        });
        let (members, latest_epoch) = (Members::of_voters(voters), others::latest(&answers));
        self.begin(Found { disk, members, term: Term::new(1), state, latest_epoch }, RecoveryKind::Restored).await
    }

    /// Returns the key of a backup's secrets, or removes them from its state.
    fn choose_key(&self, state: &mut State, secrets: Secrets) -> Result<Option<SealingKey>, OfflineError> {
        let key = match secrets {
            Secrets::Keep(key) => key.or_else(|| KeyFile::new(&self.config.data_dir).read()),
            Secrets::Discard => {
                state.discard_secrets();
                None
            }
        };

        let key = key.filter(|key| state.secret_key().is_none_or(|id| id.0 == key.id()));
        if key.is_none() && state.sealed_values() > 0 {
            return Err(OfflineError::NeedsRecoveryKey { secrets: state.sealed_values() });
        }
        Ok(key)
    }

    fn write_key(&self, key: Option<SealingKey>) -> Result<(), OfflineError> {
        let file = KeyFile::new(&self.config.data_dir);
        let written = key.iter().try_for_each(|key| file.write(key));
        written.map_err(|source| OfflineError::CreateDir { data_dir: file.path(), source })
    }

    /// Previews a recovery, and changes nothing.
    ///
    /// # Errors
    /// Fails if the disk has no cluster, is in use or is damaged, or if the other members have a leader.
    pub async fn survey(&self) -> Result<Survey, OfflineError> {
        Ok(self.look().await?.1)
    }

    /// Creates a cluster of one from this disk's data, and keeps a copy of the old log.
    ///
    /// # Errors
    /// Fails as [`survey`](Self::survey) does, or if the disk cannot be written.
    pub async fn recover(&self) -> Result<EpochStarted, OfflineError> {
        let (found, _) = self.look().await?;
        let kept = found.disk.back_up(self)?;
        let mut begun = self.begin(found, RecoveryKind::Recovered).await?;
        begun.kept = Some(kept);
        Ok(begun)
    }

    async fn look(&self) -> Result<(Found, Survey), OfflineError> {
        let nothing = || OfflineError::NothingToRecover { data_dir: self.config.data_dir.clone() };
        let disk = disk::existing(self)?.ok_or_else(nothing)?;
        let (replayed, state) = disk.replayed()?.ok_or_else(nothing)?;
        let others = others::of(&state, &self.address(), &[]);
        let answers = self.ask(others).await;
        others::require_no_leader(state.cluster(), &answers)?;
        let survey = Survey {
            cluster: state.cluster(),
            epoch: state.epoch(),
            name: self.name(),
            last: replayed.last,
            committed: replayed.committed,
            term: replayed.term,
            known_until: state.now(),
            counts: state.counts(),
            missing: packages(self, &state).await?.missing,
            others: others::members(&state, &self.name(), &answers),
        };
        let latest_epoch = others::latest(&answers);
        Ok((Found { disk, members: replayed.members, term: replayed.term, state, latest_epoch }, survey))
    }

    /// Replaces the disk's log with the initial state of the new epoch.
    async fn begin(&self, found: Found, by: RecoveryKind) -> Result<EpochStarted, OfflineError> {
        let Found { disk, members: before, term, state, latest_epoch } = found;
        let (name, address) = (self.name(), self.address());
        let id = RaftId::new(self.env.random.number() | 1).expect("an odd number is not 0");
        let packages = packages(self, &state).await?;
        let known_until = state.now();
        let new_epoch = NewEpoch {
            by,
            at: self.env.clock.now(),
            random: u128::from_le_bytes(self.env.random.bytes()),
            actor: self.actor.clone(),
            origin: self.origin.clone(),
            master: (id, RaftMember { name: name.clone(), address: Line::lossy(&address), voter: true }),
            packages: packages.here,
            latest_epoch,
        };
        let state = state.into_new_epoch(new_epoch);
        let identity = squall_raft::Identity { name: name.clone(), id, cluster: Some(state.cluster()) };
        let members = before.replaced_by(Member { id, name: name.clone(), address: address.clone() });
        disk.write(&recovery_batch(identity, members, state.encode(), state.revision(), term))?;
        Ok(EpochStarted {
            cluster: state.cluster(),
            epoch: state.epoch(),
            revision: state.revision(),
            name,
            address,
            known_until,
            counts: state.counts(),
            missing: packages.missing,
            kept: None,
        })
    }

    async fn ask(&self, addresses: Vec<String>) -> Vec<others::Answer> {
        others::ask(self, addresses).await
    }

    fn name(&self) -> MasterName {
        self.config.called(self.config.listen)
    }

    fn address(&self) -> String {
        self.config.advertised(self.config.listen).to_string()
    }
}

/// A disk, and the state from which the new epoch starts.
struct Found {
    disk: OfflineDisk,
    members: Members,
    term: Term,
    state: State,
    /// The latest epoch that other masters know.
    latest_epoch: Epoch,
}

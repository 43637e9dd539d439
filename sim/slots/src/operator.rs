//! A simulated operator that requests changes to the cluster. A rejected request is retried later or dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_control::{Command, Options, Rebalance, RollbackReason, Stage, State, Submit, Target, Upgrade, UpgradeStep};
use squall_types::cluster::{BlobId, RaftId, Step, TopologyName, WorkerName};
use squall_types::topology::Checked;

use crate::masters::Masters;

/// The defect of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Its processes keep crashing.
    Crashes,
    /// Its source rejects every record.
    Rejects,
    /// Its sink commits nothing.
    Stalls,
    /// Its sink cannot connect.
    Mistyped,
}

impl Flaw {
    const ALL: [Self; 4] = [Self::Crashes, Self::Rejects, Self::Stalls, Self::Mistyped];

    /// Returns the defect of a package, if it has one.
    pub fn of(package: BlobId) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.package() == package)
    }

    const fn package(self) -> BlobId {
        BlobId::from_bytes([0xCC + self as u8; 32])
    }
}

/// An operator and its topology.
pub struct Operator {
    pub name: TopologyName,
    /// Whether new versions are pipelines, which must open before they commit a checkpoint.
    pub submits_pipelines: bool,
    checked: Checked,
    /// The number of packages created so far.
    packages: u8,
}

impl Operator {
    /// Submits the topology.
    pub fn new(checked: &Checked, masters: &mut Masters) -> Self {
        let mut operator = Self {
            name: "oracle".parse().expect("legal"),
            submits_pipelines: false,
            checked: checked.clone(),
            packages: 0,
        };
        Flaw::ALL.into_iter().for_each(|flaw| store(masters, flaw.package()));
        let submit = Submit { update: false, ..operator.next_version(masters) };
        assert!(masters.apply(Command::Submit(Box::new(submit))), "the first submission was refused");
        operator
    }

    /// Returns a submission of the same topology with a new package.
    fn next_version(&mut self, masters: &mut Masters) -> Submit {
        self.packages += 1;
        let package = BlobId::from_bytes([self.packages; 32]);
        store(masters, package);

        let mut description = self.checked.describe();
        if self.submits_pipelines {
            squall_control::Origin::default().add_to(&mut description);
        }
        Submit {
            name: self.name.clone(),
            description: Arc::from(description.to_string()),
            package: Some(package),
            config: BTreeMap::new(),
            options: Options::default(),
            inactive: false,
            update: true,
        }
    }

    /// Gives each component of the next version one to four tasks. The random number `which` selects the counts.
    pub fn rescale(&mut self, mut which: u64) {
        let mut topology = self.checked.topology().clone();
        for component in &mut topology.components {
            component.tasks = 1 + u32::try_from(which % 4).unwrap_or(0);
            component.parallelism = component.tasks.min(2);
            which /= 4;
        }
        self.checked = topology.validate().expect("there are more key groups than tasks");
    }

    /// Drains or undrains a worker.
    pub fn drain(&self, masters: &mut Masters, worker: &WorkerName, drains: bool) {
        let worker = worker.clone();
        masters.apply(if drains { Command::Drain(worker) } else { Command::Undrain(worker) });
    }

    /// Activates or deactivates the topology.
    pub fn activate(&self, masters: &mut Masters, active: bool) {
        let name = self.name.clone();
        masters.apply(if active { Command::Activate(name) } else { Command::Deactivate(name) });
    }

    /// Requests an even spread.
    pub fn spread(&self, masters: &mut Masters) {
        self.rebalance(masters, BTreeMap::new(), true);
    }

    /// Changes the parallelism. The random number `which` selects the change.
    pub fn reshape(&self, masters: &mut Masters, which: u64) {
        let mut rest = which;
        let mut executors = |tasks: u32| {
            let digit = rest % u64::from(tasks);
            rest /= u64::from(tasks);
            1 + u32::try_from(digit).unwrap_or(0)
        };
        let parallelism = self.checked.components().iter().map(|it| (it.id.clone(), executors(it.tasks))).collect();
        self.rebalance(masters, parallelism, false);
    }

    fn rebalance(&self, masters: &mut Masters, parallelism: BTreeMap<squall_types::ComponentId, u32>, evenly: bool) {
        let rebalance = Rebalance { name: self.name.clone(), parallelism, max_slots: None, evenly };
        masters.apply(Command::Rebalance(rebalance));
    }

    /// Starts an upgrade with this standby period, optionally to a version with a defect.
    pub fn upgrade(&mut self, masters: &mut Masters, flaw: Option<Flaw>, standby_period: Duration) {
        if masters.state().standby(&self.name).is_some() {
            return;
        }
        let mut submit = self.next_version(masters);
        if let Some(flaw) = flaw {
            submit.package = Some(flaw.package());
        }
        masters.upgrade(Upgrade {
            name: self.name.clone(),
            to: Target::Submitted(submit),
            assignment: None,
            standby_period,
        });
    }

    /// Rolls back the upgrade in progress.
    pub fn roll_back(&self, masters: &mut Masters) {
        if let Some(since) = masters.state().standby(&self.name).map(squall_control::StandbyVersion::since) {
            let to = UpgradeStep::Undo(RollbackReason::Manual);
            masters.apply(Command::StepUpgrade { name: self.name.clone(), since, to });
        }
    }

    /// Returns the current step of the topology's migration or upgrade.
    pub fn moment(&self, state: &State) -> Option<Moment> {
        let moves = state.migration(&self.name).map(|change| Moment::Move(change.step));
        moves.or_else(|| state.standby(&self.name).map(|standby| Moment::Upgrade(standby.stage())))
    }
}

/// A step of a migration, or a stage of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Move(Step),
    Upgrade(Stage),
}

fn store(masters: &mut Masters, id: BlobId) {
    let held_by: BTreeSet<RaftId> = RaftId::new(1).into_iter().collect();
    masters.apply(Command::StoreBlob { id, size: 1, held_by });
}

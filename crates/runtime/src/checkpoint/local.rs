//! Runs a generation of a whole topology in one process.

use std::time::Duration;

use futures_util::future::BoxFuture;
use squall_component::checkpoint::{CheckpointError, Generation, Participant, Report};
use squall_component::program::{Program, ProgramExt as _, StartError, StartErrorExt as _};
use squall_types::ComponentId;
use tokio::sync::mpsc;

use super::{Coordinator, CoordinatorHandle, Ended, claim};
use crate::slot::{Options, Slot};

/// One generation of a local run: a slot that is connected directly to its coordinator.
pub struct LocalRun {
    /// The running topology. Drain it after [`ended`](Self::ended) succeeds, and kill it otherwise.
    pub slot: Slot,
    /// The handle to the coordinator.
    pub coordinator: CoordinatorHandle,
    /// Takes checkpoints until the generation ends. The topology does not run until this is polled.
    pub ended: BoxFuture<'static, Result<Ended, CheckpointError>>,
    participant: Participant,
}

impl LocalRun {
    /// A local run fails after this many consecutive rollbacks without a new checkpoint.
    pub const MAX_ROLLBACKS: u32 = 3;

    /// Restores the newest checkpoint from the program's store. The run continues for `linger` after its input ends.
    ///
    /// # Errors
    /// Fails if the topology cannot use checkpoints, the checkpoint cannot be restored, or a component cannot start.
    pub async fn start(program: &Program, options: &Options, linger: Duration) -> Result<Self, StartError> {
        program.check_checkpoints()?;
        let (storage, topology) = (program.checkpoint_storage(), program.topology());
        // A state directory is locked, so all local runs can use the same token.
        let claim = claim(&storage, topology, 0)
            .await
            .map_err(|error| StartError::of_topology(format!("{error}; {}", error.next_step()), Some(error.code())))?;
        let participant = Participant::new(storage.store().clone(), Generation::of(&claim));
        let slot = Slot::start(&program.clone().with_participant(participant.clone()), options).await?;
        let (commands, received) = mpsc::channel(1);
        let (reports, sent) = mpsc::channel(1);
        let (numbered, inbox) = mpsc::channel(16);
        let coordinator = Coordinator::new(claim, topology, vec![commands], inbox);
        let (handle, serving) = (coordinator.handle(), participant.clone());
        let ended = Box::pin(async move {
            let relay = async {
                tokio::join!(serving.serve(received, reports), relay(sent, &numbered, linger));
                std::future::pending().await
            };
            tokio::select! {
                biased;
                ended = coordinator.run() => ended,
                never = relay => never,
            }
        });
        Ok(Self { slot, coordinator: handle, ended, participant })
    }

    /// Returns the number of the restored checkpoint, or 0.
    pub fn restored(&self) -> u64 {
        self.participant.generation().manifest.as_ref().map_or(0, |manifest| manifest.id.number)
    }

    /// Returns the component whose task has ended the generation, if one has.
    pub fn failed_component(&self) -> Option<ComponentId> {
        self.participant.failure()?.0.clone()
    }
}

/// Reports that the only participant is ready, and passes on its reports. The end of input is delayed by `linger`.
async fn relay(mut reports: mpsc::Receiver<Report>, coordinator: &mpsc::Sender<(usize, Report)>, linger: Duration) {
    let (mut next, mut finishes_at) = (Some(Report::Ready), None);
    while let Some(report) = next {
        if coordinator.send((0, report)).await.is_err() {
            return;
        }
        next = loop {
            let timer = futures_util::future::OptionFuture::from(finishes_at.map(tokio::time::sleep_until));
            tokio::select! {
                biased;
                report = reports.recv() => match report {
                    Some(Report::Finished) if !linger.is_zero() => finishes_at = Some(tokio::time::Instant::now() + linger),
                    report => break report,
                },
                Some(()) = timer => break finishes_at.take().map(|_| Report::Finished),
            }
        };
    }
}

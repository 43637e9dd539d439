//! Rebalances a Storm jar as Storm does: its spouts pause first, because the JVMs that lose a task restart.

use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::duration;
use squall_types::topology::Topology;
use squall_types::topology::settings::STORM_JAR;

use super::update::{activate, deactivate};
use crate::client::Session;
use crate::client::wait::{self, WaitArgs};
use crate::commands::topologies::RebalanceArgs;
use crate::error::CliError;
use crate::output::write_stderr;

/// The pause of a topology whose tuples do not time out. Its message timeout is longer than [`LONGEST_TIMEOUT`].
const DEFAULT_PAUSE: Duration = Duration::from_secs(30);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(86_400);
/// The time that a slot has to begin its restart. The slots of a jar that an earlier release submitted never do.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Requests a rebalance. If the topology is an active jar, pauses it first, and returns after the move.
pub async fn send(
    args: &RebalanceArgs,
    wait: &WaitArgs,
    session: &mut Session,
) -> Result<v1::RebalanceResponse, CliError> {
    match Paused::begin(args, session).await? {
        Some(paused) => paused.rebalance(args, wait, session).await,
        None => args.send(session).await,
    }
}

/// A jar whose spouts have been paused, and its placement at that time.
struct Paused(v1::Topology);

impl Paused {
    /// Pauses an active jar, and waits while its bolts finish their work. Returns `None` for any other topology.
    async fn begin(args: &RebalanceArgs, session: &mut Session) -> Result<Option<Self>, CliError> {
        let current = match get(&args.name, session).await {
            Ok(current) => current,
            // The rebalance itself reports the refusal.
            Err(CliError::Refused(_)) => return Ok(None),
            Err(error) => return Err(error),
        };

        let Ok(topology) = serde_json::from_str::<Topology>(&current.description) else { return Ok(None) };
        let is_active = current.summary.as_ref().is_some_and(|it| it.state() == v1::TopologyState::Active);
        let has_tasks = |(name, executors): &(String, u32)| {
            topology.components.iter().any(|it| it.id.as_str() == name && it.tasks >= *executors)
        };
        // The masters refuse more executors than tasks, which needs no pause.
        if !STORM_JAR.is_set(&topology.config) || !is_active || !args.parallelism.iter().all(has_tasks) {
            return Ok(None);
        }

        let pause = match args.pause {
            Some(seconds) => Duration::from_secs(seconds.into()),
            None if topology.message_timeout > LONGEST_TIMEOUT => DEFAULT_PAUSE,
            None => topology.message_timeout,
        };
        deactivate(&args.name, session).await?;
        write_stderr(&format!(
            "pausing {0} for {1}, which -w sets; if this command is interrupted, run `squall activate {0}`\n",
            args.name,
            duration::format(pause)
        ));

        // No metric shows the rows that a bolt has acked but writes only on its next tick, so the pause is never cut short.
        tokio::time::sleep(pause).await;
        Ok(Some(Self(current)))
    }

    /// Moves the executors, and resumes the spouts even if that fails.
    async fn rebalance(
        self,
        args: &RebalanceArgs,
        wait: &WaitArgs,
        session: &mut Session,
    ) -> Result<v1::RebalanceResponse, CliError> {
        let answer = self.migrate(args, &WaitArgs::of(wait.patience(Duration::ZERO)), session).await;
        activate(&args.name, session).await?;
        answer
    }

    async fn migrate(
        &self,
        args: &RebalanceArgs,
        wait: &WaitArgs,
        session: &mut Session,
    ) -> Result<v1::RebalanceResponse, CliError> {
        let answer = args.send(session).await?;
        wait::settled(session, wait, &args.name, answer.version).await?;

        // A slot restarts only after the migration. Tuples that reached it before that would be lost.
        let deadline = tokio::time::Instant::now() + RESTART_TIMEOUT;
        while self.has_stale_slot(&get(&args.name, session).await?) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        wait::settled(session, wait, &args.name, answer.version).await?;
        Ok(answer)
    }

    /// Returns `true` if a slot has lost an executor, and still has the same process.
    fn has_stale_slot(&self, now: &v1::Topology) -> bool {
        let has_lost = |slot: &v1::SlotStatus| {
            self.0.executors.iter().any(|executor| executor.slot == slot.slot && !now.executors.contains(executor))
        };
        let is_same_process = |slot: &v1::SlotStatus| {
            now.slots.iter().any(|it| it.slot == slot.slot && it.incarnation == slot.incarnation)
        };
        self.0.slots.iter().any(|slot| has_lost(slot) && is_same_process(slot))
    }
}

async fn get(name: &str, session: &mut Session) -> Result<v1::Topology, CliError> {
    let request = &v1::GetTopologyRequest { name: name.to_owned() };
    let call = |link| async move { TopologiesClient::new(link).get(request.clone()).await };
    session.client.ask(call).await
}

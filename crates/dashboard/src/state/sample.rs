//! Reads the backend's state once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use squall_proto::live::{declared_name, reaches_sink};
use squall_proto::v1;
use squall_types::codes;
use squall_types::rejected::KEEPING;
use squall_types::topology::{Checked, Topology};
use tonic::{Request, Response};

use super::details::Details;
use crate::backend::{Backend, Channel, Credentials, LocalRun};
use crate::failure::Failure;

/// Only a leader has metrics. Without one, the rest of the sample does not wait for longer than this.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of topologies that are read at once.
const CONCURRENCY: usize = 32;

/// The backend's responses at one moment. Only `summaries`, `slots` and `workers` are read while nobody is watching.
#[derive(Default)]
pub(super) struct Sample {
    pub summaries: Vec<v1::TopologySummary>,
    pub slots: Vec<v1::SlotStats>,
    pub status: v1::StatusResponse,
    pub workers: Vec<v1::Worker>,
    pub masters: Vec<v1::Master>,
    pub topologies: Vec<Arc<v1::Topology>>,
    /// The topologies that this sample has read. The others come from the cache.
    pub refreshed: BTreeSet<String>,
}

impl Sample {
    /// Takes a sample. It is complete if there is a `viewer`, and quotes no rows if `hides_rows` is set.
    pub async fn take(
        backend: &Backend,
        viewer: Option<&Credentials>,
        hides_rows: bool,
        details: &mut Details,
    ) -> Result<Self, Failure> {
        let gateway = match backend {
            Backend::Cluster(gateway) => gateway,
            Backend::Local(run) => return Ok(Self::local(&**run)),
        };
        let credentials = gateway.own_credentials().or_else(|| viewer.cloned());
        let credentials = credentials.ok_or_else(|| Failure::unavailable("the master is not ready"))?;
        let channel = backend.channel(&Credentials { hides_rows, ..credentials })?;
        let sample =
            if viewer.is_some() { Self::complete(&channel, details).await } else { Self::metrics(&channel).await };
        // All viewers share the result, so one viewer's revoked token must not sign the others out.
        sample.map_err(|it| if matches!(it.status, 401 | 403) { Failure::unavailable(&it.cause) } else { it })
    }

    /// Returns the metrics of all slots except those of standby versions, which have the same components and tasks.
    pub fn current_slots(&self) -> Vec<v1::SlotStats> {
        let standby = self.topologies.iter().filter_map(|it| it.beside.as_ref()).flat_map(|it| &it.executors);
        let standby: Vec<_> = standby.filter_map(|executor| executor.slot.as_ref()).collect();
        let is_current = |stats: &&v1::SlotStats| stats.slot.as_ref().is_none_or(|slot| !standby.contains(&slot));
        self.slots.iter().filter(is_current).cloned().collect()
    }

    async fn metrics(channel: &Channel) -> Result<Self, Failure> {
        let summaries = channel.topologies().list(v1::ListTopologiesRequest {}).await?.into_inner().topologies;
        let slots = if summaries.is_empty() { Vec::new() } else { stats(channel).await };
        let workers = channel.cluster().workers(v1::WorkersRequest {}).await?.into_inner().workers;
        Ok(Self { summaries, slots, workers, ..Self::default() })
    }

    async fn complete(channel: &Channel, details: &mut Details) -> Result<Self, Failure> {
        let (slots, listed, status, workers, masters) = tokio::join!(
            stats(channel),
            async { channel.topologies().list(v1::ListTopologiesRequest {}).await.map(Response::into_inner) },
            async { channel.cluster().status(v1::StatusRequest {}).await.map(Response::into_inner) },
            async { channel.cluster().workers(v1::WorkersRequest {}).await.map(Response::into_inner) },
            async { channel.cluster().masters(v1::MastersRequest {}).await.map(Response::into_inner) },
        );
        let mut listed = listed?.topologies;
        let mut status = status?;

        let due = details.due(&listed, &slots);
        let mut read = topologies(channel, due.clone()).await?;
        // A topology can be removed between the two calls.
        listed.retain(|it| !due.contains(&it.name) || read.contains_key(&it.name));
        read.values_mut().filter_map(|it| it.scaling.as_mut()).chain(&mut status.scaling).for_each(hide_keys);

        let refreshed = read.keys().cloned().collect();
        let topologies = details.update(&listed, &slots, read);
        let summaries = topologies.iter().filter_map(|it| it.summary.clone()).collect();
        Ok(Self {
            summaries,
            slots,
            status,
            workers: workers?.workers,
            masters: masters?.masters,
            topologies,
            refreshed,
        })
    }

    fn local(run: &dyn LocalRun) -> Self {
        let mut topology = run.topology();
        let Some(mut summary) = topology.summary.take() else {
            let status = v1::StatusResponse { health: v1::Health::Green.into(), ..v1::StatusResponse::default() };
            return Self { status, ..Self::default() };
        };
        let slots: Vec<_> =
            run.stats().map(|it| v1::SlotStats { topology: summary.name.clone(), ..it }).into_iter().collect();
        let components = slots.iter().flat_map(|slot| &slot.components);
        let checked = serde_json::from_str::<Topology>(&topology.description).ok().and_then(|it| it.validate().ok());
        topology.concerns = components.flat_map(|it| concerns(&summary.name, checked.as_ref(), it)).collect();
        topology.concerns.sort_by_key(|concern| -concern.health);
        let without_issues = if slots.is_empty() { v1::Health::Unspecified } else { v1::Health::Green };
        summary.health = topology.concerns.first().map_or(without_issues.into(), |worst| worst.health);
        let status = v1::StatusResponse {
            health: summary.health,
            concerns: topology.concerns.clone(),
            topologies: 1,
            executors: summary.executors,
            executors_placed: summary.executors,
            ..v1::StatusResponse::default()
        };
        topology.summary = Some(summary.clone());
        let refreshed = [summary.name.clone()].into();
        Self {
            summaries: vec![summary],
            slots,
            status,
            topologies: vec![topology.into()],
            refreshed,
            ..Self::default()
        }
    }
}

/// Removes the names of hot keys. They are the topology's data, and only `squall why` shows them.
fn hide_keys(v1::Scaling { topology, advice, .. }: &mut v1::Scaling) {
    for advice in advice.iter_mut().filter(|it| it.limit() == v1::ScalingLimit::HotKey) {
        advice.limit_text = format!(
            "one task has too much of the work; group by a finer key, or aggregate in two steps. \
             `squall why {topology}` shows its share, and names a hot key for the operate role"
        );
    }
}

/// Returns the metrics of all slots, or none if the leader does not answer.
async fn stats(channel: &Channel) -> Vec<v1::SlotStats> {
    let mut request = Request::new(v1::StatsRequest::default());
    request.set_timeout(STATS_TIMEOUT);
    channel.topologies().stats(request).await.map_or_default(|it| it.into_inner().slots)
}

/// Reads the topologies that still exist.
async fn topologies(channel: &Channel, names: BTreeSet<String>) -> Result<BTreeMap<String, v1::Topology>, Failure> {
    let get = |name: String| {
        let mut client = channel.topologies();
        async move { client.get(v1::GetTopologyRequest { name: name.clone() }).await.map(|it| (name, it.into_inner())) }
    };
    let results: Vec<_> = stream::iter(names).map(get).buffered(CONCURRENCY).collect().await;
    let found = results.into_iter().filter(|it| !it.as_ref().is_err_and(|error| error.code() == tonic::Code::NotFound));
    Ok(found.collect::<Result<_, _>>()?)
}

/// Returns the health issues of a component in a local run, as a master would.
fn concerns(topology: &str, checked: Option<&Checked>, component: &v1::ComponentStats) -> Vec<v1::Concern> {
    let id = component.component.as_str();
    let name = checked.map_or(id, |checked| declared_name(checked, id));
    let issues = component.issues.iter().map(|issue| issue.concern(topology, name));
    let rejected = checked.and_then(|checked| lost_rejects(checked, component));
    problem(topology, name, component).into_iter().chain(issues).chain(rejected).collect()
}

fn lost_rejects(topology: &Checked, component: &v1::ComponentStats) -> Option<v1::Concern> {
    let (id, count) = (&component.component, component.counters.get("rejected").filter(|count| **count > 0)?);
    let index = topology.index_of(&id.as_str().into())?;
    if reaches_sink(topology, index, "rejected") {
        return None;
    }

    let name = &topology.topology().name;
    let rejected = format!("{} has rejected {count} record(s)", declared_name(topology, id));
    let (code, cause, next_step) = if KEEPING.is_set(&topology.topology().config) {
        (codes::RECORDS_KEPT, rejected, format!("squall rejected {name} --state FOLDER lists them by cause"))
    } else {
        let next_step = "send its stream `rejected` to a sink; the terminal's output has the first reasons";
        (codes::ROWS_DROPPED, format!("{rejected} that reach no sink"), next_step.to_owned())
    };

    Some(v1::Concern {
        health: v1::Health::Amber.into(),
        subject: format!("topology {name}"),
        code: code.to_string(),
        cause,
        next_step,
        ..v1::Concern::default()
    })
}

fn problem(topology: &str, name: &str, component: &v1::ComponentStats) -> Option<v1::Concern> {
    let problem = component.problem.as_ref()?;
    let (health, code) = if problem.fatal {
        (v1::Health::Red, squall_types::codes::COMPONENT_FAILED)
    } else {
        (v1::Health::Amber, squall_types::codes::COMPONENT_PROBLEM)
    };
    Some(v1::Concern {
        health: health.into(),
        subject: format!("topology {topology}"),
        code: code.to_string(),
        cause: format!("{name}: {}", problem.cause),
        next_step: "see the terminal's output for details".to_owned(),
        ..v1::Concern::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_version_adds_no_tasks() {
        let slot = |number| Some(v1::Slot { worker: "w".to_owned(), number });
        let components = vec![v1::ComponentStats { tasks: 4, ..Default::default() }];
        let stats = |number| v1::SlotStats { slot: slot(number), components: components.clone(), ..Default::default() };
        let executors = vec![v1::Executor { slot: slot(0), ..Default::default() }];
        let topology =
            v1::Topology { beside: Some(v1::Beside { executors, ..Default::default() }), ..Default::default() };
        let sample = Sample { slots: vec![stats(0), stats(1)], topologies: vec![topology.into()], ..Sample::default() };
        assert_eq!(sample.current_slots(), [stats(1)]);
    }

    #[test]
    fn a_shared_sample_names_no_hot_key() {
        let advice = |limit: v1::ScalingLimit| v1::ScalingAdvice {
            limit: limit.into(),
            limit_text: "alice".to_owned(),
            ..Default::default()
        };
        let advice = vec![advice(v1::ScalingLimit::HotKey), advice(v1::ScalingLimit::Cores)];
        let mut scaling = v1::Scaling { advice, ..Default::default() };
        hide_keys(&mut scaling);
        assert_eq!(scaling.advice.iter().map(|it| it.limit_text.contains("alice")).collect::<Vec<_>>(), [false, true]);
    }
}

//! Samples the backend once for all viewers, and keeps history and grouped errors.
//!
//! While anyone is watching, the state is sampled every second. Otherwise only the metrics are, for the history.
//!
//! Viewers who may not see rows get snapshots of their own, from samples and logs that have never held a row.

mod checkpoints;
mod details;
mod errors;
mod graph;
mod history;
mod sample;
mod smooth;
mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use squall_api::rates;
use squall_daemon::{Clock as _, Machine};
use squall_proto::v1;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use self::checkpoints::CheckpointLog;
use self::details::Details;
use self::errors::ErrorLog;
use self::history::Recorder;
use self::sample::Sample;
use self::smooth::Smoother;
pub(crate) use self::snapshot::Snapshot;
use crate::backend::{Backend, Credentials};
use crate::failure::Failure;
use crate::types::{CheckpointHistory, History, WorkerHistory};

/// The interval between samples while anyone is watching.
const LIVE: Duration = Duration::from_secs(1);
/// A sample is served for this long after it completes.
const FRESH: Duration = Duration::from_millis(1_200);
/// Live sampling continues for this long after the last request.
const LINGER: Duration = Duration::from_secs(3);
/// The shortest pause between samples, however many requests ask for one.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// The outcome of one sample.
#[derive(Clone)]
struct Published {
    started: Instant,
    completed: Instant,
    whole: Outcome,
    /// The snapshot that quotes no rows. It is taken only while such a viewer is watching.
    public: Option<Outcome>,
}

type Outcome = Result<Arc<Snapshot>, Failure>;

impl Published {
    /// Returns the outcome that a viewer may see, if there is one.
    fn for_viewer(&self, viewer: &Credentials) -> Option<&Outcome> {
        if viewer.hides_rows { self.public.as_ref() } else { Some(&self.whole) }
    }
}

/// The sampling task's shared state.
#[derive(Default)]
pub(crate) struct Sampler {
    latest: watch::Sender<Option<Published>>,
    wake: Notify,
    demand: Mutex<Demand>,
    recorder: Mutex<Recorder>,
    checkpoints: Mutex<CheckpointLog>,
    public_checkpoints: Mutex<CheckpointLog>,
}

#[derive(Default)]
struct Demand {
    /// The latest viewer, and when it asked. Its credentials are used if the master has none of its own.
    viewer: Option<(Instant, Credentials)>,
    /// The time at which a viewer who may not see rows last asked.
    reader: Option<Instant>,
    /// Samples that started before this are out of date.
    changed: Option<Instant>,
    /// The topologies whose details were requested, with the time of the latest request.
    watched: BTreeMap<String, Instant>,
}

/// The state that only the sampling task uses.
#[derive(Default)]
struct Trackers {
    whole: Reports,
    /// The same reports without text that may quote rows.
    public: Reports,
    smoother: Smoother,
    /// Reports from consecutive history steps, so that a point averages its whole step.
    stepped: rates::History,
}

/// The trackers that keep text from slots.
#[derive(Default)]
struct Reports {
    /// Reports from consecutive samples, for current rates.
    live: rates::History,
    errors: ErrorLog,
}

impl Sampler {
    /// Returns a recent snapshot, sampling first if there is none.
    pub async fn current(&self, viewer: &Credentials) -> Result<Arc<Snapshot>, Failure> {
        let changed = self.note(viewer);
        let is_fresh = |it: &Published| {
            let is_recent = it.completed.elapsed() < FRESH && changed.is_none_or(|at| it.started >= at);
            is_recent && it.for_viewer(viewer).is_some()
        };
        if !self.latest.borrow().as_ref().is_some_and(is_fresh) {
            self.wake.notify_one();
        }
        self.wait_for(viewer, is_fresh).await
    }

    /// Waits for a snapshot other than `seen`.
    pub async fn next(&self, viewer: &Credentials, seen: &Arc<Snapshot>) -> Result<Arc<Snapshot>, Failure> {
        self.note(viewer);
        let is_new = |it: &Published| {
            it.for_viewer(viewer).is_some_and(|it| !it.as_ref().is_ok_and(|snapshot| Arc::ptr_eq(snapshot, seen)))
        };
        // A slow sample can outlast the viewer's demand, which then needs renewing.
        match tokio::time::timeout(LINGER, self.wait_for(viewer, is_new)).await {
            Ok(result) => result,
            Err(_) => self.current(viewer).await,
        }
    }

    /// Makes the next few samples read a topology's details, even if it seems unchanged.
    pub fn watch(&self, topology: &str) {
        self.demand.lock().watched.insert(topology.to_owned(), Instant::now());
    }

    /// Marks all samples so far as out of date, and starts another.
    pub fn invalidate(&self) {
        self.demand.lock().changed = Some(Instant::now());
        self.wake.notify_one();
    }

    /// Returns the history of a topology or one of its components.
    pub fn history(&self, topology: &str, component: Option<&str>) -> History {
        self.recorder.lock().history(topology, component)
    }

    /// Returns the history of a worker.
    pub fn worker_history(&self, worker: &str) -> WorkerHistory {
        self.recorder.lock().worker_history(worker)
    }

    /// Returns a topology's recent checkpoints.
    pub fn checkpoints(&self, viewer: &Credentials, topology: &str) -> CheckpointHistory {
        let log = if viewer.hides_rows { &self.public_checkpoints } else { &self.checkpoints };
        log.lock().history(topology)
    }

    fn note(&self, viewer: &Credentials) -> Option<Instant> {
        let mut demand = self.demand.lock();
        demand.viewer = Some((Instant::now(), viewer.clone()));
        if viewer.hides_rows {
            demand.reader = Some(Instant::now());
        }
        demand.changed
    }

    async fn wait_for(&self, viewer: &Credentials, is_wanted: impl Fn(&Published) -> bool) -> Outcome {
        let mut latest = self.latest.subscribe();
        let found = latest.wait_for(|it| it.as_ref().is_some_and(&is_wanted)).await.ok().and_then(|it| it.clone());
        let outcome = found.and_then(|it| it.for_viewer(viewer).cloned());
        outcome.unwrap_or_else(|| Err(Failure::unavailable("the server is stopping")))
    }

    /// Samples until the future is dropped.
    pub async fn run(&self, backend: &Backend) {
        let mut trackers = Trackers::default();
        let mut details = Details::default();
        let mut public_details = Details::default();
        let mut next_step = Instant::now();
        loop {
            let started = Instant::now();
            let (viewer, has_reader) = {
                let mut demand = self.demand.lock();
                demand.viewer.take_if(|(asked, _)| asked.elapsed() > LINGER);
                demand.reader.take_if(|asked| asked.elapsed() > LINGER);
                details.watched = demand.watched.keys().cloned().collect();
                public_details.watched.clone_from(&details.watched);
                demand.watched.retain(|_, asked| asked.elapsed() <= LINGER);
                (demand.viewer.as_ref().map(|(_, credentials)| credentials.clone()), demand.reader.is_some())
            };
            if viewer.is_none() {
                details = Details::default();
            }
            if !has_reader {
                public_details = Details::default();
            }

            let is_step = started >= next_step;
            while next_step <= started {
                next_step += history::STEP;
            }

            let public = has_reader.then(|| Sample::take(backend, viewer.as_ref(), true, &mut public_details));
            let whole = Sample::take(backend, viewer.as_ref(), false, &mut details);
            let (sample, public) = tokio::join!(Box::pin(whole), OptionFuture::from(public.map(Box::pin)));

            let at_ms = Machine.now().get();
            self.track(&mut trackers, sample.as_ref().ok(), at_ms, is_step);
            if viewer.is_some() {
                let build = |sample: Sample, Reports { live, errors }: &Reports| {
                    Arc::new(Snapshot::new(&sample, (live, &trackers.smoother), errors, &self.recorder.lock(), at_ms))
                };
                let whole = sample.map(|sample| build(sample, &trackers.whole));
                let public = public.map(|sample| sample.map(|sample| build(sample, &trackers.public)));
                self.latest.send_replace(Some(Published { started, completed: Instant::now(), whole, public }));
            }
            sleep(MIN_PAUSE).await;
            // A live sample that falls just before a step waits for it, so that samples stay evenly spaced.
            let is_live = viewer.is_some() && started + LIVE + LIVE / 4 < next_step;
            tokio::select! {
                () = sleep_until(if is_live { started + LIVE } else { next_step }) => {}
                () = self.wake.notified() => {}
            }
        }
    }

    fn track(&self, trackers: &mut Trackers, sample: Option<&Sample>, at_ms: u64, is_step: bool) {
        let current = sample.map_or_default(Sample::current_slots);
        if let Some(sample) = sample {
            let exists = |name: &str| sample.summaries.iter().any(|it| it.name == name);
            let public = without_rows(&sample.slots);
            trackers.whole.errors.observe(&sample.slots, at_ms, exists);
            trackers.public.errors.observe(&public, at_ms, exists);
            trackers.smoother.observe(&current);
            self.checkpoints.lock().observe(&sample.slots, at_ms, exists);
            self.public_checkpoints.lock().observe(&public, at_ms, exists);
            self.recorder.lock().retain(exists);
        }
        trackers.public.live.take(without_rows(&current));
        trackers.whole.live.take(current);
        if is_step {
            trackers.stepped.take(sample.map_or_default(|it| it.slots.clone()));
            let topologies = rates::topologies(&trackers.stepped);
            self.recorder.lock().record(at_ms, &topologies, sample.unwrap_or(&Sample::default()));
        }
    }
}

/// Copies reports without their text that may quote rows.
fn without_rows(slots: &[v1::SlotStats]) -> Vec<v1::SlotStats> {
    let mut slots = slots.to_vec();
    for stats in &mut slots {
        stats.hide_rows();
    }
    slots
}

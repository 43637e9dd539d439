//! The sink for Prometheus Alertmanager's API, version 2.
//!
//! Alertmanager keeps alerts in memory, and resolves one whose end time passes. The sink therefore gives a firing alert
//! a distant end, which outlasts a restart of the sink, and sends it again periodically, which outlasts one of
//! Alertmanager. It also repeats a resolved alert for a while, in case Alertmanager's clock had not reached its end.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use reqwest::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use squall::{
    Batching, BoltContext, BoltDeclarer, Column, CommitId, DataType, HealthReporter, OnError, Rejects, Rows, Secret,
    Sink, SinkError, Timestamp, TopologyBuilder, Value,
};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::endpoint::{Answer, Endpoint, EndpointOptions, Refusal, Request, refused};
use super::template::text;
use crate::columns::{check_fields, find_column};
use crate::connector::{OptionError, SinkConnector};
use crate::facts::{SinkFacts, Writes};
use crate::lease::Lease;
use crate::outage::Fault;

/// The time after which Alertmanager resolves an alert that it no longer hears of.
const LIFETIME: Duration = Duration::from_secs(365 * 86_400);
const DEFAULT_RESEND: Duration = Duration::from_secs(60);
/// The time for which a resolved alert is sent again.
const RESOLVED_FOR: Duration = Duration::from_secs(15 * 60);
/// While this many alerts are kept, a resolved one is sent only once.
const MAX_KEPT: usize = 100_000;
/// The most alerts in one request.
const BATCH: usize = 256;

/// Sends the rows of `alert` bolts to Alertmanager.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertmanagerOptions {
    /// Alertmanager's address.
    #[serde(flatten)]
    pub endpoint: EndpointOptions,
    /// The interval at which firing and recently resolved alerts are sent again. Defaults to `"1m"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub resend_every: Option<Duration>,
}

impl AlertmanagerOptions {
    /// Creates options for the Alertmanager at `url`, such as `http://localhost:9093`.
    pub fn new(url: Secret) -> Self {
        Self { endpoint: EndpointOptions::new(url), resend_every: None }
    }
}

impl SinkConnector for AlertmanagerOptions {
    const TYPE: &'static str = "alertmanager";

    fn facts(&self) -> SinkFacts {
        SinkFacts::new(Writes::Once)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let is_too_short = self.resend_every.is_some_and(|every| every < Duration::from_secs(1));
        let interval = is_too_short.then(|| OptionError::new("resend_every", "`resend_every` must be at least 1s"));
        self.endpoint.check().into_iter().chain(interval).chain(Layout::of(input).err()).collect()
    }

    fn is_idempotent(&self) -> bool {
        true
    }

    fn is_fenced(&self) -> bool {
        true
    }

    /// An episode's rows must reach the same task, also after their bolt has been rebalanced.
    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let (options, layout) = (self.clone(), Layout::of(input)?);
        Ok(topology.sink(id, on_error, move || AlertmanagerSink {
            options: options.clone(),
            layout: layout.clone(),
            health: None,
            request_health: None,
            lease: Lease::default(),
            shared: None,
            resender: JoinSet::new(),
            queue: VecDeque::new(),
            refused: Vec::new(),
        }))
    }
}

/// The positions of an alert's columns.
#[derive(Clone)]
struct Layout {
    input: Vec<Column>,
    known: [usize; 8],
}

type Labels = BTreeMap<String, String>;

#[derive(Clone)]
struct Alert {
    labels: Labels,
    annotations: serde_json::Value,
    starts_at: Timestamp,
    /// `None` while the alert fires.
    ends_at: Option<Timestamp>,
}

impl Alert {
    /// Returns a copy that has ended by `time`, if this one ends later.
    fn ended_by(&self, time: Timestamp) -> Option<Self> {
        let starts_at = self.starts_at.min(time - Duration::from_millis(1));
        (self.ends_at > Some(time)).then(|| Self { starts_at, ends_at: Some(time), ..self.clone() })
    }
}

/// Replaces the characters that Alertmanager refuses in a label name.
fn label_name(name: &str) -> String {
    let prefix = if name.starts_with(|it: char| it.is_ascii_digit()) || name.is_empty() { "_" } else { "" };
    prefix.chars().chain(name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '_' })).collect()
}

impl Layout {
    fn of(input: &[Column]) -> Result<Self, OptionError> {
        let mut known = [0; 8];
        let names = ["rule", "state", "started_at", "at", "alert_id", "reason", "message", "labels"];
        for (position, name) in known.iter_mut().zip(names) {
            let types: &[_] = if name.ends_with("at") { &[DataType::Timestamp] } else { &[] };
            *position = find_column("input", name, input, types).map_err(|error| {
                OptionError::new("input", format!("this sink needs the columns of an `alert` bolt: {error}"))
            })?;
        }
        Ok(Self { input: input.to_vec(), known })
    }

    fn alert(&self, row: &[Value], now: Timestamp) -> Result<Alert, &'static str> {
        let [rule, state, started_at, at, id, reason, message, constant] = self.known.map(|column| &row[column]);
        let mut labels = Labels::new();
        if let Value::Map(constant) = constant {
            labels.extend(constant.iter().map(|(name, value)| (label_name(name), text(value))));
        }
        let key = (0..row.len()).filter(|column| !self.known.contains(column));
        labels.extend(key.map(|column| (label_name(&self.input[column].name), text(&row[column]))));
        labels.extend([("alertname".to_owned(), text(rule)), ("reason".to_owned(), text(reason))]);
        labels.retain(|_, value| !value.is_empty());
        let starts_at = started_at.as_timestamp().ok_or("`started_at` is NULL")?.min(now);
        let ends_at = match state.as_str() {
            Some("firing") => None,
            // Alertmanager ignores an end time that is older than its last news of the alert, unless the times overlap.
            Some("resolved") => {
                Some(at.as_timestamp().ok_or("`at` is NULL")?.min(now).max(starts_at + Duration::from_millis(1)))
            }
            _ => return Err("`state` must be firing or resolved"),
        };
        Ok(Alert { labels, annotations: json!({ "summary": text(message), "alert_id": text(id) }), starts_at, ends_at })
    }
}

fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::from_micros(0) + time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

fn now() -> Timestamp {
    timestamp(SystemTime::now())
}

/// The state that commits share with the periodic resend. The lock keeps a resend from overtaking a `resolved` row.
struct Shared {
    endpoint: Endpoint,
    /// The last version of each firing or recently resolved alert, and the time at which it was first accepted.
    sent: BTreeMap<Labels, (Alert, Instant)>,
}

/// Returns a time that the server's clock had passed when it handled the last request, which was before its `Date`.
fn server_time(endpoint: &Endpoint) -> Option<Timestamp> {
    endpoint.server_time.map(|date| timestamp(date) - Duration::from_secs(1))
}

/// Sends alerts, and makes sure that the resolved ones have ended by Alertmanager's clock.
///
/// Alertmanager treats an end in its future as firing, and then keeps the later end that it already has.
async fn deliver(endpoint: &mut Endpoint, alerts: &[&Alert]) -> Result<Answer, SinkError> {
    let answer = post(endpoint, alerts).await?;
    let (Answer::Accepted, Some(server_time)) = (&answer, server_time(endpoint)) else { return Ok(answer) };
    let early: Vec<_> = alerts.iter().filter_map(|alert| alert.ended_by(server_time)).collect();
    if early.is_empty() { Ok(answer) } else { post(endpoint, &Vec::from_iter(&early)).await }
}

async fn post(endpoint: &mut Endpoint, alerts: &[&Alert]) -> Result<Answer, SinkError> {
    let encode = |alert: &&Alert| {
        let (starts_at, ends_at) = (alert.starts_at, alert.ends_at.unwrap_or_else(|| now() + LIFETIME));
        json!({
            "labels": alert.labels, "annotations": alert.annotations,
            "startsAt": starts_at.to_string(), "endsAt": ends_at.to_string(),
        })
    };
    let body = serde_json::Value::from_iter(alerts.iter().map(encode)).to_string().into();
    endpoint.send(Request { method: Method::POST, content_type: "application/json", idempotency_key: None, body }).await
}

async fn resend(shared: Arc<Mutex<Shared>>, every: Duration, lease: Lease, health: HealthReporter) {
    let mut has_failed = false;
    loop {
        tokio::time::sleep(every).await;
        let Shared { endpoint, sent } = &mut *shared.lock().await;
        let mut problem = None;
        for alerts in Vec::from_iter(sent.values().map(|(alert, _)| alert)).chunks(BATCH) {
            let answer = match lease.hold().await {
                Ok(()) => deliver(endpoint, alerts).await,
                Err(fault) => Err(fault.into_retry()),
            };
            problem = match answer {
                Ok(Answer::Accepted) => continue,
                Ok(Answer::Refused(refusal)) => Some(refused(refusal.reason)),
                Err(error) => Some(error),
            };
            break;
        }
        match &problem {
            Some(problem) => health.problem_of(problem.kind().clone(), &problem.to_string()),
            None if has_failed => health.clear(),
            None => {}
        }
        has_failed = problem.is_some();
        sent.retain(|_, (alert, since)| has_failed || alert.ends_at.is_none() || since.elapsed() < RESOLVED_FOR);
    }
}

struct AlertmanagerSink {
    options: AlertmanagerOptions,
    layout: Layout,
    health: Option<HealthReporter>,
    /// The endpoint's reporter, so that a request does not clear the problem of a resend.
    request_health: Option<HealthReporter>,
    /// A replaced process would keep an alert firing that its successor has resolved.
    lease: Lease,
    shared: Option<Arc<Mutex<Shared>>>,
    /// Owns the resend task, which ends when the sink is dropped.
    resender: JoinSet<()>,
    queue: VecDeque<(Box<[Value]>, Alert)>,
    refused: Vec<(Box<[Value]>, String)>,
}

impl Sink for AlertmanagerSink {
    type Staged = ();

    fn batching(&self) -> Batching {
        Batching::new(BATCH, 1 << 20, Duration::from_millis(100))
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health.insert(context.health()).await_proof();
        self.request_health = Some(context.health());
        self.lease = Lease::new(context);
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let mut endpoint = self.options.endpoint.open()?;
        endpoint.health.clone_from(&self.request_health);
        let base = endpoint.url.path().trim_end_matches('/').trim_end_matches("/api/v2/alerts").to_owned();
        endpoint.url.set_path(&format!("{base}/api/v2/alerts"));
        let shared = Arc::new(Mutex::new(Shared { endpoint, sent: BTreeMap::new() }));
        let (every, health) = (self.options.resend_every.unwrap_or(DEFAULT_RESEND), self.health.clone());
        self.resender.spawn(resend(
            Arc::clone(&shared),
            every,
            self.lease.clone(),
            health.expect("the sink is prepared"),
        ));
        self.shared = Some(shared);
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        check_fields(&rows, &self.layout.input)?;
        let now = now();
        for row in rows.iter() {
            match self.layout.alert(row, now) {
                Ok(alert) => self.queue.push_back((row.into(), alert)),
                Err(reason) => rejects.push(row, reason),
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn commit(&mut self, _: Option<CommitId>, (): &(), rejects: &mut Rejects) -> Result<(), SinkError> {
        let Shared { endpoint, sent } = &mut *self.shared.as_ref().expect("the sink is open").lock().await;
        let mut limit = BATCH;
        while !self.queue.is_empty() {
            // Alertmanager cannot order two versions of one alert in the same request.
            let mut alerts: Vec<&Alert> = Vec::new();
            for (_, alert) in self.queue.iter().take(limit) {
                if alerts.iter().any(|it| it.labels == alert.labels) {
                    break;
                }
                alerts.push(alert);
            }
            self.lease.hold().await.map_err(Fault::into_retry)?;

            let count = alerts.len();
            let answer = deliver(endpoint, &alerts).await?;
            if let (Answer::Accepted, Some(health)) = (&answer, &self.health) {
                health.prove();
            }

            match answer {
                Answer::Accepted => self.queue.drain(..count).for_each(|(_, alert)| {
                    // Repeating an end in the server's future would make the alert fire again.
                    let alert = server_time(endpoint).and_then(|time| alert.ended_by(time)).unwrap_or(alert);
                    sent.remove(&alert.labels);
                    if alert.ends_at.is_none() || sent.len() < MAX_KEPT {
                        sent.insert(alert.labels.clone(), (alert, Instant::now()));
                    }
                }),
                Answer::Refused(_) if count > 1 => limit = 1,
                Answer::Refused(refusal) => {
                    // An empty list is always valid, so its refusal shows that the alert is not at fault.
                    if let Answer::Refused(Refusal { reason, .. }) = post(endpoint, &[]).await? {
                        return Err(refused(format!("{reason}; check that `url` is an Alertmanager's")));
                    }
                    self.refused.extend(self.queue.pop_front().map(|(row, _)| (row, refusal.reason)));
                }
            }
        }
        self.refused.drain(..).for_each(|(row, reason)| rejects.push(&row, reason));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use squall_test_servers::Alertmanager;

    use super::*;

    #[tokio::test]
    async fn an_alert_is_resolved_although_our_clock_is_ahead() {
        let server = Alertmanager::start();
        let mut endpoint = EndpointOptions::new(Secret::literal(server.url() + "/api/v2/alerts")).open().unwrap();
        for skew in [50, 900, 3_600_000].map(Duration::from_millis) {
            let labels = Labels::from([("alertname".to_owned(), format!("ahead by {skew:?}"))]);
            let starts_at = now() - Duration::from_secs(60);
            let firing = Alert { labels, annotations: json!({}), starts_at, ends_at: None };
            assert!(matches!(deliver(&mut endpoint, &[&firing]).await, Ok(Answer::Accepted)));
            assert!(server.alerts().unwrap().contains("ahead by"));
            let resolved = Alert { ends_at: Some(now() + skew), ..firing };
            assert!(matches!(deliver(&mut endpoint, &[&resolved]).await, Ok(Answer::Accepted)));
            assert_eq!(server.alerts().unwrap().trim(), "[]");
        }
        assert!(matches!(post(&mut endpoint, &[]).await, Ok(Answer::Accepted)));
    }
}

//! The HTTP sink.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use reqwest::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{
    Batching, BoltContext, BoltDeclarer, Column, CommitId, DataType, HealthReporter, OnError, Rejects, Rows, Secret,
    Sink, SinkError, TopologyBuilder, Value,
};
use squall_formats::{EncodeOptions, Encoder, write_json};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use super::endpoint::{Answer, Checked, Endpoint, EndpointOptions, Refusal, Request, refused};
use super::refusals::{Refusals, Verdict};
use super::response::ResponseCheck;
use super::template::{Template, is_json_lines};
use crate::columns::{check_fields, find_column};
use crate::connector::{DeclaredSink, OptionError, SinkConnector};
use crate::facts::{SinkFacts, Writes};
use crate::file::option_error;
use crate::lease::Lease;
use crate::outage::Fault;

const DEFAULT_BATCH: usize = 500;
const MAX_BATCH: usize = 100_000;
/// A batch ends at this size.
const MAX_BODY: usize = 1 << 20;
const DEFAULT_HOLD: Duration = Duration::from_secs(15 * 60);
const MAX_HOLD: Duration = Duration::from_secs(365 * 86_400);
/// The columns that identify a row of an `alert` bolt.
const ALERT_KEY: [&str; 2] = ["alert_id", "state"];

/// Sends rows to an HTTP endpoint, such as a webhook.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HttpSinkOptions {
    /// The endpoint.
    #[serde(flatten)]
    pub endpoint: EndpointOptions,
    /// The request method. Defaults to `POST`.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub method: HttpMethod,
    /// A template for the body of one row, in which `{{ NAME }}` is a column.
    #[schemars(extend("x-role" = "shape", "x-template" = true))]
    pub body: Option<String>,
    /// The template that replaces `body` for a row whose `op_column` is `d`.
    #[schemars(extend("x-role" = "shape", "x-template" = true))]
    pub delete_body: Option<String>,
    /// With `delete_body`: the column that has each row's operation. Defaults to `"op"`.
    #[schemars(extend("x-role" = "shape"))]
    pub op_column: Option<String>,
    /// The `Content-Type` header, which also selects the escaping in `body`. Defaults to JSON, or to JSON lines.
    #[schemars(extend("x-role" = "tuning"))]
    pub content_type: Option<String>,
    /// Whether `&`, `<` and `>` in the values of `body` become entities. Slack needs this to show them as text.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub escape_markup: bool,
    /// Without `body`: the form of a batch of rows. Defaults to `array`.
    #[schemars(extend("x-role" = "shape"))]
    pub format: Option<BatchFormat>,
    /// The most rows in one request. Defaults to 500, or to 1 with `body` or `idempotency_key`.
    #[schemars(extend("x-role" = "tuning"))]
    pub batch_size: Option<usize>,
    /// The columns from which the `Idempotency-Key` header is derived. Each row then gets its own request.
    #[schemars(extend("x-role" = "tuning"))]
    pub idempotency_key: Option<Vec<String>>,
    /// The longest time for which rows are held while the server refuses every row. Defaults to `"15m"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub max_hold: Option<Duration>,
    /// The values that the JSON of a 2xx response must have, such as `{ ok = true }`.
    #[schemars(extend("x-role" = "tuning"))]
    pub expect: Option<serde_json::Map<String, serde_json::Value>>,
    /// The path of each row's own status in the JSON of a 2xx response, such as `items.*.*.status`.
    #[schemars(extend("x-role" = "tuning"))]
    pub item_status: Option<String>,
    /// With `item_status`: further statuses of a row that count as delivered, such as `[409]`.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub delivered_statuses: Vec<u16>,
}

/// The method of a sink's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum HttpMethod {
    /// `POST`.
    #[default]
    Post,
    /// `PUT`.
    Put,
}

/// The form of a request body that holds several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BatchFormat {
    /// A JSON array of objects.
    Array,
    /// A JSON object on each line.
    Lines,
}

impl HttpSinkOptions {
    /// Creates options that post batches of rows as JSON arrays.
    pub fn new(url: Secret) -> Self {
        Self {
            endpoint: EndpointOptions::new(url),
            method: HttpMethod::Post,
            body: None,
            delete_body: None,
            op_column: None,
            content_type: None,
            escape_markup: false,
            format: None,
            batch_size: None,
            idempotency_key: None,
            max_hold: None,
            expect: None,
            item_status: None,
            delivered_statuses: Vec::new(),
        }
    }

    /// Returns `true` if the options show that a request replaces documents, instead of adding events.
    fn overwrites(&self) -> bool {
        self.method == HttpMethod::Put || self.delete_body.is_some() || self.item_status.is_some()
    }

    fn deletions(
        &self,
        content_type: &str,
        can_join: bool,
        input: &[Column],
    ) -> Result<Option<Deletions>, OptionError> {
        let Some(body) = &self.delete_body else {
            if self.op_column.is_some() {
                return Err(OptionError::new("op_column", "`op_column` needs `delete_body`"));
            }
            return Ok(None);
        };

        if self.body.is_none() {
            return Err(OptionError::new("delete_body", "`delete_body` needs `body`"));
        }
        if can_join && !body.ends_with('\n') {
            return Err(OptionError::new("delete_body", "with `batch_size`, `delete_body` must end with a line break"));
        }

        let op = find_column("op_column", self.op_column.as_deref().unwrap_or("op"), input, &[DataType::Text]);
        let op = op.map_err(|error| {
            let message = format!("`delete_body` needs the operation of a `changes` bolt, but {}", error.message);
            OptionError::new(if self.op_column.is_some() { "op_column" } else { "delete_body" }, message)
        })?;

        let template = Template::new(body, content_type, self.escape_markup, input);
        let template = template.map_err(|error| OptionError::new("delete_body", error.message))?;
        Ok(Some(Deletions { op, template }))
    }

    fn plan(&self, input: &[Column]) -> Result<Plan, OptionError> {
        let require =
            |holds: bool, key: &str, message: &str| if holds { Ok(()) } else { Err(OptionError::new(key, message)) };
        require(self.body.is_none() || self.format.is_none(), "format", "`format` has no effect with `body`")?;
        require(self.body.is_some() || !self.escape_markup, "escape_markup", "`escape_markup` needs `body`")?;
        require(self.max_hold <= Some(MAX_HOLD), "max_hold", "`max_hold` must be at most 365d")?;
        let columns = |names: &[String]| -> Result<Vec<_>, _> {
            names.iter().map(|name| find_column("idempotency_key", name, input, &[])).collect()
        };
        let key = match &self.idempotency_key {
            Some(names) => columns(names)?,
            None if self.batch_size.is_some() => Vec::new(),
            None => columns(&ALERT_KEY.map(String::from)).unwrap_or_default(),
        };
        let is_single = self.body.is_some() || !key.is_empty();
        let has_lines = self.content_type.as_deref().is_some_and(is_json_lines);
        let can_batch = key.is_empty() && self.body.as_ref().is_none_or(|body| has_lines && body.ends_with('\n'));
        let message = "with `body` or `idempotency_key`, each request has one row; remove `batch_size`, or use a `body` \
                       of the type application/x-ndjson that ends with a line break";
        require(can_batch || self.batch_size.is_none_or(|size| size == 1), "batch_size", message)?;
        let batch_size = self.batch_size.unwrap_or(if is_single { 1 } else { DEFAULT_BATCH });
        require((1..=MAX_BATCH).contains(&batch_size), "batch_size", "`batch_size` must be from 1 to 100000")?;
        let format = self.format.unwrap_or(BatchFormat::Array);
        let usual = if format == BatchFormat::Lines { "application/x-ndjson" } else { "application/json" };
        let content_type = self.content_type.clone().unwrap_or_else(|| usual.to_owned());
        require(reqwest::header::HeaderValue::try_from(&content_type).is_ok(), "content_type", "invalid content type")?;
        let body = match &self.body {
            Some(body) => Body::Template(Template::new(body, &content_type, self.escape_markup, input)?),
            None => Body::Rows(Encoder::new(&EncodeOptions::default(), input).map_err(option_error)?, format),
        };
        let method = if self.method == HttpMethod::Put { Method::PUT } else { Method::POST };
        let check = ResponseCheck::new(self.expect.as_ref(), self.item_status.as_deref(), &self.delivered_statuses)?;
        let deletions = self.deletions(&content_type, batch_size > 1, input)?;
        Ok(Plan {
            endpoint: self.endpoint.clone(),
            input: input.to_vec(),
            method,
            content_type,
            body,
            deletions,
            batch_size,
            key,
            check,
            overwrites: self.overwrites(),
        })
    }
}

impl SinkConnector for HttpSinkOptions {
    const TYPE: &'static str = "http";

    fn facts(&self) -> SinkFacts {
        // The URL may hold a secret, so it is not a target.
        // A deletion must not overtake the row that it deletes.
        SinkFacts { can_spread: self.delete_body.is_none(), ..SinkFacts::new(Writes::Appends) }
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        self.endpoint.check().into_iter().chain(self.plan(input).err()).collect()
    }

    fn is_fenced(&self) -> bool {
        self.overwrites()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.add_among(topology, &DeclaredSink::new(id, on_error, input.to_vec()), &[])
    }

    fn add_among<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        sink: &DeclaredSink,
        _: &[(&Self, &DeclaredSink)],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let plan = self.plan(&sink.input)?;
        let max_hold = self.max_hold.unwrap_or(DEFAULT_HOLD);
        let has_explicit_on_error = sink.has_explicit_on_error || sink.on_error != OnError::default();
        let fails = sink.on_error == OnError::Fail;

        Ok(topology.sink(sink.id.as_str(), sink.on_error, move || HttpSink {
            plan: plan.clone(),
            fails,
            health: None,
            endpoint: None,
            lease: Lease::default(),
            random: RandomState::new(),
            requests: 0,
            queue: VecDeque::new(),
            refusals: Refusals::new(max_hold, has_explicit_on_error),
            suspects: Vec::new(),
            refused: Vec::new(),
        }))
    }
}

#[derive(Clone)]
enum Body {
    Template(Template),
    Rows(Encoder, BatchFormat),
}

/// The options `delete_body` and `op_column`.
#[derive(Clone)]
struct Deletions {
    op: usize,
    template: Template,
}

#[derive(Clone)]
struct Plan {
    endpoint: EndpointOptions,
    input: Vec<Column>,
    method: Method,
    content_type: String,
    body: Body,
    deletions: Option<Deletions>,
    batch_size: usize,
    /// The columns of the idempotency key. If empty, each request gets a random key.
    key: Vec<usize>,
    check: Option<ResponseCheck>,
    overwrites: bool,
}

/// A row and its encoding.
type Encoded = (Box<[Value]>, Vec<u8>);

/// A request that has not been answered finally.
struct Batch {
    rows: Vec<Encoded>,
    bytes: usize,
    idempotency_key: String,
    /// Whether the server has accepted other rows since it refused these, so that another refusal is final.
    is_last_try: bool,
}

struct HttpSink {
    plan: Plan,
    /// Whether the sink has `on_error = "fail"`. It then sends no request after that of a refused row.
    fails: bool,
    health: Option<HealthReporter>,
    endpoint: Option<Endpoint>,
    lease: Lease,
    random: RandomState,
    requests: u64,
    /// The requests of the current commit. A repeated commit continues with the first that has no answer.
    queue: VecDeque<Batch>,
    refusals: Refusals,
    /// The rows that were refused since the last accepted request, each with the reason.
    suspects: Vec<(Encoded, String)>,
    /// The rows that the current commit will reject.
    refused: Vec<(Box<[Value]>, String)>,
}

impl HttpSink {
    fn batch(&mut self, rows: Vec<Encoded>) -> Batch {
        self.requests += 1;
        let key = if self.plan.key.is_empty() {
            u128::from(self.random.hash_one(())) << 64 | u128::from(self.requests)
        } else {
            let mut json = Vec::new();
            write_json(
                &Value::List(self.plan.key.iter().map(|column| rows[0].0[*column].clone()).collect()),
                &mut json,
            );
            xxh3_128(&json)
        };
        let bytes = rows.iter().map(|(_, bytes)| bytes.len()).sum();
        Batch { rows, bytes, idempotency_key: format!("{key:032x}"), is_last_try: false }
    }

    /// Makes `rows` the next request.
    fn send_next(&mut self, rows: Vec<Encoded>, is_last_try: bool) {
        let batch = self.batch(rows);
        self.queue.push_front(Batch { is_last_try, ..batch });
    }

    /// Rejects the suspected rows, or queues them again in their order.
    fn judge_suspects(&mut self, verdict: Verdict, is_last_try: bool) {
        let suspects = std::mem::take(&mut self.suspects).into_iter();
        match verdict {
            Verdict::Reject => self.refused.extend(suspects.map(|((row, _), reason)| (row, reason))),
            Verdict::Retry => suspects.rev().for_each(|(row, _)| self.send_next(vec![row], is_last_try)),
        }
    }

    /// Handles the answers for the rows of a request. Fails if some must be sent again.
    fn handle_rows(&mut self, batch: Batch, answers: Vec<Result<Answer, SinkError>>) -> Result<(), SinkError> {
        let Batch { mut rows, is_last_try, .. } = batch;

        // Later rows are repeated too. Otherwise an old version of a document could replace a newer one.
        let mut result = Ok(());
        let mut answers =
            Vec::from_iter(answers.into_iter().map_while(|it| it.map_err(|error| result = Err(error)).ok()));
        if self.fails
            && let Some(first) = answers.iter().position(|answer| matches!(answer, Answer::Refused(_)))
        {
            answers.truncate(first + 1);
            result = Ok(());
        }
        if answers.len() < rows.len() {
            self.send_next(rows.split_off(answers.len()), is_last_try);
        }

        for (row, answer) in rows.into_iter().zip(answers) {
            result = result.and(self.handle_answer(vec![row], is_last_try, answer));
        }
        result
    }

    /// Handles the final answer for some rows. Fails while rows are held.
    fn handle_answer(&mut self, mut rows: Vec<Encoded>, is_last_try: bool, answer: Answer) -> Result<(), SinkError> {
        let Answer::Refused(Refusal { reason, is_certain }) = answer else {
            if let Some(health) = &self.health {
                health.prove();
            }

            let verdict = self.refusals.accepted();
            self.judge_suspects(verdict, true);
            return Ok(());
        };

        if rows.len() > 1 {
            // Halving finds the rows at fault, and also helps if the request was too large.
            let second = rows.split_off(rows.len() / 2);
            [second, rows].into_iter().for_each(|half| self.send_next(half, is_last_try));
        } else if self.fails {
            self.refused.push((rows[0].0.clone(), reason));
            self.send_next(rows, false);
        } else if is_certain || is_last_try {
            self.refused.push((rows.remove(0).0, reason));
        } else if self.refusals.is_holding(Instant::now()) {
            self.send_next(rows, false);
            return Err(self.holding(&reason));
        } else {
            self.refusals.refused(&reason);
            self.suspects.push((rows.remove(0), reason));
        }
        Ok(())
    }

    fn holding(&self, reason: &str) -> SinkError {
        refused(format!(
            "the last {} rows were all refused, so rows are held: {reason}; fix the server or the sink's options, or \
             set `max_hold = \"0s\"` if the rows are at fault",
            self.refusals.run()
        ))
    }
}

impl Plan {
    /// Returns the template for deletions, if `row` is one.
    fn deletion(&self, row: &[Value]) -> Option<&Template> {
        let deletions = self.deletions.as_ref()?;
        (row[deletions.op].as_str() == Some("d")).then_some(&deletions.template)
    }

    fn request<'a>(&'a self, batch: &'a Batch) -> Request<'a> {
        let rows: Vec<_> = batch.rows.iter().map(|(_, bytes)| bytes.as_slice()).collect();
        let body = match self.body {
            Body::Template(_) => rows.concat(),
            Body::Rows(_, BatchFormat::Array) => [b"[", &rows.join(&b',')[..], b"]"].concat(),
            Body::Rows(_, BatchFormat::Lines) => [&rows.join(&b'\n')[..], b"\n"].concat(),
        };
        let (method, idempotency_key) = (self.method.clone(), Some(batch.idempotency_key.as_str()));
        Request { method, content_type: &self.content_type, idempotency_key, body: body.into() }
    }
}

impl Sink for HttpSink {
    type Staged = ();

    fn batching(&self) -> Batching {
        // With a request per row, small commits cost little. They keep acks and checkpoints close to a slow endpoint.
        let max_rows = if self.plan.batch_size == 1 { 4 } else { self.plan.batch_size.max(64) };
        Batching::new(max_rows, MAX_BODY, Duration::from_millis(100))
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        // An endpoint has no request that is known to be harmless.
        self.health.insert(context.health()).await_proof();

        if self.plan.overwrites {
            self.lease = Lease::new(context);
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let endpoint = self.endpoint.insert(self.plan.endpoint.open()?);
        endpoint.health.clone_from(&self.health);
        Ok(())
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        check_fields(&rows, &self.plan.input)?;
        for row in rows.iter() {
            let mut bytes = Vec::new();
            match &self.plan.body {
                Body::Template(template) => self.plan.deletion(row).unwrap_or(template).render(row, &mut bytes),
                Body::Rows(encoder, _) => {
                    if let Err(reason) = encoder.row(row, &mut bytes) {
                        rejects.push(row, reason);
                        continue;
                    }
                }
            }
            let has_room =
                |batch: &&mut Batch| batch.rows.len() < self.plan.batch_size && batch.bytes + bytes.len() <= MAX_BODY;
            if let Some(batch) = self.queue.back_mut().filter(has_room) {
                batch.bytes += bytes.len();
                batch.rows.push((row.into(), bytes));
            } else {
                let batch = self.batch(vec![(row.into(), bytes)]);
                self.queue.push_back(batch);
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn commit(&mut self, _: Option<CommitId>, (): &(), rejects: &mut Rejects) -> Result<(), SinkError> {
        while let Some(batch) = self.queue.front() {
            self.lease.hold().await.map_err(Fault::into_retry)?;

            let endpoint = self.endpoint.as_mut().expect("the sink is open");
            let request = self.plan.request(batch);
            let checked = match &self.plan.check {
                Some(check) => {
                    let deletions = Vec::from_iter(batch.rows.iter().map(|(row, _)| self.plan.deletion(row).is_some()));
                    endpoint.send_checked(request, check, &deletions).await?
                }
                None => Checked::Whole(endpoint.send(request).await?),
            };

            let Some(batch) = self.queue.pop_front() else { break };
            match checked {
                Checked::Whole(answer) => self.handle_answer(batch.rows, batch.is_last_try, answer)?,
                Checked::ByRow(answers) => self.handle_rows(batch, answers)?,
            }
            if self.fails
                && let Some((row, reason)) = self.refused.pop()
            {
                rejects.push_doubtful(&row, reason);
                return Err(SinkError::stopped_at_row());
            }
        }
        if let Some((_, reason)) = self.suspects.last() {
            let (error, verdict) = (self.holding(reason), self.refusals.ended(Instant::now()));
            self.judge_suspects(verdict, false);
            if verdict == Verdict::Retry {
                return Err(error);
            }
        }
        self.refusals.committed();
        self.refused.drain(..).for_each(|(row, reason)| rejects.push_doubtful(&row, reason));
        Ok(())
    }
}

// Generated from the API's Rust types. To update: SQUALL_WRITE_GOLDEN=1 cargo xtask test dashboard
// /api/v1/openapi.json lists the routes.

export type Json = null | boolean | number | string | Json[] | { [key: string]: Json };

/** A change to the cluster. Each has the effect of the CLI command of the same name. */
export type Action =
  | { action: "activate"; topology: string }
  | { action: "deactivate"; topology: string }
  | { action: "rebalance"; evenly?: boolean; parallelism?: { [key: string]: number }; topology: string }
  | { action: "rollback"; topology: string; version?: number | null }
  | { action: "kill"; topology: string; wait_ms?: number | null }
  | { action: "restart"; topology: string }
  | { action: "log-level"; level: LogLevel; topology: string }
  | { action: "drain"; worker: string }
  | { action: "undrain"; worker: string };

/** A request to apply an action. */
export interface ActionRequest {
  action: Action;
  expected_revision?: number | null;
  request_id?: string | null;
}

/** An alert that is firing. */
export interface Alert {
  /** The ID in the episode's `firing` and `resolved` rows. */
  alert_id: string;
  /** The key's columns, as text. */
  key: { [key: string]: string };
  /** The rule's labels when the alert fired. */
  labels: { [key: string]: string };
  /** The message when the alert fired. */
  message: string;
  /** `condition` or `no_data`. */
  reason: string;
  /** The bolt's name. */
  rule: string;
  /** The time at which the alert fired, in Unix milliseconds. */
  started_at_ms: number;
  /** The topology's name. */
  topology: string;
}

/** The alerts that are firing. */
export interface Alerts {
  /** At most 1,000 alerts, oldest first. */
  alerts: Alert[];
  /** Topologies with tasks that did not answer. Their alerts may be missing from the list and the total. */
  incomplete: string[];
  /** The number of firing alerts, including those that are not listed. */
  total: number;
  /** Whether a limit has cut the list. */
  truncated: boolean;
}

/** The executors of one topology in one slot. */
export interface Assignment {
  components: string[];
  executors: number;
  slot: Slot;
  /** The state of the slot's process, as in `SlotStatus`. */
  state: string;
  topology: string;
  /** Null until the worker has measured the process. */
  usage: Usage | null;
}

/** A failure that made the topology restore a checkpoint. */
export interface CheckpointFailure {
  /** The time at which it was first observed, in Unix milliseconds. */
  at_ms: number;
  /** Empty if the topology had recovered by then. */
  cause: string;
  /** The latest checkpoint at that time, or 0. */
  checkpoint: number;
}

/** The checkpoints and failures that this master has observed, oldest first. */
export interface CheckpointHistory {
  /** Up to 300. Numbers are missing where checkpoints were more frequent than samples. */
  committed: CommittedCheckpoint[];
  /** Up to 20. */
  failures: CheckpointFailure[];
}

/** A topology's latest checkpoint. */
export interface Checkpoints {
  age_ms: number;
  bytes: number;
  duration_ms: number;
  generation: number;
  /** Periodic checkpoints are skipped, because nothing has changed since this one. */
  idle: boolean;
  /** A sentence that says which checkpoint is late, and why. */
  late_task: string | null;
  number: number;
  /** The time for which processing paused. */
  pause_ms: number;
  rollbacks: number;
}

/** The state of the whole cluster. */
export interface Cluster {
  assignments: Assignment[];
  /** The time of the sample on the server's clock, in Unix milliseconds. */
  at_ms: number;
  masters: Master[];
  status: Status;
  topologies: TopologyOverview[];
  workers: Worker[];
}

/** A committed checkpoint. */
export interface CommittedCheckpoint {
  /** The approximate time of the commit, in Unix milliseconds. */
  at_ms: number;
  bytes: number;
  duration_ms: number;
  generation: number;
  number: number;
  pause_ms: number;
}

/** An issue that a working task has raised, such as dropped rows. */
export interface ComponentIssue {
  /** The description of the issue. */
  cause: string;
  /** The error code. */
  code: string;
  /** The severity. */
  health: Health;
  /** A command or action that fixes it. */
  next_step: string;
}

/** A component's metrics over all slots. */
export interface ComponentMetrics {
  /** Rows acked; for a spout, roots. */
  acked_per_s: number;
  /** The share of time that it is blocked by back-pressure. */
  blocked: number;
  /** The share of time that its tasks spend in its code. Storm calls this capacity. */
  busy: number;
  /** Time from a root's emission to its ack. */
  complete_ns: Percentiles;
  /** The component's name. */
  component: string;
  /** User-defined counters. */
  counters: { [key: string]: number };
  /** Rows emitted. */
  emitted_per_s: number;
  /** Errors and panics since its processes started. */
  errors: number;
  /** Time in `execute` per row. */
  execute_ns: Percentiles;
  /** Rows received. */
  executed_per_s: number;
  /** Rows failed; for a spout, roots that failed, timed out or were lost. */
  failed_per_s: number;
  /** User-defined gauges. */
  gauges: { [key: string]: number };
  /** The component does not hold back event time. */
  idle: boolean;
  /** The component is a spout. */
  is_spout: boolean;
  /** The issues that its tasks have raised recently, most severe first. */
  issues: ComponentIssue[];
  /** A source's unread input plus its pending rows, or the rows of a checkpoint that a sink has yet to commit. */
  lag: number | null;
  /** The latest error, or empty. */
  last_error: string;
  /** Late rows since its processes started. */
  late: number;
  /** The age of the oldest pending root. */
  oldest_pending_ms: number;
  /** The number of pending roots. */
  pending: number;
  /** The most severe problem that a task reports. */
  problem: TaskProblem | null;
  /** Time from a row's delivery to its ack. */
  process_ns: Percentiles;
  /** The component's input queues. */
  queue: Queue;
  /** Records rejected since its processes started. */
  rejected: number;
  /** Bad records skipped since its processes started. */
  skipped: number;
  /** The number of reporting tasks. */
  tasks: number;
  /** User-defined text metrics. */
  texts: { [key: string]: string };
  /** A source's unread records or bytes. */
  unread: number | null;
  /** The watermark in RFC 3339, or `end`. */
  watermark: string | null;
}

/** A health issue. */
export interface Concern {
  /** The description of the issue. */
  cause: string;
  /** The error code, or empty. */
  code: string;
  /** Whether this issue is a consequence. Its cause is the nearest earlier issue in the list for which this is `false`. */
  consequence: boolean;
  /** The severity. */
  health: Health;
  /** A command or action that fixes it. */
  next_step: string;
  /** The affected object, such as `topology word-count`. */
  subject: string;
}

/** One version of a topology, without its secrets. */
export interface Definition {
  /** The program's hash, attachments, settings and components, with one value on each line. */
  description: string;
  /** The pipeline file, with parameters substituted and without comments or tests. Null for a program, or if `restricted`. */
  file: string | null;
  /** The topology has a file, but the caller's role may not see it. */
  restricted: boolean;
  /** The sections of `file`. */
  sections: Section[];
  version: number;
}

/** An applied action. */
export interface Done {
  done: string;
  /** An earlier request with the same ID had already applied it. */
  repeated: boolean;
  revision: number;
  /** Effects that the caller may not expect, such as discarded keyed state. */
  warnings: string[];
}

/** The metrics of a subscription. */
export interface EdgeMetrics {
  /** The emitting component. */
  from: string;
  /** The receiver's queues. */
  queue: Queue;
  /** Rows received. */
  rows_per_s: number;
  /** The stream. */
  stream: string;
  /** The receiving component. */
  to: string;
}

/** Errors or rejected records whose messages differ only in numbers and quoted text. */
export interface ErrorGroup {
  component: string;
  /** An estimate: slots report only their latest message, which is credited with all since the previous sample. */
  count: number;
  first_seen_ms: number;
  kind: ErrorKind;
  last_seen_ms: number;
  /** The latest message. */
  message: string;
}

/** The kind of an `ErrorGroup`. */
export type ErrorKind =
  | "error"
  | "rejected";

/** An entry of the cluster's event log. */
export interface Event {
  /** The user who caused it, or empty. */
  actor: string;
  /** The time, in RFC 3339. */
  at: string;
  /** The kind, such as `worker-dead`. */
  kind: string;
  /** The address of the request, or empty. */
  origin: string;
  /** The ID of the request, or empty. */
  request_id: string;
  /** The revision that caused it. Several events can share one. */
  revision: number;
  /** The affected object, such as `worker node-1`. */
  subject: string;
  /** A description. */
  text: string;
}

/** An executor and its placement. */
export interface Executor {
  /** The executor's component. */
  component: string;
  /** The executor's first task. */
  first_task: number;
  /** The executor's last task, inclusive. */
  last_task: number;
  /** The reason that it is unplaced. */
  reason: Concern | null;
  /** The executor's slot, unless it is unplaced. */
  slot: Slot | null;
}

/** The body of every error response, and of a `failure` event. */
export interface Failure {
  cause: string;
  /** A stable code, such as `SQ5001`. */
  code: string;
  next_step: string;
  /** The errors in a pipeline's text, if they are the cause. */
  problems?: PipelineProblem[];
  /** The same request may succeed later. */
  retry: boolean;
  /** The HTTP status, also inside a stream. */
  status: number;
}

/** The checkpoint that an answer comes from. */
export interface Freshness {
  /** The time since the results were last known to be current. */
  age_ms: number;
  /** The time at which the checkpoint began, in Unix milliseconds. */
  checkpoint_at_ms: number;
  /** The pipeline's health: `green`, `amber` or `red`, or `unknown` without a leader. At least `amber` if the results are stale. */
  health: string;
  /** The pipeline has had no input since the checkpoint, which is then current whatever its age. */
  idle: boolean;
  pipeline: string;
  /** Pass it as `after` to get an answer that is at least as new. */
  position: string;
  /** The reason why the results are stale. It is null if they are current. */
  stale_cause: string | null;
}

/** The declared graph. It exists even when no slot reports. */
export interface Graph {
  edges: GraphEdge[];
  nodes: GraphNode[];
}

/** A subscription. */
export interface GraphEdge {
  from: string;
  /** Such as `shuffle` or `fields(word)`. */
  grouping: string;
  stream: string;
  to: string;
}

/** A component. */
export interface GraphNode {
  component: string;
  executors: number;
  /** It emits nothing but rejected or late records, and is not a view. */
  is_sink: boolean;
  is_spout: boolean;
  streams: GraphStream[];
  tasks: number;
  /** The name of the view, if the component is one. */
  view: string | null;
}

/** An output stream. */
export interface GraphStream {
  fields: string[];
  name: string;
}

/** The effect of a crash on a sink's output. */
export interface Guarantee {
  /** `exactly once`, `at least once` or `best effort`. */
  level: string;
  /** The reasons for the level, and its limits. */
  reasons: string[];
  /** The sink's name. */
  sink: string;
}

/** The health of a cluster or one of its parts. */
export type Health =
  | "green"
  | "amber"
  | "red"
  | "unknown";

/** Up to an hour of averages, as columns of equal length. Null marks a gap. */
export interface History {
  at_ms: number[];
  blocked: (number | null)[];
  /** For the whole topology: the highest of its components. The same holds for `blocked`. */
  busy: (number | null)[];
  /** The measured use of the topology's slots. A component has none. 100 is one core. */
  cpu_percent: (number | null)[];
  /** For the whole topology: rows that its spouts emit. */
  emitted_per_s: (number | null)[];
  /** For the whole topology: rows that all its bolts execute. */
  executed_per_s: (number | null)[];
  /** The executors that report metrics. */
  executors: (number | null)[];
  /** For the whole topology: roots that fail or time out. */
  failed_per_s: (number | null)[];
  lag: (number | null)[];
  memory_bytes: (number | null)[];
  /** Complete latency for a spout or the whole topology, and execute latency for a bolt. */
  p50_ns: (number | null)[];
  p99_ns: (number | null)[];
  step_ms: number;
}

/** Log lines of one slot. */
export interface LogBatch {
  lines: string[];
  /** The reason that this slot's lines are unavailable, or empty. */
  notice: string;
  slot: Slot | null;
  /** `stdout` or `stderr`. */
  source: string;
}

/** The level of a topology's logs. */
export type LogLevel =
  | "default"
  | "error"
  | "warn"
  | "info"
  | "debug"
  | "trace";

/** A master daemon. */
export interface Master {
  /** The gRPC address. */
  address: string;
  /** The leader can reach it. */
  alive: boolean;
  /** The last revision that it has applied. */
  applied: number;
  /** The highest feature level that the master supports. */
  feature_level: number;
  /** The number of committed entries that it lacks. */
  lag: number;
  /** The number of packages that it lacks. */
  missing_blobs: number;
  /** The number of checkpoint files that it has failed to store. */
  missing_checkpoint_files: number;
  /** The master's name. */
  name: string;
  /** The Raft ID, in hexadecimal. */
  raft_id: string;
  /** `leader`, `follower`, `learner` or `unknown`. */
  role: string;
}

/** `local` is `squall run --ui`: one topology, and no workers, masters, events, logs, versions or actions. */
export type Mode =
  | "cluster"
  | "local";

/** A planned change in an executor's placement. */
export interface Move {
  /** The executor's component. */
  component: string;
  /** The executor's first task. */
  first_task: number;
  /** The executor's current slot, if any. */
  from: Slot | null;
  /** The executor's last task, inclusive. */
  last_task: number;
  /** The reason for the move. */
  reason: string;
  /** The executor's new slot, if any. */
  to: Slot | null;
  /** The executor's topology. */
  topology: string;
}

/** Percentiles of the values since the previous report. They are null if there were none. */
export interface Percentiles {
  /** The number of values. */
  count: number;
  /** The maximum. */
  max: number | null;
  /** The median. */
  p50: number | null;
  /** The 99th percentile. */
  p99: number | null;
  /** The 99.9th percentile. */
  p999: number | null;
}

/** A stored version of a pipeline. */
export interface Pipeline {
  base_folder: string;
  /** The pipeline's files, each with its blob ID. */
  blobs: { [key: string]: string };
  group: string;
  name: string;
  params: { [key: string]: string };
  release: string;
  /** The revision of the topology's last change. */
  revision: number;
  targets: string[];
  /** Here and in `params`, each literal secret is replaced by a mask such as `<hidden 1>`. */
  text: string;
  version: number;
}

/** The effect of applying a pipeline. */
export interface PipelineChange {
  /** `create`, `update`, `none` or `unknown`. */
  action: string;
  concerns: Concern[];
  /** A unified diff of the text, with literal secrets masked. Other changes follow, in lines that start with `~`. */
  diff: string;
  /** The class of an update: `same-results`, `from-now-on`, `reset` or `rebuild`. */
  edit: string | null;
  /** Effects on running topologies and keyed state. Only a plan has these, `unplaced` and `concerns`. */
  effects: string[];
  name: string;
  /** The release that runs the pipeline after the change. */
  release: string;
  /** The pipeline's revision before the change, or 0 if it is new. */
  revision: number;
  /** The tables, topics and paths that the pipeline writes. */
  targets: string[];
  unplaced: Executor[];
  /** The version after applying. In a plan, the current version. */
  version: number;
  warnings: string[];
}

/** The result of checking a pipeline. */
export interface PipelineCheck {
  /** Empty if there are problems. */
  name: string;
  problems: PipelineProblem[];
}

/** An error in a pipeline's text. */
export interface PipelineProblem {
  cause: string;
  code: string;
  /** Starts at 1, and counts characters. */
  column: number | null;
  /** Starts at 1. Null if the problem has no place in the text. */
  line: number | null;
  /** May be empty. */
  next_step: string;
}

/** A pipeline to check, plan or apply. */
export interface PipelineRequest {
  /** An absolute path on the workers, against which relative paths of sources and sinks are resolved. */
  base_folder?: string;
  /** The version that was edited. It supplies masked secrets, and the parts that this request leaves out. */
  based_on?: PipelineVersion | null;
  /** Like `files`, for contents that were stored with the gRPC call `Blobs.Put`. The values are blob IDs. */
  blobs?: { [key: string]: string };
  /** Sinks that get a complete result delete the other keys of their targets. */
  delete_stale?: boolean;
  /** The `revision` of a plan. The request is refused if the pipeline has changed since. */
  expected_revision?: number | null;
  /** The contents of the text files that the pipeline names, by relative path. */
  files?: { [key: string]: string };
  /** Keeps the results so far, and applies the edit only to later rows. */
  from_now_on?: boolean;
  /** A label for `squall apply --prune`. If empty, the pipeline keeps its label. */
  group?: string;
  /** Values that override those in `[params]`. */
  params?: { [key: string]: string };
  /** Computes the results of an existing pipeline again from its history. */
  rebuild?: boolean;
  /** Components of an existing pipeline that start empty, along with everything downstream of them. */
  reset?: string[];
  /** With `rebuild`: replays Kafka topics from this Unix time, instead of from where the pipeline started. */
  since_ms?: number | null;
  /** Accepts a start with empty state, even if that overwrites totals or loses keyed state. */
  start_empty?: boolean;
  /** A pipeline, in TOML or SQL. At most 256 KiB. */
  text?: string;
  /** Moves an existing pipeline to the leader's release. */
  upgrade?: boolean;
}

/** Identifies a version of a pipeline. */
export interface PipelineVersion {
  name: string;
  /** Defaults to the current version. */
  version?: number;
}

/** The predicted effect of an action. */
export interface Preview {
  /** The equivalent CLI command. */
  command: string;
  concerns: Concern[];
  /** Effects on running topologies and keyed state. */
  effects: string[];
  /** Send this with the action, so that it is refused if its target has changed since the preview. */
  expected_revision: number | null;
  moves: Move[];
  /** Send this with the action, so that it is applied at most once. It is valid for 100 s. */
  request_id: string;
  /** One sentence that describes the action. */
  summary: string;
  unplaced: Executor[];
}

export interface QueryAnswer {
  columns: ResultColumn[];
  /** One entry for each pipeline that the query has read. */
  freshness: Freshness[];
  /** Each row has a value for each column. */
  rows: Json[][];
}

/** A component's input queues. */
export interface Queue {
  /** The capacity, or 0 if the component is chained and has no queue. */
  bound: number;
  /** The number of queued rows. */
  rows: number;
  /** The average number of blocked senders. */
  senders_waiting: number;
}

/** The progress of a rebuild beside the running version. */
export interface RebuildProgress {
  /** Whether the input arrives as fast as the rebuild reads it. */
  cannot_catch_up: boolean;
  /** The keys that they would delete, once that is known. */
  deletions: number | null;
  /** The number that it has yet to read, as far as it knows. */
  left: number;
  /** The records and stored rows that it has read. */
  read: number;
  /** The rows that sinks would write at the switch, once that is known. */
  writes: number | null;
}

/** An amount of CPU and memory. */
export interface Resources {
  /** The CPU, in hundredths of a core. */
  cpu_percent: number;
  /** Mebibytes of memory. */
  memory_mib: number;
}

export interface ResultBegin {
  /** The position to which the step leads. */
  position: string;
}

export interface ResultChanges {
  /** Each has the columns of the identity. */
  deletions: ResultRow[];
  result: string;
  /** Each replaces the row with its identity. */
  upserts: ResultRow[];
}

export interface ResultColumn {
  name: string;
  /** As in a pipeline file. */
  type: string;
}

export interface ResultInfo {
  /** The stored size. */
  bytes: number;
  columns: ResultColumn[];
  freshness: Freshness | null;
  /** The columns that identify a row. */
  identity: string[];
  /** The columns by which rows are looked up. */
  key: string[];
  name: string;
  /** The column that sorts the rows of one key, highest first. */
  order: string | null;
  pipeline: string;
  /** The reason why the result cannot be read yet. It then has no columns. */
  problem: string | null;
}

export interface ResultList {
  results: ResultInfo[];
}

export interface ResultPage {
  columns: ResultColumn[];
  freshness: Freshness;
  /** Pass it as `page` to get the next rows. It is null on the last page. */
  next_page: string | null;
  rows: ResultRow[];
}

export interface ResultQuery {
  /** A position of a pipeline that the query reads. The answer is at least as new. */
  after?: string;
  /** The values of `$1`, `$2` and so on: strings, numbers, booleans or null. */
  parameters?: Json[];
  /** One `SELECT`, which names a result as `PIPELINE.RESULT`. */
  sql: string;
}

/** The subscriber must discard its rows of a result. */
export interface ResultReset {
  /** `start`, `rebuilt`, `expired` or `replaced`. After the last, the result may lack rows that the subscriber had. */
  cause: string;
  /** Identifies the latest time that the result was replaced. */
  origin: string;
  result: string;
}

/** A row as the server has written it, which keeps all digits of its numbers. */
export type ResultRow =
  | { [key: string]: Json };

/** A caller's permissions. Each role includes those before it. */
export type Role =
  | "read"
  | "operate"
  | "admin";

/** A topology's autoscaling settings, advice and recent decisions. */
export interface Scaling {
  /** The advice for each chain of components. */
  advice: ScalingAdvice[];
  /** The last ten decisions, oldest first. */
  decisions: ScalingDecision[];
  /** Names a full worker and an idle one if an even spread would help, or is empty. */
  imbalance: string;
  /** An operator or a rebalance has paused autoscaling. */
  paused: boolean;
  /** The components that scale automatically. */
  ranges: ScalingRange[];
  /** The topology's name. */
  topology: string;
  /** The reason that there is no advice now, or empty. */
  waiting: string;
}

/** The recommended parallelism of a component, or of a chain of them. */
export interface ScalingAdvice {
  /** The calculation. */
  arithmetic: string;
  /** The components, parents first. */
  components: string[];
  /** The current parallelism. */
  executors: number;
  /** `hot_key`, `partitions`, `tasks`, `cores`, `slow_sink`, `maximum` or `no_gain`, if more executors are not enough. */
  limit: string | null;
  /** Describes the limit and a next step, or is empty. */
  limit_text: string;
  /** The recommended parallelism. */
  recommended: number;
  /** The share of its time that the busiest executor would need to keep up. */
  utilization: number;
}

/** A change in a component's number of executors. */
export interface ScalingChange {
  /** The component. */
  component: string;
  /** The number before the decision. */
  from: number;
  /** The number after it. */
  to: number;
}

/** An automatic change to a topology. */
export interface ScalingDecision {
  /** The time of the decision, in RFC 3339. */
  at: string;
  /** The components whose parallelism changed. */
  changes: ScalingChange[];
  /** `grow`, `shrink`, `hold`, `undo`, `spread` or `clamp`. */
  kind: string;
  /** The measurements that led to the decision. */
  reason: string;
}

/** The bounds of a component's parallelism. */
export interface ScalingRange {
  /** The component. */
  component: string;
  /** The highest parallelism. */
  max: number;
  /** The lowest parallelism. */
  min: number;
}

/** A spout, bolt, sink, view or table in a pipeline file. */
export interface Section {
  /** The columns that it emits or, for a sink or view, reads. */
  columns: SectionColumn[];
  name: string;
  /** The other options, as TOML. */
  options: string;
  /** `spout`, `bolt`, `sink`, `view` or `table`. */
  role: string;
  sql: string | null;
  /** The connector or operator. Null if an earlier release submitted the file. */
  type: string | null;
}

/** A column of a stream. */
export interface SectionColumn {
  name: string;
  /** `event time`, `update key` or empty. */
  note: string;
  type: string;
}

/** The caller and the server. */
export interface Session {
  /** The cluster requires a token or certificate. */
  auth_required: boolean;
  mode: Mode;
  /** The server's software version. */
  release: string;
  role: Role;
  /** Null if the caller is anonymous. */
  user: string | null;
}

/** A request to sign in. */
export interface SignIn {
  token: string;
}

/** A slot on a worker. */
export interface Slot {
  /** The slot's number on that worker. */
  number: number;
  /** The worker's name. */
  worker: string;
}

/** A slot's process. */
export interface SlotStatus {
  /** The address on which it accepts tuples. */
  address: string;
  /** The assignment that it runs. */
  assignment_version: number;
  /** The number of consecutive failures. */
  failures: number;
  /** Increases with each restart. */
  incarnation: number;
  /** The process ID, or 0. */
  pid: number;
  /** The slot. */
  slot: Slot | null;
  /** `unheard`, `starting`, `running`, `stopping`, `exited`, `waiting` or `kept`. */
  state: string;
  /** Details, such as the reason that it is not running. */
  text: string;
  /** The measured use. Null until the worker has measured the process. */
  usage: Usage | null;
}

/** The cluster's health and size. */
export interface Status {
  /** The master that answered. */
  answered_by: string;
  /** The cluster's ID. */
  cluster_id: string;
  /** Health issues: the most severe first, and each cause before its consequences. */
  concerns: Concern[];
  /** The cluster epoch, which increases with each restore. */
  epoch: number;
  /** The number of executors. */
  executors: number;
  /** The number of executors that have a slot. */
  executors_placed: number;
  /** The cluster's feature level. */
  feature_level: number;
  /** The worst health of any part. */
  health: Health;
  /** The leader's name, or empty if there is none. */
  leader: string;
  /** The number of masters. */
  masters: number;
  /** The number of reachable masters. */
  masters_alive: number;
  /** The position in the replicated log. */
  revision: number;
  /** The number of assigned slots. */
  slots: number;
  /** The number of slots with a running process. */
  slots_running: number;
  /** The masters have no quorum, so the data may be out of date. */
  stale: boolean;
  /** The Raft term. */
  term: number;
  /** The number of topologies. */
  topologies: number;
  /** The number of workers. */
  workers: number;
  /** The number of live workers. */
  workers_alive: number;
}

/** Sampled rows of one slot. */
export interface TapBatch {
  fields: string[];
  /** The reason that this slot cannot be tapped, or empty. */
  notice: string;
  rows: TapRow[];
  /** Rows that were emitted but not sampled since this slot's previous batch. */
  skipped: number;
  slot: Slot | null;
}

/** A sampled row. */
export interface TapRow {
  at_ms: number;
  task: number;
  /** Timestamps, bytes and integers beyond 2^53 are strings. */
  values: Json[];
}

/** A problem that a task reports. */
export interface TaskProblem {
  /** The description of the problem. */
  cause: string;
  /** The task needs an operator. Otherwise it is retrying. */
  fatal: boolean;
  /** The task. */
  task: number;
}

/** The rows that a task receives, or emits if it belongs to a spout. */
export interface TaskRows {
  component: string;
  /** Since the task last started or moved. */
  rows: number;
  rows_per_s: number;
  task: number;
}

/** A topology's graph, metrics and placement. */
export interface TopologyDetail {
  /** The time of the sample on the server's clock, in Unix milliseconds. */
  at_ms: number;
  /** The component that limits throughput. */
  bottleneck: string | null;
  /** Null if the topology takes no checkpoints. */
  checkpoints: Checkpoints | null;
  concerns: Concern[];
  /** The tracking of tuples: `at-least-once` or `at-most-once`. A sink's guarantee can be stronger or weaker. */
  delivery: string;
  /** Most recent first. */
  errors: ErrorGroup[];
  executors: Executor[];
  graph: Graph;
  /** The guarantee of each sink. Only pipeline files state them. */
  guarantees: Guarantee[];
  /** The level that the `log-level` action set. Empty for the default. */
  log_level: string;
  /** Null if no slot reports. */
  metrics: TopologyMetrics | null;
  /** Executors are migrating. */
  moving: boolean;
  /** Null in a local run. */
  scaling: Scaling | null;
  slots: SlotStatus[];
  /** The masters have no quorum, so the data may be out of date. */
  stale: boolean;
  /** The time at which a killed topology stops, in RFC 3339. */
  stops_at: string | null;
  summary: TopologySummary;
  /** The tasks of the components that have more than one. */
  tasks: TaskRows[];
  upgrade: Upgrade | null;
  views: ViewSpec[];
}

/** A topology's metrics. */
export interface TopologyMetrics {
  /** The components, in the order in which rows flow. */
  components: ComponentMetrics[];
  /** The subscriptions, by receiver. */
  edges: EdgeMetrics[];
  /** The number of reporting slots. */
  processes: number;
  /** The number of peers and streams that its slots rejected. */
  refused: number;
  /** The number of times that a slot lost a peer. */
  slots_lost: number;
  /** The topology's name. */
  topology: string;
}

/** A topology and its throughput. Rates are null if no slot reports. */
export interface TopologyOverview {
  complete_p99_ns: number | null;
  /** Rows that its spouts emit. */
  emitted_per_s: number | null;
  /** Roots that fail or time out. */
  failed_per_s: number | null;
  /** Input that is unread or uncommitted, in its sources' units. Null if no component reports lag. */
  lag: number | null;
  /** Bad records that were rejected or skipped since its processes started. */
  rejected: number | null;
  /** Bad records that its components reject or skip. */
  rejected_per_s: number | null;
  /** Up to 60 values of `emitted_per_s`, 5 s apart, oldest first. */
  sparkline: (number | null)[];
  summary: TopologySummary;
  views: ViewSpec[];
}

/** A topology's state and size. */
export interface TopologySummary {
  /** The number of components. */
  components: number;
  /** The number of executors. */
  executors: number;
  /** The label that a pipeline was applied with, or empty. */
  group: string;
  /** The cluster has the pipeline's text, so it can be edited. */
  has_text: boolean;
  /** The topology's health. */
  health: Health;
  /** The topology's name. */
  name: string;
  /** The number of executors that have a slot. */
  placed: number;
  /** The release of Squall that runs a pipeline. Empty for other programs. */
  release: string;
  /** The revision of the last change. */
  revision: number;
  /** `active`, `inactive`, `finished`, `restored`, `killed` or `unknown`. */
  state: string;
  /** The time of submission, in RFC 3339. */
  submitted_at: string;
  /** The submitting user, or empty. */
  submitted_by: string;
  /** The number of tasks. */
  tasks: number;
  /** The measured use of its slots. Null until they report. */
  usage: Usage | null;
  /** The current version. */
  version: number;
  /** The number of workers that run it. */
  workers: number;
}

/** The standby version of a topology during an upgrade. */
export interface Upgrade {
  /** The time at which the old version stops, if known. */
  ends_at: string | null;
  /** The standby version's executors. */
  executors: Executor[];
  /** Set while the new version replays the history. */
  rebuild: RebuildProgress | null;
  /** The start of the stage, in RFC 3339. */
  since: string;
  /** The standby version's processes. */
  slots: SlotStatus[];
  /** `prepare`, `drain`, `hand`, `wait` or `return`. */
  stage: string;
  /** The standby version. */
  version: number;
}

/** Measured use of a machine. */
export interface Usage {
  /** Hundredths of a core, over the last few seconds. */
  cpu_percent: number;
  /** The size of state files and logs. */
  disk_bytes: number;
  /** Resident memory. Pages that processes share are divided among them. */
  memory_bytes: number;
}

/** A version of a topology. */
export interface Version {
  /** This version is running. */
  current: boolean;
  /** The SHA-256 of its package. */
  package: string;
  /** The release of Squall that runs a pipeline. Empty for other programs. */
  release: string;
  /** The revision that created it. */
  revision: number;
  /** The time of submission, in RFC 3339. */
  submitted_at: string;
  /** The submitting user, or empty. */
  submitted_by: string;
  /** The version number. */
  version: number;
}

/** The retained versions of a topology. */
export interface Versions {
  /** The masters have no quorum, so the data may be out of date. */
  stale: boolean;
  /** The versions. */
  versions: Version[];
}

/** The way in which a view is drawn. */
export type ViewKind =
  | "line"
  | "bar"
  | "table"
  | "number";

/** The definition of a view. */
export interface ViewSpec {
  /** A line chart keeps its whole range, instead of its latest rows. */
  downsample: boolean;
  kind: ViewKind;
  name: string;
  /** A line chart has one line per distinct value of this column. */
  series: string | null;
  title: string;
  /** The horizontal axis of a line chart, or the label of a bar. */
  x: string | null;
  /** The columns to draw. A bar chart and a number have one. */
  y: string[];
}

/** The complete content of a view. It replaces the view's previous update. */
export interface ViewUpdate {
  columns: string[];
  /** Rows were left out, by downsampling or to stay within the view's limit. */
  partial: boolean;
  /** Rows that the view has received. Without checkpoints, the count restarts with its task. */
  received: number;
  /** A line chart's rows ascend by `x`, a bar chart's descend by `y`, and a table's are oldest first. */
  rows: Json[][];
  /** The time of the last change in Unix milliseconds, or null before the first row. */
  updated_ms: number | null;
  view: string;
}

/** A worker daemon. */
export interface Worker {
  /** The daemon's address. */
  address: string;
  /** The resources that the worker offers. */
  capacity: Resources;
  /** The worker gets no new executors. */
  draining: boolean;
  /** The number of executors. */
  executors: number;
  /** Increases with each restart of the daemon. */
  incarnation: number;
  /** The worker's name. */
  name: string;
  /** The operating system and CPU architecture. Empty if the worker has not reported them. */
  platform: string;
  /** The end of a quarantine, in RFC 3339. */
  quarantined_until: string | null;
  /** The daemon's release. Empty if it is not connected, or older than 0.4. */
  release: string;
  /** The revision of the last change. */
  revision: number;
  /** The age of the last heartbeat. */
  silent_ms: number;
  /** The number of slots. */
  slots: number;
  /** The number of assigned slots. */
  slots_used: number;
  /** `alive`, `suspect`, `cut-off`, `dead`, `left` or `unknown`. */
  state: string;
  /** Tags that components can require. */
  tags: string[];
  /** The measured use. Null if the worker is not connected, or cannot measure it. */
  usage: WorkerUsage | null;
  /** The resources that its executors reserve. */
  used: Resources;
  /** The availability zone. */
  zone: string;
}

/** Up to an hour of the measured use of a worker and its slots, as columns of equal length. Null marks a gap. */
export interface WorkerHistory {
  at_ms: number[];
  /** 100 is one core. */
  cpu_percent: (number | null)[];
  memory_bytes: (number | null)[];
  step_ms: number;
}

/** The measured use of a worker, and the room that its machine has left. */
export interface WorkerUsage {
  /** Hundredths of a core, over the last few seconds. */
  cpu_percent: number;
  /** The free space of the file system that holds the data directory. */
  disk_available_bytes: number;
  /** The size of state files and logs. */
  disk_bytes: number;
  /** The size of that file system. */
  disk_size_bytes: number;
  /** The memory that is available to new processes. */
  memory_available_bytes: number;
  /** Resident memory. Pages that processes share are divided among them. */
  memory_bytes: number;
}

//! Defines the fake master's responses.

use std::time::{SystemTime, UNIX_EPOCH};

use squall_control::Unplaced;
use squall_control::plan::{Comparison, Drawback, Exclusion, WorkerStatus};
use squall_proto::v1;
use squall_types::{Code, codes};

use crate::commands::fake::ClusterState;

const USAGE: v1::Usage = v1::Usage { cpu_percent: 12, memory_bytes: 48 << 20, disk_bytes: 3 << 20 };

/// A topology's description, as its program prints it.
pub const DESCRIPTION: &str = r#"{"name": "word-count", "components": []}"#;

/// A fixed time: 2026-01-31 12:30 UTC.
const THEN: u64 = 1_769_862_600_000;
/// The SHA-256 of `some bytes`.
const PACKAGE: &str = "0d22cdcc10e6d049dbe1af5123d50873fdfc1a4f58306e58cb6241be9472014d";

/// Returns the time `minutes` before now, for values that are shown as an age.
fn before(minutes: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    u64::try_from(now).unwrap() - minutes * 60_000 - 20_000
}

pub fn applied() -> v1::Applied {
    v1::Applied { revision: 42, repeated: false }
}

fn concern(health: v1::Health, subject: &str, code: Code, text: &str) -> v1::Concern {
    let (cause, next_step) = text.split_once("; ").unwrap_or((text, ""));
    let (cause, next_step) = (cause.to_owned(), next_step.to_owned());
    v1::Concern {
        health: health.into(),
        subject: subject.to_owned(),
        code: code.to_string(),
        cause,
        next_step,
        ..v1::Concern::default()
    }
}

fn unplaced() -> Unplaced {
    Unplaced::NoMemory { needed_mib: 4_096, most_mib: 1_024 }
}

fn concerns(cluster_state: ClusterState) -> Vec<v1::Concern> {
    let amber = |subject: &str, code, text: &str| concern(v1::Health::Amber, subject, code, text);
    let red = |subject: &str, code, text: &str| concern(v1::Health::Red, subject, code, text);
    let no_leader = "the masters have no leader: topologies keep running, but changes and rescheduling are blocked; \
        start the masters that are down and check their connectivity; if quorum is lost, run squall masters recover";
    match cluster_state {
        ClusterState::Amber => vec![
            amber(
                "worker node-2",
                codes::WORKER_AMBER,
                "the worker is dead; restart it, or remove it with `squall nodes remove node-2`",
            ),
            amber("topology word-count", codes::UNPLACED, &format!("1 of 3 executors are not placed: {}", unplaced())),
        ],
        ClusterState::Red => vec![
            red(
                "topology word-count",
                codes::UNPLACED,
                &format!("3 of 3 executors are not placed: {}", Unplaced::NoWorkers),
            ),
            amber("master m-3", codes::MASTER_AMBER, "the master is unreachable; start it, or check its log"),
        ],
        ClusterState::Stale => vec![red("cluster", codes::NO_QUORUM, no_leader)],
        _ => Vec::new(),
    }
}

pub fn status(cluster_state: ClusterState) -> v1::StatusResponse {
    let health = match cluster_state {
        ClusterState::Amber => v1::Health::Amber,
        ClusterState::Red | ClusterState::Stale => v1::Health::Red,
        _ => v1::Health::Green,
    };
    let placed = match cluster_state {
        ClusterState::Amber => 2,
        ClusterState::Red => 0,
        _ => 3,
    };
    let (topologies, executors, workers) = if cluster_state == ClusterState::Empty { (0, 0, 0) } else { (1, 3, 2) };
    v1::StatusResponse {
        cluster_id: "c-16de5c7f5ff7f8e1".to_owned(),
        health: health.into(),
        concerns: concerns(cluster_state),
        revision: 42,
        term: 3,
        leader: if cluster_state == ClusterState::Stale { String::new() } else { "m-1".to_owned() },
        answered_by: "m-2".to_owned(),
        stale: cluster_state == ClusterState::Stale,
        masters: 3,
        masters_alive: if matches!(cluster_state, ClusterState::Healthy | ClusterState::Empty) { 3 } else { 2 },
        workers,
        workers_alive: if cluster_state == ClusterState::Healthy { 2 } else { 0 },
        topologies,
        executors,
        executors_placed: placed.min(executors),
        epoch: 1,
        feature_level: 2,
        slots: u32::from(executors > 0) * 2,
        slots_running: if cluster_state == ClusterState::Healthy { 2 } else { u32::from(placed > 0) },
        now_ms: 0,
        release: "0.1.0".to_owned(),
        scaling: Vec::new(),
        notes: Vec::new(),
        workers_wanted: if cluster_state == ClusterState::Stale { 0 } else { 1 },
    }
}

pub fn masters(cluster_state: ClusterState) -> v1::MastersResponse {
    let master = |name: &str, raft_id: &str, role: v1::MasterRole, alive| v1::Master {
        name: name.to_owned(),
        raft_id: raft_id.to_owned(),
        address: format!("{name}.example.org:7400"),
        role: role.into(),
        alive,
        applied: 42,
        lag: u64::from(!alive) * 7,
        feature_level: 2,
        missing_blobs: u32::from(!alive),
        missing_checkpoint_files: u32::from(!alive) * 3,
    };
    let leader = if cluster_state == ClusterState::Stale { v1::MasterRole::Follower } else { v1::MasterRole::Leader };
    let masters = vec![
        master("m-1", "ab9d91604be69c21", leader, true),
        master("m-2", "c5fee1471ee6991f", v1::MasterRole::Follower, cluster_state == ClusterState::Healthy),
        master("m-3", "f1f0508ea1ee8dd9", v1::MasterRole::Learner, cluster_state == ClusterState::Healthy),
    ];
    v1::MastersResponse { masters, revision: 42, stale: cluster_state == ClusterState::Stale }
}

pub fn workers(cluster_state: ClusterState) -> v1::WorkersResponse {
    let worker = |name: &str, state: v1::WorkerState, admin: v1::WorkerAdmin| v1::Worker {
        release: "0.4.0".to_owned(),
        usage: Some(v1::WorkerUsage { total: Some(USAGE), disk_available_bytes: 40 << 30, ..Default::default() }),
        name: name.to_owned(),
        state: state.into(),
        admin: admin.into(),
        zone: "east".to_owned(),
        tags: vec!["gpu".to_owned(), "ssd".to_owned()],
        address: format!("{name}.example.org:7500"),
        slots: 4,
        slots_used: 1,
        capacity: Some(v1::Resources { cpu_percent: 800, memory_mib: 16_384 }),
        used: Some(v1::Resources { cpu_percent: 30, memory_mib: 384 }),
        executors: 3,
        incarnation: 7,
        silent_ms: 120,
        quarantined_until_ms: 0,
        revision: 5,
        platform: "linux-x86_64".to_owned(),
        stopping: Vec::new(),
    };
    let (alive, open) = (v1::WorkerState::Alive, v1::WorkerAdmin::Open);
    let workers = match cluster_state {
        ClusterState::Empty => Vec::new(),
        ClusterState::Amber => vec![
            worker("node-1", alive, v1::WorkerAdmin::Draining),
            v1::Worker { executors: 0, silent_ms: 3_721_400, ..worker("node-2", v1::WorkerState::Dead, open) },
            v1::Worker { quarantined_until_ms: THEN, zone: String::new(), ..worker("node-3", alive, open) },
        ],
        _ => vec![worker("node-1", alive, open), v1::Worker { tags: Vec::new(), ..worker("node-2", alive, open) }],
    };
    v1::WorkersResponse { workers, revision: 42, stale: cluster_state == ClusterState::Stale }
}

fn slot(worker: &str, number: u32) -> v1::Slot {
    v1::Slot { worker: worker.to_owned(), number }
}

fn executor(component: &str, tasks: (u32, u32), at: Option<v1::Slot>, reason: Option<&Unplaced>) -> v1::Executor {
    let subject = format!("executor word-count/{component}[{} {}]", tasks.0, tasks.1);
    let reason = reason.map(|why| concern(v1::Health::Amber, &subject, codes::UNPLACED, &why.to_string()));
    v1::Executor { component: component.to_owned(), first_task: tasks.0, last_task: tasks.1, slot: at, reason }
}

fn executors(cluster_state: ClusterState) -> Vec<v1::Executor> {
    let no_workers = Unplaced::NoWorkers;
    let last = match cluster_state {
        ClusterState::Amber => executor("count", (3, 5), None, Some(&unplaced())),
        _ => executor("count", (3, 5), Some(slot("node-2", 0)), None),
    };
    let (one, two) = (("words", (1, 1)), ("split", (2, 2)));
    if cluster_state == ClusterState::Red {
        return [one, two, ("count", (3, 5))].map(|(id, tasks)| executor(id, tasks, None, Some(&no_workers))).into();
    }
    let placed = [one, two].map(|(id, tasks)| executor(id, tasks, Some(slot("node-1", 0)), None));
    placed.into_iter().chain([last]).collect()
}

fn summary(cluster_state: ClusterState) -> v1::TopologySummary {
    let placed = executors(cluster_state).iter().filter(|executor| executor.slot.is_some()).count();
    v1::TopologySummary {
        idle: false,
        release: String::new(),
        group: String::new(),
        has_text: false,
        usage: Some(USAGE),
        name: "word-count".to_owned(),
        state: v1::TopologyState::Active.into(),
        version: 3,
        revision: 40,
        components: 3,
        executors: 3,
        tasks: 5,
        placed: u32::try_from(placed).unwrap(),
        workers: 2,
        health: match placed {
            3 => v1::Health::Green,
            0 => v1::Health::Red,
            _ => v1::Health::Amber,
        }
        .into(),
        submitted_at_ms: before(200),
        submitted_by: "ann".to_owned(),
    }
}

pub fn topologies(cluster_state: ClusterState) -> v1::ListTopologiesResponse {
    let killed = v1::TopologySummary {
        name: "old".to_owned(),
        state: v1::TopologyState::Killed.into(),
        submitted_at_ms: before(3 * 24 * 60),
        submitted_by: String::new(),
        ..summary(ClusterState::Healthy)
    };
    let topologies =
        if cluster_state == ClusterState::Empty { Vec::new() } else { vec![killed, summary(cluster_state)] };
    v1::ListTopologiesResponse { topologies, revision: 42, stale: cluster_state == ClusterState::Stale }
}

pub fn topology(cluster_state: ClusterState) -> v1::Topology {
    let executors = executors(cluster_state);
    let killed = cluster_state == ClusterState::Red;
    let state = if killed { v1::TopologyState::Killed } else { v1::TopologyState::Active };
    v1::Topology {
        implies_results: true,
        log_level: String::new(),
        opening: Vec::new(),
        unproven: Vec::new(),
        rebuilding: false,
        sql_revision: 0,
        summary: Some(v1::TopologySummary { submitted_at_ms: THEN, state: state.into(), ..summary(cluster_state) }),
        description: DESCRIPTION.to_owned(),
        package: PACKAGE.to_owned(),
        config: [("topology.debug".to_owned(), "true".to_owned())].into(),
        assignment_version: 7,
        guarantees: Vec::from_iter((cluster_state != ClusterState::Stale).then(|| v1::SinkGuarantee {
            sink: "count".to_owned(),
            level: "exactly once".to_owned(),
            reasons: vec!["rows are visible after each checkpoint".to_owned()],
        })),
        concerns: executors.iter().filter_map(|executor| executor.reason.clone()).collect(),
        executors,
        stops_at_ms: if killed { THEN + 30_000 } else { 0 },
        stale: cluster_state == ClusterState::Stale,
        options: Some(v1::SubmitOptions { max_slots: 2, hard_memory: true, ..v1::SubmitOptions::default() }),
        parallelism: [("count".to_owned(), 1)].into(),
        slots: processes(cluster_state),
        beside: (cluster_state == ClusterState::Amber).then(|| v1::Beside {
            shadow: None,
            version: 4,
            stage: v1::beside::Stage::Wait.into(),
            since_ms: THEN,
            ends_at_ms: THEN + 60_000,
            executors: Vec::new(),
            slots: Vec::new(),
            on_trial: false,
        }),
        moving: false,
        unapplied: Vec::new(),
        scaling: None,
    }
}

/// Returns one running process, and one that keeps crashing.
fn processes(cluster_state: ClusterState) -> Vec<v1::SlotStatus> {
    let process = |worker: &str, state: v1::SlotState, text: &str| v1::SlotStatus {
        usage: Some(USAGE),
        slot: Some(slot(worker, 1)),
        state: state.into(),
        pid: if state == v1::SlotState::Running { 4_711 } else { 0 },
        address: if state == v1::SlotState::Running { format!("{worker}.example.org:39001") } else { String::new() },
        incarnation: 3,
        failures: if state == v1::SlotState::Running { 0 } else { 4 },
        assignment_version: 7,
        text: text.to_owned(),
    };
    let second = match cluster_state {
        ClusterState::Healthy => process("w-2", v1::SlotState::Running, ""),
        _ => process("w-2", v1::SlotState::Waiting, "exited with code 1; restarting in 1.6 s"),
    };
    if cluster_state == ClusterState::Red {
        Vec::new()
    } else {
        vec![process("w-1", v1::SlotState::Running, ""), second]
    }
}

pub fn submitted(cluster_state: ClusterState) -> v1::SubmitResponse {
    let unplaced = executors(cluster_state).into_iter().filter(|executor| executor.slot.is_none()).collect();
    v1::SubmitResponse {
        applied: Some(applied()),
        name: "word-count".to_owned(),
        version: 3,
        unplaced,
        ..Default::default()
    }
}

pub fn versions(cluster_state: ClusterState) -> v1::VersionsResponse {
    let version = |version, package: &str, by: &str| v1::TopologyVersion {
        version,
        revision: version * 10,
        package: package.to_owned(),
        submitted_at_ms: THEN + version * 60_000,
        submitted_by: by.to_owned(),
        current: version == 3,
        ..v1::TopologyVersion::default()
    };
    v1::VersionsResponse {
        versions: vec![version(2, "", ""), version(3, PACKAGE, "ann")],
        stale: cluster_state == ClusterState::Stale,
    }
}

pub fn plan(cluster_state: ClusterState) -> v1::PlanResponse {
    let moved = |component: &str, tasks: (u32, u32), from, to, reason: &str| v1::Move {
        topology: "word-count".to_owned(),
        component: component.to_owned(),
        first_task: tasks.0,
        last_task: tasks.1,
        from,
        to,
        reason: reason.to_owned(),
    };
    let moves = match cluster_state {
        ClusterState::Empty => Vec::new(),
        _ => vec![
            moved("words", (1, 1), None, Some(slot("node-1", 0)), "new executor"),
            moved("split", (2, 2), Some(slot("node-1", 0)), Some(slot("node-2", 1)), "node-1 is being drained"),
            moved("", (9, 9), Some(slot("node-2", 0)), None, "executor removed"),
        ],
    };
    let stuck = format!("executor [4 4] of other would stay on the worker: {}", Unplaced::NoWorkers);
    let concerns = match cluster_state {
        ClusterState::Amber => vec![concern(v1::Health::Amber, "worker node-1", codes::UNPLACED, &stuck)],
        _ => Vec::new(),
    };
    let state = |component: &str, groups, text: &str| v1::StateMove {
        topology: "word-count".to_owned(),
        component: component.to_owned(),
        groups,
        of: 1_024,
        text: text.to_owned(),
    };
    let states = match cluster_state {
        ClusterState::Empty => Vec::new(),
        _ => vec![state("count", 512, ""), state("old", 1_024, "it is dropped")],
    };
    let costs = match cluster_state {
        ClusterState::Empty => Vec::new(),
        _ => vec!["word-count: 1 executor(s) move while they run".to_owned()],
    };
    v1::PlanResponse { revision: 42, moves, unplaced: submitted(cluster_state).unplaced, concerns, states, costs }
}

pub fn why(cluster_state: ClusterState, asked: &str) -> v1::WhyResponse {
    let one = asked.contains('[');
    let executors: Vec<_> = executors(cluster_state).into_iter().filter(|it| !one || it.component == "count").collect();
    let mut lines = vec!["word-count@3 is active".to_owned()];
    let considered = match (cluster_state, one) {
        (ClusterState::Healthy, true) => considered(),
        (ClusterState::Amber, true) => considered().into_iter().filter(|it| it.slot.is_none()).collect(),
        _ => Vec::new(),
    };
    if !considered.is_empty() {
        lines.push(match cluster_state {
            ClusterState::Amber => format!("count[3 5]: not placed: {}", unplaced()),
            _ => {
                let verdict = "stays on node-2/0: its placement is still valid";
                format!("count[3 5]: {verdict}")
            }
        });
    }
    v1::WhyResponse { executors, lines, stale: cluster_state == ClusterState::Stale, considered, scaling: None }
}

fn considered() -> Vec<v1::Considered> {
    let candidate = |worker: &str, number, opens, behind: Option<Drawback>| v1::Considered {
        worker: worker.to_owned(),
        slot: Some(slot(worker, number)),
        opens,
        here: worker == "node-2",
        reason: behind.map_or_else(String::new, |behind| behind.to_string()),
    };
    let refused = |worker: &str, why: Exclusion| v1::Considered {
        worker: worker.to_owned(),
        reason: why.to_string(),
        ..v1::Considered::default()
    };
    vec![
        candidate("node-4", 0, true, None),
        candidate("node-2", 0, false, Some(Drawback::Load(Comparison { here: 625, best: 310 }))),
        candidate("node-1", 0, false, Some(Drawback::Component(Comparison { here: 2, best: 0 }))),
        refused("node-3", Exclusion::Tags(vec!["gpu".to_owned()])),
        refused("node-5", Exclusion::WorkerStatus(WorkerStatus::Draining)),
        refused("node-6", Exclusion::Memory { needed_mib: 4_096, left_mib: 1_024 }),
    ]
}

pub fn events(cluster_state: ClusterState, request: &v1::WatchRequest) -> Vec<v1::Event> {
    let event = |revision, kind: &str, subject: &str, text: &str, actor: &str| v1::Event {
        revision,
        at_ms: THEN + revision * 1_000,
        kind: kind.to_owned(),
        subject: subject.to_owned(),
        text: text.to_owned(),
        actor: actor.to_owned(),
        origin: if actor.is_empty() { String::new() } else { "192.0.2.7:40112".to_owned() },
        request_id: if actor.is_empty() { String::new() } else { "019c15f2-7f40-7000-8000-000000000001".to_owned() },
    };
    let all = vec![
        event(38, "worker-registered", "worker node-1", "node-1 registered with incarnation 7", ""),
        event(40, "topology-submitted", "topology word-count", "word-count was submitted as version 3", "ann"),
        event(
            41,
            "topology-assigned",
            "topology word-count",
            "word-count has assignment 7: all 3 executors are placed",
            "",
        ),
        event(42, "worker-dead", "worker node-2", "node-2 is dead: no response for 3100 ms", ""),
    ];
    let wanted = |it: &v1::Event| {
        (request.from_oldest || it.revision >= request.from_revision)
            && (request.subjects.is_empty() || request.subjects.contains(&it.subject))
    };
    if cluster_state == ClusterState::Empty { Vec::new() } else { all.into_iter().filter(wanted).collect() }
}

pub fn blobs(cluster_state: ClusterState) -> v1::ListBlobsResponse {
    let blob = |id: &str, size, used_by: &[&str], minutes| v1::Blob {
        id: id.to_owned(),
        size,
        used_by: used_by.iter().map(|&it| it.to_owned()).collect(),
        masters: vec!["m-1".to_owned(), "m-2".to_owned()],
        stored_at_ms: before(minutes),
    };
    let all = vec![
        blob(PACKAGE, 10, &["word-count@2", "word-count@3"], 200),
        blob(&PACKAGE.replace("0d22", "0d23"), 12 << 20, &[], 12),
    ];
    v1::ListBlobsResponse {
        blobs: if cluster_state == ClusterState::Empty { Vec::new() } else { all },
        stale: cluster_state == ClusterState::Stale,
    }
}

pub fn created_token() -> v1::CreateTokenResponse {
    let token = format!("sqt_{}", "0123456789abcdef".repeat(4));
    v1::CreateTokenResponse { applied: Some(applied()), token, id: "00000000000000a1".to_owned() }
}

pub fn tokens(cluster_state: ClusterState) -> v1::TokensResponse {
    let token = |id: &str, user: &str, role: v1::TokenRole, expires_at_ms| v1::Token {
        results: Vec::new(),
        id: id.to_owned(),
        user: user.to_owned(),
        role: role.into(),
        created_at_ms: THEN,
        expires_at_ms,
    };
    let all = vec![
        token("00000000000000a1", "ann", v1::TokenRole::Admin, 0),
        token("00000000000000a2", "ci", v1::TokenRole::Operate, THEN + 3_600_000),
    ];
    v1::TokensResponse { tokens: if cluster_state == ClusterState::Empty { Vec::new() } else { all } }
}

/// Returns the lines of two slots. In the amber state, one of their workers is gone.
pub fn logs(cluster_state: ClusterState, request: &v1::LogsRequest) -> Vec<v1::LogsResponse> {
    let slot = |worker: &str| Some(v1::Slot { worker: worker.to_owned(), number: 0 });
    let some = |worker: &str, source: v1::LogSource, lines: &[&str]| v1::LogsResponse {
        slot: slot(worker),
        source: source.into(),
        lines: lines.iter().filter(|line| line.contains(&request.grep)).map(|&line| line.to_owned()).collect(),
        notice: String::new(),
        mark: None,
    };
    let mut all = vec![
        some("node-1", v1::LogSource::Stderr, &["a task panicked", "red \u{1b}[31m"]),
        some("node-1", v1::LogSource::Stdout, &["ready"]),
    ];
    if cluster_state == ClusterState::Amber {
        let notice = "worker node-2 is not connected to the leader".to_owned();
        all.push(v1::LogsResponse { slot: slot("node-2"), notice, ..v1::LogsResponse::default() });
    } else {
        all.push(some("node-2", v1::LogSource::Stdout, &["ready too"]));
    }
    all
}

/// Returns the counters of two slots, which double for the second request, a second later.
pub fn stats(cluster_state: ClusterState, asked: u64) -> v1::StatsResponse {
    let all = [1, 2].map(|worker| counted(worker, asked + 1)).to_vec();
    let (topology, why) = ("word-count".to_owned(), "its worker is not reporting".to_owned());
    let gone = v1::SilentSlot { slot: Some(slot("w-2", 1)), topology, why };
    match cluster_state {
        ClusterState::Empty => v1::StatsResponse::default(),
        ClusterState::Amber => v1::StatsResponse { slots: all[..1].to_vec(), silent: vec![gone] },
        _ => v1::StatsResponse { slots: all, silent: Vec::new() },
    }
}

fn counted(worker: u32, seconds: u64) -> v1::SlotStats {
    let mut spread = squall_types::Spread::default();
    for ns in [900, 1_500, 40_000] {
        spread.add(ns, 250 * seconds);
    }
    let (spread, rows) = (Some(v1::Spread::from(&spread)), 1_000 * seconds);
    let spout = v1::ComponentStats {
        component: "sentences".to_owned(),
        is_spout: true,
        tasks: 1,
        lanes: 1,
        emitted: rows,
        acked: rows - 8,
        failed: seconds - 1,
        pending: 8,
        oldest_pending_ms: 3,
        complete: spread.clone(),
        ..v1::ComponentStats::default()
    };
    let bolt = v1::ComponentStats {
        component: "split".to_owned(),
        tasks: 2,
        lanes: 1,
        executed: rows,
        emitted: 5 * rows,
        acked: rows,
        busy_ns: 300_000_000 * seconds,
        blocked_ns: 200_000_000 * seconds,
        senders_blocked_ns: 500_000_000 * seconds,
        queued_rows: 96,
        bound_rows: 4_096,
        errors: 2,
        last_error: "no words\nin it".to_owned(),
        execute: spread.clone(),
        process: spread,
        inputs: vec![v1::InputStats { from: "sentences".to_owned(), stream: "default".to_owned(), taken: rows }],
        counters: [("skipped".to_owned(), 7)].into(),
        event_time: Some(v1::EventTime { watermark: Some(60_000_000 * i64::from(worker)), idle: false }),
        ..v1::ComponentStats::default()
    };
    let slot = Some(v1::Slot { worker: format!("node-{worker}"), number: 0 });
    let (topology, at_ns) = ("word-count".to_owned(), seconds * 1_000_000_000);
    v1::SlotStats { slot, incarnation: 1, topology, at_ns, components: vec![spout, bolt], ..v1::SlotStats::default() }
}

//! A topology that records its messages on disk, so that a test can check that no acked message is lost in any crash.
//!
//! The spout numbers its messages and records each ack. The sink records each message before it acks it. Messages that
//! are unacked when a process dies have no guarantee. A counter bolt counts messages by key in keyed state, and records
//! the total of each task.
//!
//! Settings: `dir` (folder for the records) and `rate` (messages per second per spout). These settings inject faults:
//! - `refuses`: the components fail to prepare;
//! - `dies`: the process exits once its spouts are open;
//! - `misreads`: the state table keeps its name but has other types;
//! - `fails`: a bolt fails every tuple;
//! - `spawns`: each spout starts a child in a new process group.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{
    Bolt, BoltContext, Collector, Declarer, FailureKind, Next, Result, Spout, SpoutCollector, SpoutContext,
    StateHandle, Token, TopologyBuilder, Tuple,
};

/// The size of the range of message numbers that one incarnation of a spout uses.
const LIFE: i64 = 1_000_000_000;

/// The interval at which a spout emits. A slot's CPU time follows the number of batches, and hardly that of rows.
const BATCH_INTERVAL: Duration = Duration::from_millis(40);

/// The `dir` setting. It is global because serialisation has no context to read it from.
static DIR: OnceLock<PathBuf> = OnceLock::new();

/// Returns whether the test holds this point, and if so reports that a task is there. See `squall_tests::hold`.
fn is_held(point: &str) -> bool {
    let Some(dir) = DIR.get().filter(|dir| dir.join(format!("hold-{point}")).exists()) else { return false };
    std::fs::write(dir.join(format!("held-{point}")), "").expect("the folder is writable");
    true
}

fn wait_while_held(point: &str) {
    while is_held(point) {
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[derive(Default)]
struct Numbers {
    next: i64,
    rate: u64,
    /// The time when this incarnation started to emit.
    began: Option<squall::Timestamp>,
    emitted: u64,
    again: Vec<i64>,
    acked: Option<File>,
    dies: bool,
}

impl Spout for Numbers {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number"]);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let dir: PathBuf = context.required_setting("dir")?;
        self.rate = context.required_setting("rate")?;
        let task = context.task();
        // Each incarnation has its own range of numbers, so a message is emitted and acked in the same incarnation.
        let lives = dir.join(format!("lives-{task}"));
        let life = std::fs::read_to_string(&lives).ok().and_then(|text| text.parse::<i64>().ok()).unwrap_or(0) + 1;
        std::fs::write(&lives, life.to_string())?;
        self.next = (i64::from(task.get()) * 1_000 + life) * LIFE;
        self.acked = Some(append(&dir, &format!("acked-{task}"))?);
        if context.setting("spawns")?.unwrap_or(false) {
            let mut child = std::process::Command::new("sleep").arg("600").process_group(0).spawn()?;
            note(&mut append(&dir, "children")?, child.id().into())?;
            std::thread::spawn(move || child.wait());
        }
        self.dies = context.setting("dies")?.unwrap_or(false);
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        if self.dies {
            std::process::abort();
        }
        let now = out.now();
        let began = *self.began.get_or_insert(now);
        let due = u64::try_from(now.since(began).as_millis()).unwrap_or(u64::MAX) * self.rate / 1_000;
        for _ in 0..out.capacity() {
            let number = match self.again.pop() {
                Some(number) => number,
                None if self.emitted < due => {
                    self.emitted += 1;
                    self.next += 1;
                    self.next
                }
                None => break,
            };
            out.emit_with(number, (number,));
        }
        Ok(Next::WaitFor(BATCH_INTERVAL))
    }

    fn ack(&mut self, number: i64) {
        let acked = self.acked.as_mut().expect("open has set it");
        note(acked, number).expect("the books can be written");
    }

    fn fail(&mut self, number: i64, _: FailureKind) {
        self.again.push(number);
    }
}

/// Forwards its input between two shuffles, so that each message crosses slots twice.
#[derive(Default)]
struct Pass {
    fails: bool,
}

impl Bolt for Pass {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number", "key"]);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.fails = context.setting("fails")?.unwrap_or(false);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        if self.fails {
            return Err("this version is broken".into());
        }
        let number = tuple.field::<i64>("number")?;
        out.emit((number, number % 5_000));
        Ok(())
    }
}

/// Records each message, and acks it after the write.
#[derive(Default)]
struct Sink {
    seen: Option<File>,
    kept: Vec<Token>,
}

impl Bolt for Sink {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let dir: PathBuf = context.required_setting("dir")?;
        DIR.get_or_init(|| dir.clone());
        wait_while_held("Prepare");
        self.seen = Some(append(&dir, &format!("seen-{}", context.task()))?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let seen = self.seen.as_mut().expect("prepare has set it");
        note(seen, tuple.field::<i64>("number")?)?;
        self.kept.push(out.keep());
        Ok(())
    }

    fn tick(&mut self, _: &mut Collector<'_>) -> Result {
        if self.kept.is_empty() || is_held("Ack") {
            return Ok(());
        }
        // No sync: tests kill processes, never the kernel, so a write is durable once it returns.
        self.kept.drain(..).for_each(Token::ack);
        Ok(())
    }
}

/// The count for one key. It is an enum because a table's declaration omits the contents of variants, so a type
/// mismatch only shows when the state is read.
#[derive(Serialize, Deserialize)]
enum Count {
    Of(#[serde(serialize_with = "serialize_when_released")] i64),
}

fn serialize_when_released<S: serde::Serializer>(count: &i64, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    wait_while_held("Snapshot");
    count.serialize(serializer)
}

impl Default for Count {
    fn default() -> Self {
        Self::Of(0)
    }
}

/// The incompatible type that replaces `Count` under the `misreads` setting.
#[derive(Serialize, Deserialize)]
enum Misread {
    As(String),
}

/// Counts messages by key, and records the total.
#[derive(Default)]
struct Counter {
    counts: Option<StateHandle<i64, Count>>,
    task: usize,
    sum: PathBuf,
    written: i64,
}

impl Bolt for Counter {
    fn cleanup(&mut self) {
        wait_while_held("Cleanup");
    }

    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<i64, Count>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let dir: PathBuf = context.required_setting("dir")?;
        DIR.get_or_init(|| dir.clone());
        if context.setting("refuses")?.unwrap_or(false) {
            return Err("this version isn't to run".into());
        }
        if context.setting("misreads")?.unwrap_or(false) {
            context.keyed_state::<i64, Misread>("counts")?;
            return Ok(());
        }
        self.counts = Some(context.keyed_state("counts")?);
        self.task = usize::from(context.task().get());
        self.sum = dir.join(format!("counted-{}", self.task));
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let counts = self.counts.as_ref().expect("prepare has set it");
        let Count::Of(count) = out.state(counts).get_or_default(&tuple.field::<i64>("key")?);
        *count += 1;
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        let counts = self.counts.as_ref().expect("prepare has set it");
        let sum = out.state_groups(counts).flat_map(|group| group.iter()).map(|(_, Count::Of(count))| *count).sum();
        // A task that has not received its state yet must not overwrite the total from before the migration.
        if std::mem::replace(&mut self.written, sum) != sum {
            // Readers skip this name. Otherwise they could list the file and then find it gone, or count it twice.
            let fresh = self.sum.with_file_name(format!("fresh-{}-{}", self.task, std::process::id()));
            std::fs::write(&fresh, format!("{sum}\n"))?;
            std::fs::rename(&fresh, &self.sum)?;
        }
        Ok(())
    }
}

/// Appends a line in a single write, so that a killed process leaves no partial line for the next one to extend.
fn note(book: &mut File, number: i64) -> std::io::Result<()> {
    book.write_all(format!("{number}\n").as_bytes())
}

fn append(dir: &Path, name: &str) -> std::io::Result<File> {
    File::options().create(true).append(true).open(dir.join(name))
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("oracle");
    topology.without_checkpoints();
    // Lost messages must fail immediately, so the timeout is too long to hide one that does not.
    topology.max_spout_pending(20_000).message_timeout(Duration::from_secs(600));
    topology.spout("numbers", Numbers::default).parallelism(2);
    topology.bolt("pass", Pass::default).parallelism(4).shuffle("numbers").unchained();
    topology
        .bolt("sink", Sink::default)
        .blocking()
        .parallelism(4)
        .tasks(8)
        .tick(Duration::from_millis(20))
        .fields("pass", ["number"]);
    topology
        .bolt("count", Counter::default)
        .parallelism(4)
        .tasks(8)
        .tick(Duration::from_millis(100))
        .fields("pass", ["key"]);
    squall::main(topology)
}

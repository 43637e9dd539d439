//! A plain spout before keyed state, with default settings. Its files show whether the state has every acked row.
//!
//! The spout emits consecutive numbers, and replays failed ones from its own memory. In the folder `dir`, it appends
//! `open` and `close` to the file `calls`, and writes to `acked` the number below which all rows are acked. A new
//! instance continues from there. Each task of `seen` writes to `seen-INDEX` the numbers that are in its keyed state.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Declarer, FailureKind, Next, Result, Spout, SpoutCollector, SpoutContext,
    StateHandle, TopologyBuilder, Tuple,
};

#[derive(Default)]
struct Numbers {
    dir: PathBuf,
    next: i64,
    unacked: BTreeSet<i64>,
    failed: Vec<i64>,
}

impl Numbers {
    fn record_call(&self, call: &str) -> std::io::Result<()> {
        let mut file = File::options().create(true).append(true).open(self.dir.join("calls"))?;
        file.write_all(format!("{call} {}\n", std::process::id()).as_bytes())
    }
}

impl Spout for Numbers {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number"]);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.dir = context.required_setting("dir")?;
        self.next = std::fs::read_to_string(self.dir.join("acked")).map_or(Ok(0), |text| text.parse())?;
        Ok(self.record_call("open")?)
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        self.unacked.insert(self.next);
        for number in self.failed.drain(..).chain([self.next]) {
            out.emit_with(number, (number,));
        }
        self.next += 1;
        Ok(Next::WaitFor(Duration::from_millis(10)))
    }

    fn ack(&mut self, number: i64) {
        self.unacked.remove(&number);
        let acked = self.unacked.first().unwrap_or(&self.next);
        replace(&self.dir.join("acked"), &acked.to_string()).expect("the folder is writable");
    }

    fn fail(&mut self, number: i64, _: FailureKind) {
        self.failed.push(number);
    }

    fn close(&mut self) {
        self.record_call("close").expect("the folder is writable");
    }
}

#[derive(Default)]
struct Seen {
    file: PathBuf,
    numbers: Option<StateHandle<i64, i64>>,
}

impl Bolt for Seen {
    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<i64, i64>("numbers");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.file = context.required_setting::<PathBuf>("dir")?.join(format!("seen-{}", context.task_index()));
        self.numbers = Some(context.keyed_state("numbers")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let number: i64 = tuple.get(0)?;
        *out.state(self.numbers.as_ref().ok_or("not prepared")?).get_or_default(&number) += 1;
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        let groups = out.state_groups(self.numbers.as_ref().ok_or("not prepared")?);
        let numbers: Vec<i64> = groups.flat_map(|group| group.iter()).map(|(number, _)| *number).collect();
        Ok(replace(&self.file, &serde_json::to_string(&numbers)?)?)
    }
}

/// Replaces a file's content, so that a reader never sees a part of it.
fn replace(path: &Path, content: &str) -> std::io::Result<()> {
    let hidden = path.with_extension(std::process::id().to_string());
    std::fs::write(&hidden, content)?;
    std::fs::rename(hidden, path)
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("meter");
    topology.spout("numbers", Numbers::default);
    topology.bolt("seen", Seen::default).parallelism(2).tick(Duration::from_millis(100)).fields("numbers", ["number"]);
    squall::main(topology)
}

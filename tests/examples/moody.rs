//! A topology whose health follows the text in the file that the setting `mood` names.
//!
//! Only the first spout task sends watermarks; the second goes idle once the file exists. The bolt rejects every row
//! until then, and afterwards reports the moods `problem`, `fatal` and `issue`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Code, Collector, Declarer, HealthReporter, Next, OnError, Result, Severity, Spout,
    SpoutCollector, SpoutContext, TopologyBuilder, Tuple,
};

#[derive(Default)]
struct Clock {
    mood: PathBuf,
    is_quiet: bool,
}

impl Spout for Clock {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["at"]);
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        (self.mood, self.is_quiet) = (context.required_setting("mood")?, context.task_index() == 1);
        context.summed_gauge("lag").set(21);
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        if !self.is_quiet {
            out.emit_with((), (out.now(),));
            out.watermark(out.now());
        } else if self.mood.exists() {
            out.idle();
        }
        Ok(Next::WaitFor(Duration::from_millis(50)))
    }
}

const ISSUE: Code = Code::new(8031);

#[derive(Default)]
struct Store(Option<(PathBuf, HealthReporter)>);

impl Bolt for Store {
    fn declare(&self, streams: &mut Declarer) {
        streams.rejected(OnError::Reject);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some((context.required_setting("mood")?, context.health()));
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (mood, health) = self.0.as_ref().expect("prepare has set it");
        match &*std::fs::read_to_string(mood).unwrap_or_default() {
            "problem" => health.problem("connection refused"),
            "fatal" => health.fatal("wrong password"),
            "issue" => {
                health.clear();
                health.raise(Severity::Red, ISSUE, "most rows are useless", "fix the input");
            }
            "fine" => health.resolve(ISSUE),
            _ => out.reject("not today"),
        }
        Ok(())
    }
}

/// Takes the rejected rows, so that they do not count as dropped.
struct Archive;

impl Bolt for Archive {
    fn declare(&self, _: &mut Declarer) {}

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("moody");
    topology.config("squall.watermark_timeout", "1s");
    topology.spout("clock", Clock::default).parallelism(2);
    topology.bolt("store", Store::default).blocking().shuffle("clock");
    topology.bolt("archive", || Archive).shuffle(("store", squall::REJECTED));
    squall::main(topology)
}

//! A topology that stops when no master is reachable, and that hangs on request.
//!
//! The bolt writes its fencing token to a file in the folder `dir` (a setting), once per input row. If that folder has
//! a file named `hang`, the next call hangs forever.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Declarer, Fencing, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple,
};

#[derive(Default)]
struct Clock(i64);

impl Spout for Clock {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number"]);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        self.0 += 1;
        out.emit((self.0,));
        Ok(Next::WaitFor(Duration::from_millis(20)))
    }
}

#[derive(Default)]
struct Sink {
    dir: PathBuf,
    tokens: Option<(File, Fencing)>,
}

impl Bolt for Sink {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.dir = context.required_setting("dir")?;
        let file = File::options().create(true).append(true).open(self.dir.join("tokens"))?;
        self.tokens = Some((file, context.fencing()));
        context.logger().info("a sink is ready");
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        if std::fs::remove_file(self.dir.join("hang")).is_ok() {
            loop {
                std::thread::park();
            }
        }
        let (file, fencing) = self.tokens.as_mut().expect("prepare has set it");
        writeln!(file, "{}", fencing.token())?;
        Ok(())
    }
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("hermit");
    topology.stop_when_isolated(Duration::from_secs(2)).stuck_after(Duration::from_secs(1));
    topology.spout("clock", Clock::default);
    topology.bolt("sink", Sink::default).blocking().shuffle("clock");
    squall::main(topology)
}

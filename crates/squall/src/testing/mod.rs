//! Deterministic tests for topologies, bolts and spouts.
//!
//! # Testing a topology
//!
//! [`complete_topology`] runs a topology until every spout is done and every tuple is acked or failed. A [`Mock`]
//! replaces a spout with fixed rows. The result contains the rows of every stream and the outcome of every root.
//!
//! ```
//! use squall::testing::{CompleteOptions, assert_same_rows, complete_topology};
//! use squall::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple};
//!
//! #[derive(Tuple, Debug, PartialEq)]
//! struct Word<'a> {
//!     word: &'a str,
//! }
//!
//! struct Sentences;
//!
//! impl Spout for Sentences {
//!     type Id = u64;
//!
//!     fn declare(&self, streams: &mut Declarer) {
//!         streams.stream("default", ["sentence"]);
//!     }
//!
//!     fn next(&mut self, out: &mut SpoutCollector<'_, u64>) -> Result<Next> {
//!         // Reads a socket and never finishes, so the test mocks it.
//! #       let _ = out;
//!         Ok(Next::Wait)
//!     }
//! }
//!
//! struct Split;
//!
//! impl Bolt for Split {
//!     fn declare(&self, streams: &mut Declarer) {
//!         streams.emits::<Word>();
//!     }
//!
//!     fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
//!         let sentence: &str = tuple.get(0)?;
//!         sentence.split(' ').for_each(|word| out.emit(Word { word }));
//!         Ok(())
//!     }
//! }
//!
//! // The test and the binary build the topology with the same function.
//! fn topology() -> TopologyBuilder {
//!     let mut topology = TopologyBuilder::new("words");
//!     topology.spout("sentences", || Sentences);
//!     topology.bolt("split", || Split).parallelism(4).shuffle("sentences");
//!     topology
//! }
//!
//! let options = CompleteOptions::new().mock("sentences", [("the cow",), ("the moon",)]);
//! let done = complete_topology(topology(), options)?;
//!
//! assert_same_rows(done.rows("split", "default"), [("cow",), ("moon",), ("the",), ("the",)]);
//! assert_eq!(done.read::<Word>("split").len(), 4);
//! done.assert_all_acked();
//! # Ok::<(), squall::testing::CompleteError>(())
//! ```
//!
//! Rows from different tasks have no guaranteed order, so [`assert_same_rows`] compares them as multisets. A spout that
//! is not mocked runs unchanged and must eventually return [`Next::Done`](crate::Next::Done). Use
//! [`Completed::metrics`] for component metrics.
//! [`Completed::delivery_stats`] returns the totals over all roots.
//!
//! # Simulated time
//!
//! The topology runs on one thread with a simulated clock. When all components are idle, the clock jumps to the next
//! timer: a tick, a [`Mock::wait`], a [`Next::WaitFor`](crate::Next::WaitFor), an async sleep or a timeout. Processing
//! takes no simulated time, so a test of a 60 s window or an hourly retry runs in milliseconds:
//!
//! ```
//! # use squall::testing::{CompleteOptions, Mock, complete_topology};
//! # use squall::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple};
//! use std::time::Duration;
//! # struct Clicks;
//! # impl Spout for Clicks {
//! #     type Id = ();
//! #     fn declare(&self, streams: &mut Declarer) {
//! #         streams.stream("default", ["page"]);
//! #     }
//! #     fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
//! #         Ok(Next::Done)
//! #     }
//! # }
//!
//! /// Emits the click count once a minute.
//! #[derive(Default)]
//! struct PerMinute {
//!     clicks: i64,
//! }
//!
//! impl Bolt for PerMinute {
//!     fn declare(&self, streams: &mut Declarer) {
//!         streams.stream("default", ["clicks"]);
//!     }
//!
//!     fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
//!         self.clicks += 1;
//!         Ok(())
//!     }
//!
//!     fn tick(&mut self, out: &mut Collector<'_>) -> Result {
//!         out.emit((std::mem::take(&mut self.clicks),));
//!         Ok(())
//!     }
//! }
//!
//! let minute = Duration::from_secs(60);
//! let mut topology = TopologyBuilder::new("clicks");
//! topology.spout("clicks", || Clicks);
//! topology.bolt("per-minute", PerMinute::default).global("clicks").tick(minute);
//!
//! let clicks = Mock::rows([("/",), ("/about",)]).wait(minute).row(("/",));
//! // Bolts that emit on a tick need time after the last row.
//! let done = complete_topology(topology, CompleteOptions::new().mock("clicks", clicks).linger(minute))?;
//! let counts: Vec<_> = done.rows("per-minute", "default").iter().map(|row| row.values()[0].clone()).collect();
//! assert_eq!(counts, [2.into(), 1.into()]);
//! # Ok::<(), squall::testing::CompleteError>(())
//! ```
//!
//! Components must read the time from their context, its clock or their collector. Async bolts may also use
//! `tokio::time`. `std::time::Instant` and `SystemTime` are not simulated. Blocking components run inline and would
//! block the test, so mock them. A spout that always has more rows is called once per millisecond. Use [`simulate`] to
//! run other tests in simulated time.
//!
//! The same [`seed`](CompleteOptions::seed) always produces the same rows, in the same order, from the same tasks. This
//! makes failures reproducible unless a component adds its own randomness, such as `HashMap` iteration order or a
//! `tokio::select!` without `biased`.
//!
//! # Testing a single component
//!
//! A [`BoltHarness`] passes rows, ticks and watermarks to a bolt one at a time. It exposes the emitted rows, each input
//! row's outcome and the keyed state. A [`SpoutHarness`] calls a spout and returns its rows, IDs and watermark.
//!
//! ```
//! use squall::testing::{BoltHarness, RowOutcome};
//! use squall::{Bolt, BoltContext, Collector, Declarer, Result, StateHandle, Tuple};
//!
//! #[derive(Default)]
//! struct Count {
//!     counts: Option<StateHandle<String, i64>>,
//! }
//!
//! impl Bolt for Count {
//!     fn declare(&self, streams: &mut Declarer) {
//!         streams.keyed_state::<String, i64>("counts");
//!     }
//!
//!     fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
//!         self.counts = Some(context.keyed_state("counts")?);
//!         Ok(())
//!     }
//!
//!     fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
//!         let word: &str = tuple.field("word")?;
//!         *out.state(self.counts.as_ref().ok_or("not prepared")?).get_or_default(word) += 1;
//!         Ok(())
//!     }
//! }
//!
//! let mut bolt = BoltHarness::new(Count::default).input(["word"]).keyed(["word"]);
//! assert_eq!(bolt.execute(("cow",)).fate, RowOutcome::Acked);
//! let message = "field \"word\" is of type int, not string".to_owned();
//! assert_eq!(bolt.execute((7,)).fate, RowOutcome::Failed(Some(message)));
//! // Keyed state survives a task restart.
//! bolt.kill();
//! bolt.execute(("cow",));
//! assert_eq!(bolt.state::<String, i64>("counts")["cow"], 2);
//! ```
//!
//! # Injecting faults
//!
//! [`Faults`] injects failures, delays and panics with given probabilities, and kills tasks at given times, all driven
//! by a seed. Combine it with a mock that [replays](Mock::replay) failed rows to check that a topology recovers:
//!
//! ```
//! # use squall::testing::{CompleteOptions, Faults, Mock, complete_topology};
//! # use squall::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple};
//! # struct Numbers;
//! # impl Spout for Numbers {
//! #     type Id = ();
//! #     fn declare(&self, streams: &mut Declarer) {
//! #         streams.stream("default", ["n"]);
//! #     }
//! #     fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
//! #         Ok(Next::Done)
//! #     }
//! # }
//! # struct Store;
//! # impl Bolt for Store {
//! #     fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
//! #         Ok(())
//! #     }
//! # }
//! # fn topology() -> TopologyBuilder {
//! #     let mut topology = TopologyBuilder::new("store");
//! #     topology.spout("numbers", || Numbers);
//! #     topology.bolt("store", || Store).parallelism(2).shuffle("numbers");
//! #     topology
//! # }
//! use std::time::Duration;
//!
//! for seed in 0..20 {
//!     let faults = Faults::new(seed)
//!         .fail("store", 0.1)
//!         .panic("store", 0.02)
//!         .kill_task("store", Duration::from_millis(30));
//!     let numbers = Mock::rows((0..100).map(|n| (n,))).every(Duration::from_millis(1)).replay(true);
//!     let done = complete_topology(topology(), CompleteOptions::new().mock("numbers", numbers).faults(faults))?;
//!     done.assert_all_acked();
//!     let stats = done.delivery_stats();
//!     assert_eq!(stats.emitted, stats.acked + stats.failed, "seed {seed}");
//! }
//! # Ok::<(), squall::testing::CompleteError>(())
//! ```
//!
//! The same faults can be [injected](Faults::inject_into) into a topology that runs in real time.
//!
//! # Testing recovery
//!
//! If the topology takes [checkpoints](crate::TopologyBuilder::checkpoints), [`CompleteOptions::crash_at`] discards all
//! tasks and restores them from the last checkpoint. Rows that were rolled back are left out of the result, so it
//! equals that of a run without crashes unless a bolt keeps state outside its keyed state.
//!
//! ```
//! use std::time::Duration;
//! use squall::testing::{CompleteOptions, Mock, assert_same_rows, complete_topology};
//! use squall::{Checkpoints, TopologyBuilder};
//! # use squall::{Bolt, BoltContext, Collector, Declarer, Next, Result, Spout, SpoutCollector, StateHandle, Tuple};
//! # struct Words;
//! # impl Spout for Words {
//! #     type Id = ();
//! #     fn declare(&self, streams: &mut Declarer) { streams.stream("default", ["word"]); }
//! #     fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> { Ok(Next::Wait) }
//! # }
//! # #[derive(Default)]
//! # struct Count(Option<StateHandle<String, i64>>);
//! # impl Bolt for Count {
//! #     fn declare(&self, streams: &mut Declarer) {
//! #         streams.stream("default", ["count"]).keyed_state::<String, i64>("counts");
//! #     }
//! #     fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
//! #         self.0 = Some(context.keyed_state("counts")?);
//! #         Ok(())
//! #     }
//! #     fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
//! #         let counts = out.state(&self.0.ok_or("not prepared")?);
//! #         let count = counts.get("cow").map_or(1, |count| count + 1);
//! #         counts.insert("cow".to_owned(), count);
//! #         out.emit((count,));
//! #         Ok(())
//! #     }
//! # }
//!
//! let mut topology = TopologyBuilder::new("words");
//! topology.checkpoints(Checkpoints::new(Duration::from_secs(1)));
//! topology.spout("words", || Words);
//! topology.bolt("count", Count::default).fields("words", ["word"]);
//!
//! let words = Mock::rows([("cow",); 4]).every(Duration::from_millis(700));
//! let options = CompleteOptions::new().mock("words", words).crash_at(Duration::from_millis(1_500));
//! let done = complete_topology(topology, options)?;
//! assert_eq!(done.rollbacks(), 1);
//! assert_same_rows(done.rows("count", "default"), [(1,), (2,), (3,), (4,)]);
//! # Ok::<(), squall::testing::CompleteError>(())
//! ```

mod bolt_harness;
mod complete;
mod crashes;
mod error;
mod faults;
mod mock;
mod rows;
mod spout_harness;
mod time;

pub use bolt_harness::{BoltHarness, Executed, Reacted, RowNumber, RowOutcome};
pub use complete::{CompleteOptions, Completed, Root, RootOutcome, complete_topology, complete_with_updates};
pub use error::CompleteError;
pub use faults::Faults;
pub use mock::Mock;
pub use rows::{CapturedRow, Rows, assert_same_rows};
pub use spout_harness::{SpoutCall, SpoutHarness};
pub use time::{EPOCH, simulate};

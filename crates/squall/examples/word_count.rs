//! Word count: sentences are split into words, and words are counted by key. Prints the counts once the input has ended.
//!
//! `cargo run --example word_count`, or with `-- --describe` to see the topology.

use std::process::ExitCode;

use squall::{
    Bolt, BoltContext, Checkpoints, Collector, Declarer, Discovery, Next, RecordBatch, Result, Source, SourceCollector,
    SourceSettings, SplitHandle, SpoutContext, StateHandle, Timestamp, TopologyBuilder, Tuple, Value,
};

// Rows and keys allocate often, and mimalloc is faster at that than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SENTENCES: [&str; 5] = [
    "the cow jumped over the moon",
    "an apple a day keeps the doctor away",
    "four score and seven years ago",
    "snow white and the seven dwarfs",
    "i am at two with nature",
];

#[derive(Tuple)]
struct Sentence<'a> {
    text: &'a str,
}

#[derive(Tuple)]
struct Word<'a> {
    word: &'a str,
}

#[derive(Tuple)]
struct Count<'a> {
    word: &'a str,
    count: i64,
}

/// Reads each sentence a thousand times.
#[derive(Default)]
struct Sentences {
    split: Option<SplitHandle>,
    next: usize,
}

impl Sentences {
    const ROWS: usize = 1_000 * SENTENCES.len();
    const BATCH: usize = 500;
}

impl Source for Sentences {
    /// The number of sentences that were read.
    type Position = usize;

    fn fields(&self) -> Vec<String> {
        vec!["text".to_owned()]
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<usize>> {
        Ok(Discovery::complete(vec![squall::Split::new("all", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: usize) -> Result {
        self.split = Some(split);
        self.next = from;
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, usize>) -> Result<Next> {
        let split = self.split.expect("assign has set it");
        let end = Self::ROWS.min(self.next + Self::BATCH);
        if self.next >= end {
            return Ok(Next::Done);
        }

        let mut batch = RecordBatch::new(1);
        for number in self.next..end {
            batch.push([Value::from(SENTENCES[number % SENTENCES.len()])]);
        }
        self.next = end;
        out.batch(split, end, batch);
        Ok(Next::More)
    }
}

struct Split;

impl Bolt for Split {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Word>();
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let sentence: Sentence = tuple.read()?;
        for word in sentence.text.split_whitespace() {
            out.emit(Word { word });
        }
        Ok(())
    }
}

/// Counts each word in keyed state, which survives a crash.
#[derive(Default)]
struct Counter {
    counts: Option<StateHandle<String, i64>>,
}

impl Bolt for Counter {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Count>().keyed_state::<String, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.counts = Some(context.keyed_state("counts")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let row: Word = tuple.read()?;
        let counts = self.counts.as_ref().expect("prepare has set it");
        *out.state(counts).get_or_default(row.word) += 1;
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX {
            let counts = self.counts.as_ref().expect("prepare has set it");
            let (state, mut out) = out.split();
            state.for_each(counts, |_, word, count| out.emit(Count { word, count: *count }));
        }
        Ok(())
    }
}

/// Prints all counts, highest first, once the input has ended.
#[derive(Default)]
struct Report {
    lines: Vec<(i64, String)>,
}

impl Bolt for Report {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        let row: Count = tuple.read()?;
        self.lines.push((row.count, row.word.to_owned()));
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX {
            self.lines.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
            for (count, word) in self.lines.drain(..) {
                println!("{count:>6} {word}");
            }
        }
        Ok(())
    }
}

fn topology() -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("word-count");
    topology.checkpoints(Checkpoints::default());
    topology.source("sentences", SourceSettings::default(), Sentences::default);
    topology.bolt("split", || Split).parallelism(2).shuffle("sentences");
    topology.bolt("count", Counter::default).parallelism(2).fields("split", ["word"]);
    topology.bolt("report", Report::default).global("count");
    topology
}

fn main() -> ExitCode {
    squall::main(topology())
}

#[cfg(test)]
mod tests {
    use squall::testing::{BoltHarness, CompleteOptions, RowOutcome, complete_topology};

    use super::*;

    #[test]
    fn a_sentence_is_split_into_its_words() {
        let mut split = BoltHarness::new(|| Split).input(["text"]);
        let done = split.execute(Sentence { text: "to be  or not" });
        let words: Vec<&str> = done.read::<Word>().iter().map(|row| row.word).collect();
        assert_eq!(words, ["to", "be", "or", "not"]);
        assert_eq!(split.outcome(done.number), RowOutcome::Acked);
    }

    #[test]
    fn words_are_counted_over_all_sentences() {
        let sentences = [Sentence { text: "to be or not to be" }, Sentence { text: "let it be" }];
        let options = CompleteOptions::new().mock("sentences", sentences);
        let done = complete_topology(topology(), options).expect("the topology is valid");
        let mut counts: Vec<(i64, &str)> =
            done.read::<Count>("count").iter().map(|row| (row.count, row.word)).collect();
        counts.sort_unstable();
        assert_eq!(counts, [(1, "it"), (1, "let"), (1, "not"), (1, "or"), (2, "to"), (3, "be")]);
        done.assert_all_acked();
    }
}

//! Gives keyed state checkpoints wherever it must outlive a process.

use squall_types::topology::Checkpoints;
use squall_types::topology::settings::NO_CHECKPOINTS;

use super::diagnostics::CommandError;
use crate::TopologyBuilder;

/// Turns checkpoints on if the topology has keyed state, and its program has turned them neither on nor off.
///
/// The topology keeps its acks, because its bolts were written for them: they may fail tuples and hold tokens.
///
/// # Errors
/// Fails if the topology is invalid, or needs checkpoints and cannot take them.
pub fn protect(builder: &mut TopologyBuilder) -> Result<(), CommandError> {
    let topology = builder.topology();
    if topology.checkpoints.is_some() || NO_CHECKPOINTS.is_set(&topology.config) {
        return Ok(());
    }
    let Some(stateful) = topology.components.iter().find(|it| !it.keeps.is_empty()) else { return Ok(()) };

    let checked = topology.clone().validate()?;
    if let Some(index) = (0..topology.components.len()).find(|index| checked.in_cycle(*index)) {
        let in_cycle = checked.component(index).id.clone();
        return Err(CommandError::UnprotectedState { stateful: stateful.id.clone(), in_cycle });
    }

    builder.checkpoints(Checkpoints::default()).keep_acks();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, Tuple};

    struct Numbers;

    impl Spout for Numbers {
        type Id = ();

        fn declare(&self, streams: &mut Declarer) {
            streams.stream("default", ["n"]);
        }

        fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
            Ok(Next::Done)
        }
    }

    struct Count {
        has_state: bool,
    }

    impl Bolt for Count {
        fn declare(&self, streams: &mut Declarer) {
            streams.stream("default", ["n"]);
            if self.has_state {
                streams.keyed_state::<i64, i64>("counts");
            }
        }

        fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
            Ok(())
        }
    }

    fn topology(has_state: bool, inputs: &[&str]) -> TopologyBuilder {
        let mut topology = TopologyBuilder::new("t");
        topology.spout("in", || Numbers);
        let mut count = topology.bolt("count", move || Count { has_state });
        for input in inputs {
            count = count.fields(*input, ["n"]);
        }
        topology
    }

    #[test]
    fn only_keyed_state_turns_checkpoints_on() {
        for has_state in [false, true] {
            let mut builder = topology(has_state, &["in"]);
            protect(&mut builder).unwrap();
            assert_eq!(builder.topology().keeps_acks(), has_state);
            assert!(builder.topology().is_tracked());
        }
    }

    #[test]
    fn a_cycle_with_keyed_state_must_accept_the_loss() {
        let mut builder = topology(true, &["in", "count"]);
        let report = protect(&mut builder).unwrap_err().report();
        assert!(report.starts_with("error[SQ2908]") && report.contains("--no-checkpoints"), "{report}");

        protect(builder.without_checkpoints()).unwrap();
        assert!(builder.topology().checkpoints.is_none());
        protect(&mut topology(false, &["in", "count"])).unwrap();
    }
}

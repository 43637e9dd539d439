//! Serializes a program's topology as JSON for `--describe`.

use serde_json::json;
use squall_runtime::{Program, Slot};
use squall_types::topology::Checked;

/// Returns the topology as JSON, in the submission format of [`Checked::describe`].
///
/// Each input has an extra `chained` key, which is `true` if the input is chained when running on `cores` cores. The
/// `chain` key only records whether chaining is allowed.
pub fn describe(program: &Program, cores: usize) -> serde_json::Value {
    let topology: &Checked = program.topology();
    let mut description = topology.describe();
    let chained = Slot::chained(program, cores);
    for (index, component) in topology.components().iter().enumerate() {
        // A chained component has exactly one input.
        for number in 0..component.inputs.len() {
            description["components"][index]["inputs"][number]["chained"] = json!(chained.contains(&component.id));
        }
    }
    description.sort_all_objects();
    description
}

#[cfg(test)]
mod tests {
    use squall_runtime::{Bolt, Collector, Next, Result, Spout, SpoutCollector};
    use squall_types::Tuple;
    use squall_types::topology::Delivery;

    use super::*;
    use crate::TopologyBuilder;

    struct Nothing;

    impl Spout for Nothing {
        type Id = ();

        fn declare(&self, streams: &mut squall_runtime::Declarer) {
            streams.stream("default", ["n"]);
        }

        fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
            Ok(Next::Done)
        }
    }

    impl Bolt for Nothing {
        fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
            Ok(())
        }
    }

    #[test]
    fn what_a_component_needs_of_its_worker_is_told_to_who_places_it() {
        let mut topology = TopologyBuilder::new("t");
        topology.delivery(Delivery::AtMostOnce);
        topology.spout("source", || Nothing);
        topology.bolt("model", || Nothing).shuffle("source").resources(150, 2_048).tag("gpu").tag("ssd");
        let description = describe(&topology.build().unwrap(), 1);
        let [model, source] = ["model", "source"].map(|id| {
            let components = description["components"].as_array().unwrap();
            components.iter().find(|component| component["id"] == id).unwrap()
        });
        assert_eq!(model["tags"], json!(["gpu", "ssd"]));
        assert_eq!(model["resources"], json!({ "cpu_percent": 150, "memory_mib": 2_048 }));
        assert_eq!(source["tags"], json!([]));
    }
}

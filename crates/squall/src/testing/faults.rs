//! Injects seeded failures, delays, panics and task restarts into a topology.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall_component::builder::TopologyBuilderExt as _;
use squall_engine::edges::EdgeIds;
use squall_engine::hash::value_hash;
use squall_runtime::{Fault, InjectedFault, Injector, Slot};
use squall_types::topology::Kind;
use squall_types::{ComponentId, Value};

use super::error::CompleteError;
use crate::TopologyBuilder;

#[derive(Clone, Copy, Debug)]
enum Rule {
    Fail(f64),
    Panic(f64),
    Delay(f64, Duration),
}

/// A seeded plan of faults to inject into a topology.
///
/// In simulated time ([`CompleteOptions::faults`](super::CompleteOptions::faults)), the same seed produces the same
/// faults. For a real-time run, call [`inject_into`](Self::inject_into) and run [`kill_tasks`](Self::kill_tasks)
/// concurrently with the slot. The affected rows then depend on arrival order.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    seed: u64,
    rules: BTreeMap<ComponentId, Vec<Rule>>,
    kills: Vec<(ComponentId, Duration)>,
}

impl Faults {
    /// Creates an empty plan with the given seed.
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Fails a bolt's tuples with this probability, instead of executing them.
    #[must_use]
    pub fn fail(self, bolt: &str, probability: f64) -> Self {
        self.rule(bolt, Rule::Fail(probability))
    }

    /// Makes a bolt panic with this probability instead of executing a tuple. The tuple fails and the task restarts.
    #[must_use]
    pub fn panic(self, bolt: &str, probability: f64) -> Self {
        self.rule(bolt, Rule::Panic(probability))
    }

    /// Delays a bolt's tuples with this probability. A synchronous bolt occupies its core during the delay.
    #[must_use]
    pub fn delay(self, bolt: &str, probability: f64, delay: Duration) -> Self {
        self.rule(bolt, Rule::Delay(probability, delay))
    }

    /// Kills one of a component's tasks, chosen by the seed, at time `at` after the start. See [`Slot::kill_task`].
    /// With checkpoints, this rolls the whole topology back.
    #[must_use]
    pub fn kill_task(mut self, component: &str, at: Duration) -> Self {
        self.kills.push((component.into(), at));
        self
    }

    fn rule(mut self, bolt: &str, rule: Rule) -> Self {
        self.rules.entry(bolt.into()).or_default().push(rule);
        self
    }

    /// Injects the faults into a topology that will run in real time. Delays block the bolt's thread.
    ///
    /// # Errors
    /// Fails if a component does not exist or a per-tuple fault targets a spout.
    pub fn inject_into(&self, builder: &mut TopologyBuilder) -> Result<(), CompleteError> {
        self.inject(builder, false)
    }

    pub(super) fn inject(&self, builder: &mut TopologyBuilder, simulated: bool) -> Result<(), CompleteError> {
        for (component, _) in &self.kills {
            builder.code_mut(component)?;
        }
        for (bolt, rules) in &self.rules {
            let (component, code) = builder.code_mut(bolt)?;
            if component.kind == Kind::Spout || code.is_sink() {
                return Err(CompleteError::NotABolt { component: bolt.clone() });
            }
            *code = code.clone().with_faults(injector(rules.clone(), Draws::new(self.seed, bolt)), simulated);
        }
        Ok(())
    }

    /// Returns the times of the kills.
    pub(super) fn kill_times(&self) -> impl Iterator<Item = Duration> {
        self.kills.iter().map(|(_, at)| *at)
    }

    /// Kills tasks of a running slot at their scheduled times. Returns after the last kill.
    pub async fn kill_tasks(&self, slot: &Slot) {
        let mut kills: Vec<_> = self.kills.iter().collect();
        kills.sort_by_key(|(_, at)| *at);
        for (number, (component, at)) in kills.into_iter().enumerate() {
            let at_ns = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
            tokio::time::sleep_until(slot.clock().instant(at_ns)).await;
            let tasks = slot.tasks_of(component.as_str());
            let drawn = Draws::new(self.seed.wrapping_add(number as u64), component).draw();
            if let Some(task) = tasks.get((drawn * tasks.len() as f64) as usize) {
                slot.kill_task(*task);
            }
        }
    }
}

/// Generates random numbers in `[0, 1)` from a seed and a component ID.
struct Draws(EdgeIds);

impl Draws {
    fn new(seed: u64, component: &ComponentId) -> Self {
        Self(EdgeIds::new(seed ^ value_hash(&Value::from(component.as_str()))))
    }

    fn draw(&mut self) -> f64 {
        // An `f64` has 53 bits of precision.
        (self.0.next().to_bits() >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// Creates an injector whose generator is shared by all tasks, so a restarted task does not repeat the same panic.
fn injector(rules: Vec<Rule>, draws: Draws) -> Injector {
    let draws = Mutex::new(draws);
    Arc::new(move || {
        let mut draws = draws.lock();
        let mut fault = Fault::default();
        for rule in &rules {
            let drawn = draws.draw();
            match *rule {
                Rule::Fail(probability) if drawn < probability => fault.instead = Some(InjectedFault::Fail),
                Rule::Panic(probability) if drawn < probability => fault.instead = Some(InjectedFault::Panic),
                Rule::Delay(probability, delay) if drawn < probability => {
                    fault.delay = Some(fault.delay.unwrap_or_default() + delay);
                }
                Rule::Fail(_) | Rule::Panic(_) | Rule::Delay(..) => {}
            }
        }
        fault
    })
}

//! Interprets scenario scripts against the planner, and checks every plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use squall_control::check::check;
use squall_control::plan::{Input, Options, Topology as Planned, Worker, WorkerStatus, explain, plan};
use squall_types::cluster::{ExecutorId, TopologyName, TopologyVersion, WorkerName};
use squall_types::topology::{Component, Fields, Grouping, Input as Edge, Kind, StreamDecl, Topology};
use squall_types::{ComponentId, StreamId, TaskId};

/// An error in a script.
pub type ScriptError = String;

/// Runs a script and returns it with each command's output inserted.
pub fn run(script: &str) -> Result<String, ScriptError> {
    let mut world = World::default();
    let mut output = String::new();
    for line in script.lines().filter(|line| !line.starts_with("  ")) {
        output.push_str(line);
        output.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        for output_line in world.run(line).map_err(|error| format!("{line}: {error}"))? {
            output.push_str(&format!("  {output_line}\n"));
        }
    }
    Ok(output)
}

#[derive(Default)]
struct World {
    input: Input,
    described: BTreeMap<TopologyName, Topology>,
}

type Settings<'a> = BTreeMap<&'a str, &'a str>;

impl World {
    fn run(&mut self, line: &str) -> Result<Vec<String>, ScriptError> {
        let mut words = line.split_whitespace();
        let command = words.next().unwrap_or_default();
        let rest: Vec<&str> = words.collect();
        match command {
            "add-worker" => self.add_worker(&rest)?,
            "kill-worker" => self.set_status(&rest, WorkerStatus::Dead)?,
            "return" | "undrain" => self.set_status(&rest, WorkerStatus::Open)?,
            "drain" => self.set_status(&rest, WorkerStatus::Draining)?,
            "cut-off" => self.set_status(&rest, WorkerStatus::Unreachable)?,
            "quarantine" => self.set_status(&rest, WorkerStatus::Quarantined)?,
            "leave" => self.set_status(&rest, WorkerStatus::Left)?,
            "lose-slot" => self.mark(&rest, |worker| &mut worker.lost)?,
            "keep-slot" => self.mark(&rest, |worker| &mut worker.kept)?,
            "submit" => self.submit(&rest)?,
            "rebalance" => self.rebalance(&rest)?,
            "kill" => self.kill(&rest)?,
            "plan" => return Ok(self.plan()),
            "show" => return self.show(&rest),
            "why" => return self.why(&rest),
            _ => return Err("no such command".to_owned()),
        }
        Ok(Vec::new())
    }

    fn add_worker(&mut self, words: &[&str]) -> Result<(), ScriptError> {
        let (name, settings) = split(words)?;
        let tags = settings.get("tags").copied().unwrap_or_default();
        let worker = Worker {
            slots: number(&settings, "slots", 4)?,
            cpu_percent: number(&settings, "cpu", 400)?,
            memory_mib: number(&settings, "memory", 8_192)?,
            tags: tags.split(',').filter(|tag| !tag.is_empty()).map(str::to_owned).collect(),
            zone: settings.get("zone").copied().unwrap_or_default().to_owned(),
            status: WorkerStatus::Open,
            lost: BTreeSet::new(),
            kept: BTreeSet::new(),
        };
        self.input.workers.insert(parse(name)?, worker);
        Ok(())
    }

    fn worker(&mut self, name: &str) -> Result<&mut Worker, ScriptError> {
        let name: WorkerName = parse(name)?;
        self.input.workers.get_mut(&name).ok_or_else(|| format!("there is no worker {name}"))
    }

    fn set_status(&mut self, words: &[&str], status: WorkerStatus) -> Result<(), ScriptError> {
        self.worker(split(words)?.0)?.status = status;
        Ok(())
    }

    fn mark(&mut self, words: &[&str], slots: fn(&mut Worker) -> &mut BTreeSet<u16>) -> Result<(), ScriptError> {
        let (worker, slot) = split(words)?.0.split_once('/').ok_or("a slot is WORKER/NUMBER")?;
        slots(self.worker(worker)?).insert(parse(slot)?);
        Ok(())
    }

    /// Runs `submit NAME COMPONENT=EXECUTORS[/TASKS] …`, which adds a linear topology. Settings begin with `--`.
    fn submit(&mut self, words: &[&str]) -> Result<(), ScriptError> {
        let (name, settings) = split(words)?;
        let name: TopologyName = parse(name)?;
        let mut topology = Topology::new(name.as_str());
        let ids = words[1..].iter().filter_map(|word| word.split_once('=')).filter(|(id, _)| !id.starts_with("--"));
        for (id, size) in ids {
            let before = topology.components.last().map(|it: &Component| it.id.clone());
            let mut component = component(id, size, before, &settings)?;
            component.tags = settings.get("--tags").map_or_default(|tags| tags.split(',').map(Into::into).collect());
            topology.components.push(component);
        }
        let list = |key: &str| settings.get(key).copied().unwrap_or_default().split(',').filter(|it| !it.is_empty());
        let options = Options {
            max_slots: number(&settings, "--max-slots", 0)?,
            anti_affinity: list("--apart").map(parse).collect::<Result<_, _>>()?,
            hard_cpu: list("--hard").any(|it| it == "cpu"),
            hard_memory: list("--hard").any(|it| it == "memory"),
            ..Options::default()
        };
        self.described.insert(name.clone(), topology);
        self.describe(&name, options)
    }

    /// Rebuilds the planner's topology from its description, keeping the current assignment.
    fn describe(&mut self, name: &TopologyName, options: Options) -> Result<(), ScriptError> {
        let checked = self.described[name].clone().validate().map_err(|invalid| invalid.to_string())?;
        let mut planned = Planned::new(&checked, TopologyVersion::new(1), options);
        planned.current = self.input.topologies.get(name).and_then(|it| it.current.clone());
        self.input.topologies.insert(name.clone(), planned);
        Ok(())
    }

    fn rebalance(&mut self, words: &[&str]) -> Result<(), ScriptError> {
        let (name, settings) = split(words)?;
        let name: TopologyName = parse(name)?;
        let topology = self.described.get_mut(&name).ok_or("there is no such topology")?;
        for (id, executors) in settings.iter().filter(|(id, _)| !id.starts_with("--")) {
            let executors = parse(executors)?;
            topology.set_parallelism(&ComponentId::from(*id), executors).map_err(|_| format!("there is no {id}"))?;
        }
        let mut options = self.input.topologies[&name].options.clone();
        options.max_slots = number(&settings, "--max-slots", options.max_slots)?;
        self.describe(&name, options)?;
        if let Some(planned) = self.input.topologies.get_mut(&name) {
            planned.evenly = words.contains(&"--evenly");
        }
        Ok(())
    }

    fn kill(&mut self, words: &[&str]) -> Result<(), ScriptError> {
        let name: TopologyName = parse(split(words)?.0)?;
        self.input.topologies.remove(&name).map(drop).ok_or_else(|| "there is no such topology".to_owned())
    }

    /// Computes and applies a plan, and returns its changes as text.
    fn plan(&mut self) -> Vec<String> {
        let made = plan(&self.input);
        assert_eq!(check(&self.input, &made), [], "{made:?}");
        let mut lines: Vec<String> = made.moves.iter().map(ToString::to_string).collect();
        for (name, assignment) in &made.assignments {
            let unplaced = assignment.unplaced.iter();
            lines.extend(unplaced.map(|(executor, why)| format!("? {name} {executor}: {why}")));
        }
        lines.extend(made.stuck.iter().map(ToString::to_string));
        if lines.is_empty() {
            lines.push("nothing to do".to_owned());
        }
        for (name, assignment) in made.assignments {
            if let Some(topology) = self.input.topologies.get_mut(&name) {
                (topology.current, topology.evenly) = (Some(assignment), false);
            }
        }
        lines
    }

    fn show(&self, words: &[&str]) -> Result<Vec<String>, ScriptError> {
        let topology = self.topology(split(words)?.0)?;
        let mut slots: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (executor, slot) in topology.current.iter().flat_map(|current| &current.places) {
            let component = topology.component_of(*executor).map_or_default(|it| it.id.to_string());
            slots.entry(slot.clone()).or_default().push(format!("{component} {executor}"));
        }
        Ok(slots.into_iter().map(|(slot, executors)| format!("{slot}: {}", executors.join(", "))).collect())
    }

    fn topology(&self, name: &str) -> Result<&Planned, ScriptError> {
        let name: TopologyName = parse(name)?;
        self.input.topologies.get(&name).ok_or_else(|| format!("there is no topology {name}"))
    }

    /// Runs `why NAME [FIRST LAST]`, which explains an executor's placement.
    fn why(&self, words: &[&str]) -> Result<Vec<String>, ScriptError> {
        let name: TopologyName = parse(split(words)?.0)?;
        let explained = explain(&self.input, &name, executor(&words[1..])?).ok_or("there is no such executor")?;
        Ok(explained.to_string().lines().map(str::to_owned).collect())
    }
}

/// Builds a component of a linear topology: a spout if it is the first, and otherwise a bolt with a shuffle grouping.
fn component(
    id: &str,
    size: &str,
    before: Option<ComponentId>,
    settings: &Settings<'_>,
) -> Result<Component, ScriptError> {
    let kind = if before.is_none() { Kind::Spout } else { Kind::Bolt };
    let mut component = Component::new(id.into(), kind);
    let (executors, tasks) = size.split_once('/').unwrap_or((size, size));
    (component.parallelism, component.tasks) = (parse(executors)?, parse(tasks)?);
    component.resources.cpu_percent = number(settings, "--cpu", 10)?;
    component.resources.memory_mib = number(settings, "--memory", 128)?;
    let stream = StreamId::default_stream();
    component.streams = vec![StreamDecl::new(stream.clone(), Fields::new(["word"]))];
    component.inputs = before.into_iter().map(|from| Edge::new(from, stream.clone(), Grouping::Shuffle)).collect();
    Ok(component)
}

fn executor(words: &[&str]) -> Result<ExecutorId, ScriptError> {
    let text = words.join(" ");
    let (first, last) = text.trim_matches(['[', ']']).split_once(' ').ok_or("an executor is [FIRST LAST]")?;
    Ok(ExecutorId { first: TaskId::new(parse(first)?), last: TaskId::new(parse(last)?) })
}

/// Splits arguments into a name and the `KEY=VALUE` settings that follow it.
fn split<'a>(words: &[&'a str]) -> Result<(&'a str, Settings<'a>), ScriptError> {
    let name = words.first().ok_or("it lacks a name")?;
    let settings = words[1..].iter().filter_map(|word| word.split_once('=')).collect();
    Ok((name, settings))
}

fn number<T: FromStr<Err: Display>>(settings: &Settings<'_>, key: &str, otherwise: T) -> Result<T, ScriptError> {
    settings.get(key).map_or(Ok(otherwise), |text| parse(text))
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, ScriptError> {
    text.parse().map_err(|error: T::Err| format!("{text}: {error}"))
}

//! Formats errors and end-of-run diagnostics for stderr.

use std::fmt::{self, Write as _};
use std::process::ExitCode;

use squall_runtime::metrics::{ComponentSnapshot, Snapshot};
use squall_types::topology::{Invalid, NoSuchComponent};
use squall_types::{Code, ComponentId};

use crate::run::{Grouped, RunError};
use crate::{DeliveryStats, Runner};

/// The exit code for an invalid command line.
pub const USAGE: u8 = 2;

/// An error that ends the program.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The command line is invalid.
    #[error("{}", .0.to_string().trim_end())]
    Usage(clap::Error),
    /// An option names an unknown component.
    #[error(transparent)]
    NoSuchComponent(#[from] NoSuchComponent),
    /// The topology is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The topology has keyed state, and cannot take checkpoints.
    #[error(
        "a crash would lose the keyed state of `{stateful}`: `{in_cycle}` is part of a cycle, so the topology cannot take \
         checkpoints"
    )]
    UnprotectedState {
        /// A bolt with keyed state.
        stateful: ComponentId,
        /// A bolt on a cycle.
        in_cycle: ComponentId,
    },
    /// The topology failed to start.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Writing the description failed.
    #[error("failed to write the description to stdout")]
    NoOutput(#[source] std::io::Error),
}

impl CommandError {
    /// Returns the process exit code.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) | Self::NoSuchComponent(_) => ExitCode::from(USAGE),
            Self::Invalid(_) | Self::UnprotectedState { .. } | Self::Run(_) | Self::NoOutput(_) => ExitCode::FAILURE,
        }
    }

    /// Formats the error with its code and a suggested fix.
    pub fn report(&self) -> String {
        match self {
            // clap's message already includes a hint.
            Self::Usage(error) => {
                let text = error.to_string();
                let what = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
                format!("error[{}]: {what}\n", Code::new(3001))
            }
            Self::NoSuchComponent(error) => report(error.code(), error, error.next_step()),
            Self::Invalid(invalid) => {
                invalid.problems().map(|problem| report(problem.code(), problem, problem.next_step())).collect()
            }
            Self::UnprotectedState { .. } => {
                let next_step = "remove the cycle, or accept the loss with `squall submit PROGRAM -- --no-checkpoints` or \
                                 `TopologyBuilder::without_checkpoints`";
                report(Code::new(2908), self, next_step)
            }
            Self::Run(error) => report(error.code(), error, error.next_step()),
            Self::NoOutput(_) => report(Code::new(3004), self, "check stdout for a full disk or a closed pipe"),
        }
    }
}

/// A problem that makes a finished run unsuccessful.
#[derive(Debug, thiserror::Error)]
pub enum RunProblem {
    /// A component reported a fatal error.
    #[error("{0}")]
    Fatal(String),
    /// Tuples were still in flight.
    #[error("{}", in_flight(*left))]
    InFlight {
        /// The number of roots.
        left: u64,
    },
    /// Roots failed and were not replayed.
    #[error("{given_up} root(s) failed, timed out or were lost, and were not replayed")]
    GivenUp {
        /// The number of roots.
        given_up: u64,
    },
    /// Ticks or watermarks failed in bolts.
    #[error("{calls} tick or watermark call(s) failed; their output is missing")]
    Outside {
        /// The number of failed calls.
        calls: u64,
    },
    /// Component threads did not stop.
    #[error("components still running after the drain: {components}")]
    Hung {
        /// The component IDs, separated by commas.
        components: String,
    },
}

impl RunProblem {
    /// Returns the problems of a finished run.
    pub fn of(books: &DeliveryStats, last: &Snapshot) -> Vec<Self> {
        let calls = outside(last);
        let in_flight = (books.cut_short || books.left > 0).then_some(Self::InFlight { left: books.left });
        let components = books.hung.iter().map(|id| format!("{:?}", id.as_str())).collect::<Vec<_>>().join(", ");
        let hung = (!books.hung.is_empty()).then_some(Self::Hung { components });
        let given_up = (books.given_up > 0).then_some(Self::GivenUp { given_up: books.given_up });
        let outside = (calls > 0).then_some(Self::Outside { calls });
        match fatal(last) {
            // Unfinished roots are a consequence of the fatal error.
            Some(cause) => [Self::Fatal(cause)].into_iter().chain(hung).collect(),
            None => given_up.into_iter().chain(outside).chain(in_flight).chain(hung).collect(),
        }
    }

    /// Formats the error with its code and a suggested fix.
    pub fn report(&self) -> String {
        match self {
            Self::Fatal(cause) if cause.ends_with("rows that it had not written") => {
                let next = format!(
                    "if the sink is only slow, increase the drain timeout (default {:?}) with --drain-timeout; otherwise \
                     fix the problem that it reported",
                    Runner::DRAIN_TIMEOUT
                );
                report(Code::new(2702), self, &next)
            }
            Self::Fatal(_) => report(Code::new(2702), self, "fix the cause and run the topology again"),
            Self::InFlight { .. } => {
                let next = format!(
                    "increase the drain timeout (default {:?}) with --drain-timeout, and press Ctrl-C only once; a replayable \
                     source emits the dropped rows on the next run",
                    Runner::DRAIN_TIMEOUT
                );
                report(Code::new(3005), self, &next)
            }
            Self::GivenUp { .. } => report(
                Code::new(3007),
                self,
                "check the component errors above; in Rust, squall::Replay retries failed tuples",
            ),
            Self::Outside { .. } => report(
                Code::new(3008),
                self,
                "check the component errors above; a Rust bolt can keep unsent results in state and retry",
            ),
            Self::Hung { .. } => report(
                Code::new(3006),
                self,
                "check the server or call that the component waits for, and add a timeout",
            ),
        }
    }
}

/// Describes the first component that reported a fatal error.
pub fn fatal(last: &Snapshot) -> Option<String> {
    last.components.iter().find_map(|component| {
        let cause = component.user.fatal_error()?;
        Some(format!("component {} failed: {cause}", component.id))
    })
}

/// Counts failed tick and watermark calls.
pub fn outside(last: &Snapshot) -> u64 {
    last.components.iter().map(|component| component.total.errors.outside).sum()
}

fn in_flight(left: u64) -> String {
    match left {
        0 => "rows in flight were dropped when the drain ended".to_owned(),
        left => format!("{left} input(s) were still pending when the drain ended; rows in flight were dropped"),
    }
}

/// Formats a component's error counts, last error and backtrace. Returns `None` if it had no errors.
pub fn errors(component: &ComponentSnapshot) -> Option<String> {
    let errors = &component.total.errors;
    let last = errors.last.as_deref()?;
    // Join multi-line messages so that the output can be parsed line by line.
    let last = last.lines().collect::<Vec<_>>().join(" ");
    let mut text = format!(
        "{}: {} failures, {} panics, last error: {last}\n",
        component.id,
        Grouped(errors.failures),
        Grouped(errors.panics)
    );
    for line in errors.backtrace.iter().flat_map(|backtrace| backtrace.lines()) {
        push(&mut text, format_args!("    {line}\n"));
    }
    Some(text)
}

/// Writes to stderr. Ignores write errors so that they do not stop the topology.
pub fn write_stderr(text: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr().lock(), text.as_bytes());
}

/// Formats an error with its code, its causes and a suggested fix.
pub fn report(code: Code, error: &dyn std::error::Error, next: &str) -> String {
    let mut text = format!("error[{code}]: {error}\n");
    let mut cause = error.source();
    while let Some(error) = cause {
        push(&mut text, format_args!("cause: {error}\n"));
        cause = error.source();
    }
    push(&mut text, format_args!("next: {next}\n"));
    text
}

fn push(text: &mut String, what: fmt::Arguments<'_>) {
    text.write_fmt(what).expect("writing to a string cannot fail");
}

#[cfg(test)]
mod tests {
    use squall_runtime::metrics::{Errors, TaskMetrics, UserSnapshot};

    use super::*;
    use crate::{ComponentId, StartError};

    #[test]
    fn an_error_is_said_with_its_code_its_causes_and_the_next_step() {
        let source = std::io::Error::other("no more threads");
        let error = CommandError::Run(RunError::Start(StartError::NoThread(source)));
        let report = error.report();
        let lines: Vec<&str> = report.lines().collect();
        assert_eq!(lines[..2], ["error[SQ2403]: cannot start a thread", "cause: no more threads"]);
        assert!(lines[2].starts_with("next: raise the limit of threads") && lines.len() == 3, "{report}");
    }

    #[test]
    fn every_problem_of_a_topology_is_said() {
        let Err(invalid) = crate::TopologyBuilder::new("a b").build() else { panic!("an empty topology") };
        let report = CommandError::Invalid(invalid).report();
        assert!(report.contains("error[SQ1001]: ") && report.contains("error[SQ1006]: "), "{report}");
        assert_eq!(report.matches("next: ").count(), report.matches("error[").count());
    }

    #[test]
    fn a_components_errors_are_one_line_whatever_they_say_and_none_is_none() {
        let mut component = ComponentSnapshot {
            id: "work".into(),
            is_spout: false,
            total: TaskMetrics::default(),
            tasks: Vec::new(),
            lanes: Vec::new(),
            inputs: Vec::new(),
            senders_blocked_ns: 0,
            blocked_ns: 0,
            user: UserSnapshot::default(),
        };
        assert_eq!(errors(&component), None);
        component.total.errors = Errors {
            failures: 1_234,
            panics: 1,
            outside: 0,
            last: Some("left: 1\nright: 2".to_owned()),
            backtrace: None,
        };
        assert_eq!(errors(&component).unwrap(), "work: 1,234 failures, 1 panics, last error: left: 1 right: 2\n");
        component.total.errors.backtrace = Some("0: work\n  at work.rs:7".to_owned());
        assert!(errors(&component).unwrap().ends_with("right: 2\n    0: work\n      at work.rs:7\n"));
    }

    #[test]
    fn what_is_left_is_said_and_hung_components_are_named() {
        assert!(RunProblem::of(&DeliveryStats::default(), &Snapshot::default()).is_empty());
        let hung = vec![ComponentId::from("count"), ComponentId::from("sink")];
        let books = DeliveryStats { left: 3, given_up: 2, cut_short: true, hung, ..DeliveryStats::default() };
        let said: String = RunProblem::of(&books, &Snapshot::default()).iter().map(RunProblem::report).collect();
        assert!(said.contains("error[SQ3005]: 3 input(s) were still pending when"), "{said}");
        assert!(said.contains("error[SQ3007]: 2 root(s) failed"), "{said}");
        let untracked = DeliveryStats { cut_short: true, ..DeliveryStats::default() };
        let said: String = RunProblem::of(&untracked, &Snapshot::default()).iter().map(RunProblem::report).collect();
        assert!(said.starts_with("error[SQ3005]: rows in flight were dropped when the drain ended\n"), "{said}");
        let said: String = RunProblem::of(&books, &Snapshot::default()).iter().map(RunProblem::report).collect();
        assert!(
            said.contains("error[SQ3006]: components still running after the drain: \"count\", \"sink\""),
            "{said}"
        );
    }
}

//! Parses the command line of a topology binary.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser, ValueEnum};
use squall_types::duration;
use squall_types::topology::Delivery;

use super::settings::{Count, Setting};

const EXIT_CODES: &str = "\
Ctrl-C or SIGTERM drains the topology: spouts stop, and in-flight tuples have until --drain-timeout to finish.
A second signal exits immediately. The last line on stderr is a delivery summary.

Exit codes:
  0  the topology finished or drained completely, and no tuple was abandoned
  1  startup failed, tuples were abandoned, a tick or watermark call failed, or the drain was incomplete
  2  invalid command line";

/// The command-line options of a topology binary.
#[derive(Debug, Parser)]
#[command(after_help = EXIT_CODES, disable_version_flag = true)]
pub struct Args {
    /// Print the topology as JSON, including which inputs are chained, and exit
    #[arg(long)]
    pub describe: bool,
    /// Set a component's executor count
    #[arg(long, value_name = "COMPONENT=N")]
    pub parallelism: Vec<Count>,
    /// Set a component's task count
    #[arg(long, value_name = "COMPONENT=N")]
    pub tasks: Vec<Count>,
    /// Set a configuration value for all components or for one; VALUE is JSON, or else a string
    #[arg(long, value_name = "[COMPONENT.]KEY=VALUE")]
    pub set: Vec<Setting>,
    /// Run on N cores [default: all]
    #[arg(long, value_name = "N")]
    pub cores: Option<NonZeroUsize>,
    /// Override the topology's delivery guarantee
    #[arg(long, value_enum, value_name = "GUARANTEE")]
    pub delivery: Option<DeliveryArg>,
    /// Save keyed state and the positions of sources in this directory, and resume from them
    #[arg(long, value_name = "DIR")]
    pub state: Option<PathBuf>,
    /// Start with the state and source positions in this savepoint
    #[arg(long, value_name = "SAVEPOINT")]
    pub from: Option<PathBuf>,
    /// Take no checkpoints, and accept that a crash loses keyed state
    #[arg(long)]
    pub no_checkpoints: bool,
    /// Discard the saved state of components that the topology no longer has
    #[arg(long)]
    pub drop_unmatched: bool,
    /// Drain and exit after this duration
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub run_for: Option<Duration>,
    /// Limit the time to wait for in-flight tuples when draining
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10s")]
    pub drain_timeout: Duration,
    /// Print component metrics to stderr at this interval and on exit
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub metrics_every: Option<Duration>,
    /// Set the log level
    #[arg(long, value_enum, default_value_t = Level::Info)]
    pub log: Level,
}

/// The values of `--delivery`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DeliveryArg {
    /// Do not track tuples.
    AtMostOnce,
    /// Ack or fail every tracked tuple.
    AtLeastOnce,
}

impl From<DeliveryArg> for Delivery {
    fn from(delivery: DeliveryArg) -> Self {
        match delivery {
            DeliveryArg::AtMostOnce => Self::AtMostOnce,
            DeliveryArg::AtLeastOnce => Self::AtLeastOnce,
        }
    }
}

/// The values of `--log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Level {
    /// Disable logging.
    Off,
    /// Log errors only.
    Error,
    /// Also log warnings.
    Warn,
    /// Also log progress.
    Info,
    /// Also log debugging details.
    Debug,
    /// Log everything.
    Trace,
}

impl Args {
    /// Parses a command line whose first item is the program name.
    ///
    /// # Errors
    /// Fails if the arguments are invalid or request help.
    pub fn read<S: Into<std::ffi::OsString> + Clone>(
        topology: &str,
        line: impl IntoIterator<Item = S>,
    ) -> Result<Self, clap::Error> {
        let command = Self::command().about(format!("Run the topology {topology:?} on this machine"));
        Self::from_arg_matches(&command.try_get_matches_from(line)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Args, String> {
        let words = std::iter::once("program").chain(line.split_whitespace());
        Args::read("words", words).map_err(|error| error.to_string())
    }

    #[test]
    fn the_command_is_well_formed() {
        Args::command().debug_assert();
    }

    #[test]
    fn nothing_has_to_be_said() {
        let args = read("").unwrap();
        assert_eq!((args.drain_timeout, args.log), (Duration::from_secs(10), Level::Info));
        assert!(!args.describe && args.run_for.is_none() && args.cores.is_none());
    }

    #[test]
    fn everything_can_be_said_and_the_repeatable_repeated() {
        let args = read(
            "--parallelism a=2 --parallelism b.c=3 --tasks a=4 --set k=1 --set a.k=x --cores 2 \
             --delivery at-most-once --for 1500ms --drain-timeout 2m --metrics-every 1s --log off",
        );
        let args = args.unwrap();
        assert_eq!(args.parallelism, [Count::new("a", 2), Count::new("b.c", 3)]);
        assert_eq!((args.tasks.len(), args.set.len()), (1, 2));
        assert_eq!(args.delivery.map(Delivery::from), Some(Delivery::AtMostOnce));
        assert_eq!(args.run_for, Some(Duration::from_millis(1_500)));
        assert_eq!(args.drain_timeout, Duration::from_secs(120));
    }

    #[test]
    fn garbage_is_named_with_what_would_be_right() {
        for (line, hint) in [
            ("--parallelism split", "COMPONENT=N"),
            ("--parallelism split=many", "\"many\" is not a valid count"),
            ("--tasks =3", "COMPONENT=N"),
            ("--set nothing", "KEY=VALUE"),
            ("--set .k=1", "KEY=VALUE"),
            ("--set a.=1", "KEY=VALUE"),
            ("--for soon", "such as 1.5s or 1m30s"),
            ("--cores 0", "zero"),
            ("--delivery exactly-once", "at-least-once"),
            ("--paralelism a=1", "--parallelism"),
            ("stray", "unexpected argument 'stray'"),
        ] {
            let error = read(line).expect_err(line);
            assert!(error.contains(hint), "{line}: {error}");
        }
    }
}

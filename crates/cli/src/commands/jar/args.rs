//! The arguments of `squall jar`.

use std::path::PathBuf;
use std::time::Duration;

use squall_storm::StormError;
use squall_types::duration;

use crate::client::wait::WaitArgs;
use crate::commands::pipeline::pair;

/// Arguments of `squall jar`.
#[derive(clap::Args)]
pub struct JarArgs {
    /// The jar, its main class, and the arguments of that class
    #[arg(value_names = ["JAR", "CLASS"], required = true, num_args = 2.., trailing_var_arg = true)]
    pub(super) command: Vec<String>,
    /// Override a setting of Storm; may be repeated, and may follow the class
    #[arg(short = 'c', value_name = "KEY=VALUE", value_parser = |text: &str| pair(text).map(|_| text.to_owned()))]
    pub(super) settings: Vec<String>,
    /// Further jars for the class path, separated by commas; may follow the class
    #[arg(long, value_name = "JARS", value_delimiter = ',')]
    pub(super) jars: Vec<PathBuf>,
    #[arg(long, hide = true)]
    artifacts: Option<String>,
    /// Run the topologies in this process until Ctrl-C
    #[arg(long, conflicts_with_all = ["update", "runtime", "wait"])]
    pub(super) local: bool,
    /// With --local: stop each topology after this long
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse, requires = "local")]
    pub(super) run_for: Option<Duration>,
    /// Replace the existing topology of the same name
    #[arg(long)]
    pub(super) update: bool,
    /// With --update: maximum time for the old version's tuples to finish [default: the message timeout]
    #[arg(short = 'w', value_name = "DURATION", value_parser = crate::commands::topologies::seconds, requires = "update")]
    pub(super) drain: Option<Duration>,
    /// The squall binary that runs on the workers [default: this binary]
    #[arg(long, value_name = "BINARY")]
    pub(super) runtime: Option<PathBuf>,
    #[command(flatten)]
    pub(super) wait: WaitArgs,
}

impl JarArgs {
    /// Takes Storm's options out of the class's arguments, as `storm jar` does. It leaves those after `--`.
    pub(super) fn take_trailing_options(&mut self) -> Result<(), StormError> {
        let mut rest = self.command.split_off(2).into_iter().peekable();
        while let Some(argument) = rest.next() {
            let (option, value) = argument.split_once('=').map_or((&*argument, None), |it| (it.0, Some(it.1)));
            match option {
                "--" => self.command.extend(&mut rest),
                "-c" if rest.peek().is_some_and(|it| pair(it).is_ok()) => self.settings.extend(rest.next()),
                "--jars" => {
                    let jars = value.map(str::to_owned).or_else(|| rest.next()).unwrap_or_default();
                    self.jars.extend(jars.split(',').map(PathBuf::from));
                }
                "--artifacts" => self.artifacts = Some(argument),
                _ => self.command.push(argument),
            }
        }
        self.jars.retain(|jar| !jar.as_os_str().is_empty());

        if self.artifacts.is_some() {
            let next_step = "download the jars with `mvn dependency:copy-dependencies`, and pass them with --jars";
            return Err(StormError::Unsupported { feature: "--artifacts".to_owned(), next_step: next_step.to_owned() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn only_storms_options_are_taken_from_the_classs_arguments() {
        let line = "jar -c a=1 t.jar Main --local -c b=2 -c 3 --jars x,y --jars=z -- -c d=4";
        let matches = JarArgs::augment_args(clap::Command::new("jar")).get_matches_from(line.split(' '));
        let mut args = JarArgs::from_arg_matches(&matches).unwrap();
        args.take_trailing_options().unwrap();

        assert_eq!(args.command.join(" "), "t.jar Main --local -c 3 -c d=4");
        assert_eq!(args.settings, ["a=1", "b=2"]);
        assert_eq!(args.jars, ["x", "y", "z"].map(PathBuf::from));
        assert!(!args.local);
    }
}

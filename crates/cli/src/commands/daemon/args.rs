//! Builds a daemon's command-line flags from its settings table.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use squall_daemon::config::{Configured, Setting};

use crate::client::Output;

/// The flag that makes a child daemon exit when its stdin pipe closes, which happens however its parent ends.
pub(super) const UNTIL_STDIN_ENDS: &str = "until-stdin-ends";

/// The command-line part of a daemon's configuration.
#[derive(Clone, Debug)]
pub struct DaemonArgs<C> {
    /// The file.
    pub(super) file: Option<PathBuf>,
    /// Keys of settings, and their values.
    pub(super) flags: Vec<(String, String)>,
    /// Whether the daemon exits with its parent.
    pub(super) until_stdin_ends: bool,
    configured: PhantomData<fn() -> C>,
}

impl<C> Default for DaemonArgs<C> {
    fn default() -> Self {
        Self { file: None, flags: Vec::new(), until_stdin_ends: false, configured: PhantomData }
    }
}

impl<C: Configured> DaemonArgs<C> {
    /// Returns arguments that name only a file.
    pub fn of_file(file: PathBuf) -> Self {
        Self { file: Some(file), ..Self::default() }
    }

    /// Returns the format of the line that announces readiness. A parent process reads that line as JSON, while the
    /// daemon's errors reach the user in the format of `output`.
    pub(super) const fn announcement(&self, output: Output) -> Output {
        if self.until_stdin_ends { Output::Json } else { output }
    }

    /// Adds a flag for each setting, except those in `but`, which the caller sets itself.
    pub(super) fn augment(command: Command, but: &[&str]) -> Command {
        let file = Arg::new("config").long("config").value_name("FILE").value_parser(clap::value_parser!(PathBuf));
        let command = command.arg(file.help("Configuration file (TOML)"));
        let orphan = Arg::new(UNTIL_STDIN_ENDS).long(UNTIL_STDIN_ENDS).action(ArgAction::SetTrue).hide(true);
        let command = command.arg(orphan);
        C::settings().iter().filter(|it| !but.contains(&it.key)).fold(command, |command, it| command.arg(arg(it)))
    }

    /// Reads the values of the flags that `augment` has added.
    pub(super) fn read(matches: &ArgMatches, but: &[&str]) -> Self {
        let given = |it: &Setting<C>| Some((it.key.to_owned(), matches.get_one::<String>(it.key)?.clone()));
        let flags = C::settings().iter().filter(|it| !but.contains(&it.key)).filter_map(given).collect();
        let until_stdin_ends = matches.get_flag(UNTIL_STDIN_ENDS);
        let file = matches.get_one::<PathBuf>("config").cloned();
        Self { file, flags, until_stdin_ends, configured: PhantomData }
    }
}

fn arg<C: Configured>(setting: &Setting<C>) -> Arg {
    let help = setting.help.split_inclusive(". ").next().unwrap_or_default().trim_end().trim_end_matches('.');
    let arg = Arg::new(setting.key).long(setting.flag()).value_name("VALUE").action(ArgAction::Set);
    let arg = arg.help(help.to_owned()).help_heading("Settings (override the file and the environment)");
    // A boolean flag such as `--insecure` needs no value.
    if setting.kind == "true or false" { arg.num_args(0..=1).default_missing_value("true") } else { arg }
}

impl<C: Configured> clap::Args for DaemonArgs<C> {
    fn augment_args(command: Command) -> Command {
        Self::augment(command, &[])
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<C: Configured> FromArgMatches for DaemonArgs<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::read(matches, &[]))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

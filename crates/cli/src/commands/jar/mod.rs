//! `squall jar`: runs the main class of a Storm jar, with a cluster or this process in the place of Nimbus.

mod args;
mod cluster;
mod local;
pub(super) mod rebalance;
mod update;

use std::process::ExitCode;

use squall_storm::{Jar, MainClass};

pub use args::JarArgs;

use crate::client::{Client, Session, Settings, on_runtime};
use crate::error::CliError;
use crate::shutdown::Stop;

/// Runs the main class until it ends. With `--local`, also waits for its topologies.
pub fn run(mut args: JarArgs, settings: Settings) -> Result<ExitCode, CliError> {
    args.take_trailing_options()?;
    let [jar, class, arguments @ ..] = &args.command[..] else { unreachable!("clap requires two values") };

    for option in arguments.iter().filter(|it| ["--update", "--wait"].contains(&it.as_str())) {
        super::views::warn(&[format!(
            "{option} goes to the main class; if it is meant for Squall, put it before the jar"
        )]);
    }

    on_runtime(async {
        // Handling the signals lets the temporary files be deleted.
        let mut stop = Stop::new(false)?;
        let jar = Jar::open(jar.as_ref(), &args.jars)?;
        let main = MainClass::start(&jar, class, arguments, &args.settings, args.local)?;
        if args.local {
            return local::serve(main, &jar, &args, &mut stop, settings.output).await;
        }

        let mut session = Session { client: Client::new(&settings)?, settings };
        tokio::select! {
            served = cluster::serve(main, &jar, &args, &mut session) => served,
            () = stop.requested() => Ok(ExitCode::FAILURE),
        }
    })
}

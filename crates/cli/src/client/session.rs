//! Provides the settings, client and async runtime that a command uses to contact a cluster.

use std::process::ExitCode;

use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::call::Client;
use super::settings::{Settings, SettingsFlags};
use crate::error::CliError;
use crate::output::{View, show};

/// The context of a command that contacts a cluster.
pub struct Session {
    /// The client settings.
    pub settings: Settings,
    /// The cluster client.
    pub client: Client,
}

impl Session {
    /// Lists the topologies.
    pub async fn topologies(&mut self) -> Result<Vec<v1::TopologySummary>, CliError> {
        let call = |link| async move { TopologiesClient::new(link).list(v1::ListTopologiesRequest {}).await };
        Ok(self.client.call_or_stale(call).await?.topologies)
    }

    /// Prints a result in the requested format.
    pub fn show(&self, view: &impl View) -> Result<ExitCode, CliError> {
        show(view, self.settings.output)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Loads the client settings from the flags, environment and settings file.
pub fn settings(flags: &SettingsFlags) -> Result<Settings, CliError> {
    let read = |path: &std::path::PathBuf| match crate::file::read_settings(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    };
    Ok(Settings::load(flags, |name| std::env::var(name).ok(), read)?)
}

/// Runs an async command on a single-threaded runtime.
pub fn on_runtime<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "start the async runtime", source })?;
    runtime.block_on(work)
}

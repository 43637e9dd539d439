//! `squall runtimes`: lists and registers the binaries that run pipelines.

use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::pipelines_client::PipelinesClient;

use super::views::Done;
use crate::client::package::Package;
use crate::client::{Client, Session, upload};
use crate::error::CliError;
use crate::output::{Table, View, bytes};

/// Subcommands of `squall runtimes`.
#[derive(Default, clap::Subcommand)]
pub enum RuntimesCommand {
    /// List the binaries that run pipelines
    #[default]
    List,
    /// Register a squall binary of the masters' release, for workers of another platform
    Add {
        /// The binary
        binary: PathBuf,
    },
}

impl View for v1::RuntimesResponse {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["RELEASE", "PLATFORM", "PACKAGE"]);
        self.runtimes.iter().for_each(|it| table.row([it.release.clone(), it.platform.clone(), bytes(&it.package)]));
        table.text("no runtimes; the leader registers its own binary with the first `squall apply`")
    }

    fn json(&self) -> Value {
        let runtime =
            |it: &v1::Runtime| json!({ "release": it.release, "platform": it.platform, "package": it.package });
        json!({ "runtimes": self.runtimes.iter().map(runtime).collect::<Vec<_>>() })
    }
}

/// Runs the subcommand.
pub async fn run(command: &RuntimesCommand, session: &mut Session) -> Result<ExitCode, CliError> {
    let RuntimesCommand::Add { binary } = command else {
        let call = |link| async move { PipelinesClient::new(link).runtimes(v1::RuntimesRequest {}).await };
        let runtimes = session.client.ask(call).await?;
        return session.show(&runtimes);
    };

    let package = Package::of(binary)?;
    upload::upload(session, &package).await?;

    let request = &v1::RegisterRuntimeRequest { mutation: Client::mutation()?, package: package.id.to_string() };
    let call = |link| async move { PipelinesClient::new(link).register_runtime(request.clone()).await };
    let applied = session.client.change(call).await?;
    session.show(&Done::new(format!("package {} is registered as a runtime", package.id.short()), Some(applied)))
}

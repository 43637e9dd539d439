//! `squall secrets`: stores passwords and keys in the cluster.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::secrets_client::SecretsClient;
use squall_types::Code;
use squall_types::cluster::{SecretName, TopologyName};

use super::views::{self, Done};
use crate::client::{Client, Session, pipelines};
use crate::error::CliError;
use crate::output::{Table, View, utc};

/// The time for which a new value waits for updates of its pipelines to end.
const UPDATE_WAIT: Duration = Duration::from_secs(120);

/// Subcommands of `squall secrets`.
#[derive(Default, clap::Subcommand)]
pub enum SecretsCommand {
    /// List secrets, without their values
    #[default]
    List,
    /// Create or change a secret, with the value from standard input
    Set {
        /// The name in { secret = "NAME" }
        name: SecretName,
        /// All pipelines that get the secret [default: those that have it]
        #[arg(long = "for", value_name = "PIPELINE,…", value_delimiter = ',')]
        topologies: Vec<TopologyName>,
    },
    /// Delete a secret that no pipeline refers to
    Delete {
        /// Secret name
        name: SecretName,
    },
}

impl View for v1::ListSecretsResponse {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["NAME", "CHANGED", "FOR"]);
        self.secrets.iter().for_each(|it| table.row([it.name.clone(), utc(it.changed_at_ms), it.topologies.join(",")]));
        table.text("no secrets; create one with `squall secrets set NAME --for PIPELINE`")
    }

    fn json(&self) -> Value {
        let secret = |it: &v1::Secret| json!({ "name": it.name, "topologies": it.topologies, "changed_at": utc(it.changed_at_ms) });
        json!({ "secrets": self.secrets.iter().map(secret).collect::<Vec<_>>() })
    }
}

/// Runs the subcommand.
pub async fn run(command: &SecretsCommand, session: &mut Session) -> Result<ExitCode, CliError> {
    match command {
        SecretsCommand::List => {
            let call = |link| async move { SecretsClient::new(link).list(v1::ListSecretsRequest {}).await };
            let secrets = session.client.ask(call).await?;
            session.show(&secrets)
        }
        SecretsCommand::Set { name, topologies } => set(name, topologies, session).await,
        SecretsCommand::Delete { name } => {
            let request = &v1::DeleteSecretRequest { mutation: Client::mutation()?, name: name.to_string() };
            let call = |link| async move { SecretsClient::new(link).delete(request.clone()).await };
            let applied = session.client.change(call).await?;
            session.show(&Done::new(format!("secret {name} is deleted"), Some(applied)))
        }
    }
}

async fn set(name: &SecretName, topologies: &[TopologyName], session: &mut Session) -> Result<ExitCode, CliError> {
    // The masters refuse this too, but only after the value has crossed the network.
    let is_local = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if session.settings.ca.is_none() && !session.settings.connect.iter().all(|address| is_local(address.host())) {
        let what = "a secret is not sent to another machine without TLS".to_owned();
        let next = "pass --ca, or use { env = \"NAME\" } or { file = \"PATH\" } in the pipeline".to_owned();
        return Err(CliError::Unusable { code: Code::new(7021), what, next });
    }

    let value = crate::prompt::read_secret(&format!("value of {name}"))?;
    let topologies = topologies.iter().map(ToString::to_string).collect();
    let template = v1::SetSecretRequest { mutation: None, name: name.to_string(), value, topologies };
    let answer = pipelines::patiently(UPDATE_WAIT, async || {
        let request = &v1::SetSecretRequest { mutation: Client::mutation()?, ..template.clone() };
        session.client.change(|link| async move { SecretsClient::new(link).set(request.clone()).await }).await
    })
    .await?;

    views::warn(&answer.warnings);
    let restarts = if answer.restarted.is_empty() { "" } else { "; restarting " };
    session.show(&Done::new(format!("secret {name} is set{restarts}{}", answer.restarted.join(", ")), answer.applied))
}

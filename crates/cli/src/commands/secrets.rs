//! `squall secrets`: stores passwords and keys in the cluster.

use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::secret_use::State as UseState;
use squall_proto::v1::secrets_client::SecretsClient;
use squall_types::cluster::{SecretName, TopologyName};
use squall_types::{Code, duration};

use super::views::{self, Done};
use crate::client::wait::{self, Unmet, WaitArgs};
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
        /// Erase the previous value at once, and restart the pipelines without a trial; for a value that has leaked
        #[arg(long)]
        erase_old: bool,
        /// Wait until the pipelines have tried the value; exit with 4 if one has returned to the previous value
        #[arg(long)]
        wait: bool,
        /// Timeout for --wait
        #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "10m", requires = "wait")]
        wait_timeout: Duration,
    },
    /// Give an existing secret to further pipelines
    Grant {
        /// Secret name
        name: SecretName,
        /// The pipelines to add
        #[arg(long = "for", value_name = "PIPELINE,…", value_delimiter = ',', required = true)]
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
        for secret in &self.secrets {
            let label = |name: &String| match secret.rollout.iter().find(|it| it.topology == *name) {
                Some(used) if used.state() != UseState::Passed => format!("{name} ({})", state_name(used.state())),
                _ => name.clone(),
            };
            let topologies: Vec<_> = secret.topologies.iter().map(label).collect();
            table.row([secret.name.clone(), utc(secret.changed_at_ms), topologies.join(",")]);
        }
        table.text("no secrets; create one with `squall secrets set NAME --for PIPELINE`")
    }

    fn json(&self) -> Value {
        let used =
            |it: &v1::SecretUse| json!({ "topology": it.topology, "state": state_name(it.state()), "cause": it.cause });
        let secret = |it: &v1::Secret| {
            let rollout: Vec<_> = it.rollout.iter().map(used).collect();
            json!({ "name": it.name, "topologies": it.topologies, "changed_at": utc(it.changed_at_ms), "rollout": rollout })
        };
        json!({ "secrets": self.secrets.iter().map(secret).collect::<Vec<_>>() })
    }
}

const fn state_name(state: UseState) -> &'static str {
    match state {
        UseState::Unspecified => "unknown",
        UseState::Waiting => "waiting",
        UseState::NeedsRestart => "needs-restart",
        UseState::OnTrial => "on-trial",
        UseState::Unproven => "unproven",
        UseState::Passed => "passed",
        UseState::Failed => "failed",
    }
}

/// Runs the subcommand.
pub async fn run(command: &SecretsCommand, session: &mut Session) -> Result<ExitCode, CliError> {
    match command {
        SecretsCommand::List => {
            let secrets = list(session).await?;
            session.show(&secrets)
        }
        SecretsCommand::Set { name, topologies, erase_old, wait, wait_timeout } => {
            let request = v1::SetSecretRequest { erase_old: *erase_old, ..request(name, topologies) };
            set(request, wait.then_some(*wait_timeout), session).await
        }
        SecretsCommand::Grant { name, topologies } => {
            let request = v1::SetSecretRequest { grant: true, ..request(name, topologies) };
            let answer = send(&request, session).await?;
            session.show(&Done::new(
                format!("secret {name} is granted to {}", request.topologies.join(", ")),
                answer.applied,
            ))
        }
        SecretsCommand::Delete { name } => {
            let request = &v1::DeleteSecretRequest { mutation: Client::mutation()?, name: name.to_string() };
            let call = |link| async move { SecretsClient::new(link).delete(request.clone()).await };
            let applied = session.client.change(call).await?;
            session.show(&Done::new(format!("secret {name} is deleted"), Some(applied)))
        }
    }
}

async fn list(session: &mut Session) -> Result<v1::ListSecretsResponse, CliError> {
    session.client.ask(|link| async move { SecretsClient::new(link).list(v1::ListSecretsRequest {}).await }).await
}

fn request(name: &SecretName, topologies: &[TopologyName]) -> v1::SetSecretRequest {
    let topologies = topologies.iter().map(ToString::to_string).collect();
    v1::SetSecretRequest { name: name.to_string(), topologies, ..Default::default() }
}

/// Sends a request, and prints its warnings.
async fn send(template: &v1::SetSecretRequest, session: &mut Session) -> Result<v1::SetSecretResponse, CliError> {
    let answer = pipelines::patiently(UPDATE_WAIT, async || {
        let request = &v1::SetSecretRequest { mutation: Client::mutation()?, ..template.clone() };
        session.client.change(|link| async move { SecretsClient::new(link).set(request.clone()).await }).await
    })
    .await?;

    views::warn(&answer.warnings);
    Ok(answer)
}

async fn set(
    mut request: v1::SetSecretRequest,
    wait: Option<Duration>,
    session: &mut Session,
) -> Result<ExitCode, CliError> {
    // The masters refuse this too, but only after the value has crossed the network.
    let is_local = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if session.settings.ca.is_none() && !session.settings.connect.iter().all(|address| is_local(address.host())) {
        let what = "a secret is not sent to another machine without TLS".to_owned();
        let next = "pass --ca, or use { env = \"NAME\" } or { file = \"PATH\" } in the pipeline".to_owned();
        return Err(CliError::Unusable { code: Code::new(7021), what, next });
    }

    let name = request.name.clone();
    request.value = crate::prompt::read_secret(&format!("value of {name}"))?;
    let answer = send(&request, session).await?;

    if let Some(timeout) = wait {
        await_rollout(&name, timeout, session).await?;

        // A first value and `--erase-old` restart the pipelines without a trial.
        for topology in &answer.restarted {
            wait::working(session, &WaitArgs::of(timeout), topology, 0).await?;
        }
    }
    if request.erase_old {
        views::warn(&["the previous value is erased, so a wrong one stops output; check `squall status`".to_owned()]);
    }

    let restarts = match (answer.restarted.is_empty(), wait) {
        (true, _) => "",
        (false, None) => "; restarting ",
        (false, Some(_)) => "; restarted ",
    };
    session.show(&Done::new(format!("secret {name} is set{restarts}{}", answer.restarted.join(", ")), answer.applied))
}

/// Waits until every pipeline that the leader can restart has tried a secret's latest value.
async fn await_rollout(name: &str, timeout: Duration, session: &mut Session) -> Result<(), CliError> {
    let session = tokio::sync::Mutex::new(session);
    let rollout = async || {
        let secrets = list(&mut **session.lock().await).await?.secrets;
        Ok::<_, CliError>(secrets.into_iter().find(|it| it.name == name).map_or_default(|it| it.rollout))
    };
    wait::until(timeout, || async { Ok(unfinished(name, &rollout().await?)) }).await?;

    let unproven = rollout().await?.into_iter().filter(|it| it.state() == UseState::Unproven);
    let warning = |it: v1::SecretUse| {
        format!(
            "the value is unproven in {}, which needs a row; it returns to the previous value if that is refused",
            it.topology
        )
    };
    views::warn(&Vec::from_iter(unproven.map(warning)));
    Ok(())
}

fn unfinished(name: &str, rollout: &[v1::SecretUse]) -> Option<Unmet> {
    let find = |state| rollout.iter().find(|it| it.state() == state);

    if let Some(failed) = find(UseState::Failed) {
        let what = format!("{} has returned to the previous value of secret {name}: {}", failed.topology, failed.cause);
        let next = "set the right value, or the same one again once the server accepts it".to_owned();
        return Some(Unmet { what, next, achievable: false });
    }

    let pending = find(UseState::OnTrial).or_else(|| find(UseState::Waiting))?;
    let what = format!("{} has not passed its trial of secret {name}", pending.topology);
    Some(Unmet { what, next: "the roll-out continues; follow it with `squall secrets`".to_owned(), achievable: true })
}

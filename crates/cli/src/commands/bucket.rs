//! `squall masters bucket`: manages the bucket for large checkpoint files.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_daemon::s3::BucketAccess;
use squall_proto::v1;
use squall_proto::v1::bucket_client::BucketClient;
use squall_types::codes;

use super::views::{self, Done};
use crate::client::wait::{self, Unmet, WaitArgs};
use crate::client::{Client, Session};
use crate::error::CliError;
use crate::output::{Table, View, size};

/// Setting a bucket waits for a proof from each daemon.
const SET_TIMEOUT: Duration = Duration::from_secs(60);
/// The rate from which `--wait` estimates the time of a removal.
const COPIED_PER_SECOND: u64 = 4 << 20;

/// Subcommands of `squall masters bucket`.
#[derive(Default, clap::Subcommand)]
pub enum BucketCommand {
    /// Show the bucket, and the files of each topology in it
    #[default]
    Show,
    /// Send large checkpoint files to a bucket, or change its key or endpoint
    ///
    /// The key is read from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and only the masters store it.
    Set {
        /// The bucket and a prefix, as s3://BUCKET/PREFIX
        url: String,
        /// Address of an S3-compatible service [default: AWS_ENDPOINT_URL, the current one, or Amazon S3]
        #[arg(long, value_name = "URL")]
        endpoint: Option<String>,
        /// Region of the bucket [default: AWS_REGION, the current one, or us-east-1]
        #[arg(long)]
        region: Option<String>,
        /// Use the role of each master's machine instead of an access key
        #[arg(long)]
        instance_credentials: bool,
    },
    /// Copy the files back to the masters, and stop using the bucket
    Remove {
        /// Give up the files instead of copying them, because the bucket is gone for good
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Allow deleting the unused files from before a `masters recover`, or the restore of a backup without --full
    Prune,
}

/// Runs the subcommand.
pub async fn run(command: &BucketCommand, session: &mut Session) -> Result<ExitCode, CliError> {
    match command {
        BucketCommand::Show => {
            let bucket = get(&mut session.client).await?;
            session.show(&Described(bucket))
        }
        BucketCommand::Set { url, endpoint, region, instance_credentials } => {
            let settings = settings(url, endpoint.clone(), region.clone(), *instance_credentials)?;
            let done = set(&mut session.client, settings).await?;
            session.show(&done)
        }
        BucketCommand::Remove { force, wait } => remove(*force, wait, session).await,
        BucketCommand::Prune => {
            let request = &v1::PruneBucketRequest { mutation: Client::mutation()? };
            let call = |link| async move { BucketClient::new(link).prune(request.clone()).await };
            let applied = session.client.change(call).await?;
            session.show(&Done::new("unused files of earlier epochs will be deleted", Some(applied)))
        }
    }
}

/// Completes the flags of a bucket from the environment.
pub fn settings(
    url: &str,
    endpoint: Option<String>,
    region: Option<String>,
    instance_credentials: bool,
) -> Result<v1::BucketSettings, CliError> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let unusable = |what: &str, next: &str| CliError::Unusable {
        code: codes::BUCKET_CHANGE_REFUSED,
        what: what.to_owned(),
        next: next.to_owned(),
    };

    let mut settings = v1::BucketSettings {
        url: url.trim_end_matches('/').to_owned(),
        endpoint: endpoint.or_else(|| variable("AWS_ENDPOINT_URL")).unwrap_or_default(),
        region: region.or_else(|| variable("AWS_REGION")).unwrap_or_default(),
        instance_credentials,
        ..v1::BucketSettings::default()
    };
    if instance_credentials {
        return Ok(settings);
    }

    if variable("AWS_SESSION_TOKEN").is_some() {
        let next = "set the variables to a permanent key, or pass --instance-credentials";
        return Err(unusable("AWS_SESSION_TOKEN is set, and checkpoints would stop when that key expires", next));
    }
    let Some((id, secret)) = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY")) else {
        let next = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --instance-credentials";
        return Err(unusable("the bucket needs an access key", next));
    };
    settings.access_key_id = id;
    settings.secret_access_key = secret;
    Ok(settings)
}

/// Checks that this machine can list a bucket, before a cluster exists.
pub async fn check(settings: v1::BucketSettings) -> Result<(), CliError> {
    let given = |text: String| (!text.is_empty()).then_some(text);
    let access = BucketAccess {
        url: settings.url,
        endpoint: given(settings.endpoint),
        region: given(settings.region),
        key: given(settings.access_key_id).zip(given(settings.secret_access_key)),
    };

    let list = async { super::daemon::s3::client().open(&access)?.list("marker".to_owned(), None).await };
    list.await.map(drop).map_err(|error| CliError::Unusable {
        code: codes::BUCKET_CHANGE_REFUSED,
        what: format!("cannot use the bucket {}: {error}", access.url),
        next: "check the URL, --s3-endpoint, --s3-region and the key; nothing was changed".to_owned(),
    })
}

/// Sets the cluster's bucket.
pub async fn set(client: &mut Client, mut settings: v1::BucketSettings) -> Result<Done, CliError> {
    // A change of the key must not send it to another service.
    if let Some(current) = get(client).await?.settings.filter(|current| current.url == settings.url) {
        for (new, old) in [(&mut settings.endpoint, current.endpoint), (&mut settings.region, current.region)] {
            if new.is_empty() {
                *new = old;
            }
        }
    }

    let what = format!("large checkpoint files now go to {}", settings.url);
    let request = &v1::SetBucketRequest { mutation: Client::mutation()?, settings: Some(settings) };
    client.allow(SET_TIMEOUT);
    let response = client.change(|link| async move { BucketClient::new(link).set(request.clone()).await }).await?;

    views::warn(&response.warnings);
    Ok(Done::new(what, response.applied))
}

async fn get(client: &mut Client) -> Result<v1::GetBucketResponse, CliError> {
    client.ask(|link| async move { BucketClient::new(link).get(v1::GetBucketRequest {}).await }).await
}

async fn remove(force: bool, args: &WaitArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let bytes: u64 = get(&mut session.client).await?.topologies.iter().map(|it| it.bytes).sum();

    let request = &v1::RemoveBucketRequest { mutation: Client::mutation()?, force };
    let call = |link| async move { BucketClient::new(link).remove(request.clone()).await };
    let applied = Some(session.client.change(call).await?);

    if force {
        let what = "the bucket was removed; running topologies upload their state again, so do not restart them \
                    before their next checkpoints";
        return session.show(&Done::new(what, applied));
    }
    if !args.wait {
        let what =
            format!("copying {} to the masters; keep the bucket until `squall masters bucket` shows none", size(bytes));
        return session.show(&Done::new(what, applied));
    }

    let settings = &session.settings;
    let check = || async move { Ok(unmet_removal(get(&mut Client::new(settings)?).await?)) };
    wait::until(args.patience(Duration::from_secs(bytes / COPIED_PER_SECOND)), check).await?;
    session.show(&Done::new("the masters have all files, and no longer use the bucket", applied))
}

fn unmet_removal(bucket: v1::GetBucketResponse) -> Option<Unmet> {
    let url = bucket.settings?.url;
    let what = match (bucket.removing, bucket.problem.is_empty()) {
        (false, _) => format!("the removal of {url} was cancelled"),
        (true, true) => format!("the files of {url} are still being copied"),
        (true, false) => format!("the removal is waiting: {}", bucket.problem),
    };
    Some(Unmet { what, next: "watch it with `squall masters bucket`".to_owned(), achievable: bucket.removing })
}

struct Described(v1::GetBucketResponse);

impl View for Described {
    fn text(&self, _: bool) -> String {
        let v1::GetBucketResponse { settings, removing, listed, topologies, problem } = &self.0;
        let Some(settings) = settings else {
            return "no bucket; the masters hold all checkpoint files\n".to_owned();
        };

        let key = if settings.instance_credentials { "the role of each master" } else { &settings.access_key_id };
        let state = match (removing, listed) {
            (true, _) => "its files are being copied to the masters",
            (false, true) => "in use",
            (false, false) => "in use, but not listed yet",
        };
        let fields = [
            ("url", settings.url.as_str()),
            ("endpoint", &settings.endpoint),
            ("region", &settings.region),
            ("key", key),
            ("state", state),
            ("problem", problem),
        ];

        let mut text = String::new();
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            text += &format!("{name:<10}{value}\n");
        }

        let mut table = Table::new(["TOPOLOGY", "FILES", "SIZE"]);
        for usage in topologies {
            table.row([usage.topology.clone(), usage.files.to_string(), size(usage.bytes)]);
        }
        text += &format!(
            "\n{}",
            table.text(if *listed { "no files" } else { "the files are unknown until the leader has listed them" })
        );

        let protected: u64 = topologies.iter().map(|usage| usage.protected_bytes).sum();
        if protected > 0 {
            let size = size(protected);
            text += &format!(
                "\n{size} are from before a restore or recovery, and stay until `squall masters bucket prune`\n"
            );
        }
        text
    }

    fn json(&self) -> Value {
        let v1::GetBucketResponse { settings, removing, listed, topologies, problem } = &self.0;
        let Some(settings) = settings else { return json!({ "bucket": null }) };

        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let usage = |it: &v1::BucketUsage| json!({ "topology": it.topology, "files": it.files, "bytes": it.bytes, "protected_bytes": it.protected_bytes });
        json!({ "bucket": {
            "url": settings.url, "endpoint": given(&settings.endpoint), "region": given(&settings.region),
            "access_key_id": given(&settings.access_key_id), "instance_credentials": settings.instance_credentials,
            "removing": removing, "listed": listed, "problem": given(problem),
            "topologies": Vec::from_iter(topologies.iter().map(usage)),
        } })
    }
}

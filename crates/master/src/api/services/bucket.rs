//! The public `Bucket` gRPC service, and the internal `BucketAccess` service.

use std::sync::Arc;

use squall_control::Refusal;
use squall_control::registry::{
    BucketCommand, BucketCredentials, BucketSettings, RegistryCommand, RegistryRefusal, SecretKeyId,
};
use squall_daemon::s3::BucketAccess;
use squall_proto::internal::{self, bucket_access_server};
use squall_proto::v1::{self, bucket_server::Bucket};
use squall_types::codes;
use tonic::{Request, Response, Status};

use super::{read, secrets};
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::stores::bucket::{self, Client, SEALED_AS};
use crate::stores::secret_key;

const MAX_SETTING_BYTES: usize = 512;

/// The `Bucket` and `BucketAccess` services.
#[derive(Clone)]
pub(crate) struct BucketService(pub Arc<Core>);

fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

impl BucketService {
    /// Checks the form of the settings, and returns their client.
    fn client(&self, settings: &v1::BucketSettings) -> Answer<Client> {
        let v1::BucketSettings { url, endpoint, region, access_key_id, secret_access_key, instance_credentials } =
            settings;
        if [url, endpoint, region, access_key_id, secret_access_key].iter().any(|it| it.len() > MAX_SETTING_BYTES) {
            return Err(Fault::field("settings", format!("each has at most {MAX_SETTING_BYTES} bytes")));
        }

        let key = given(access_key_id).zip(given(secret_access_key));
        if key.is_some() == *instance_credentials {
            return Err(Fault::field("settings", "expected either an access key or `instance_credentials`"));
        }

        let access = BucketAccess { url: url.clone(), endpoint: given(endpoint), region: given(region), key };
        Client::new(&self.0, &access).map_err(|error| {
            let next_step =
                "give the URL as s3://BUCKET/PREFIX, --endpoint as https://HOST, and a region such as eu-west-1";
            Fault::new(tonic::Code::InvalidArgument, codes::BUCKET_CHANGE_REFUSED, error, next_step)
        })
    }

    async fn decide(&self, meta: ProposalMeta, command: BucketCommand) -> Answer<v1::Applied> {
        Ok(convert::applied(&self.0.decide(meta, RegistryCommand::Bucket(command).into()).await?))
    }

    fn describe(&self) -> v1::GetBucketResponse {
        let state = self.0.read();
        let Some(bucket) = state.bucket() else { return v1::GetBucketResponse::default() };

        let BucketSettings { url, endpoint, region, credentials } = bucket.settings.clone();
        let mut settings = v1::BucketSettings {
            url,
            endpoint: endpoint.unwrap_or_default(),
            region: region.unwrap_or_default(),
            instance_credentials: credentials == BucketCredentials::Instance,
            ..v1::BucketSettings::default()
        };
        if let BucketCredentials::Key { id, .. } = credentials {
            settings.access_key_id = id;
        }

        let mut inventory = self.0.bucket_files.lock();
        let inventory = inventory.of(bucket.since);
        v1::GetBucketResponse {
            settings: Some(settings),
            removing: bucket.removing_since.is_some(),
            listed: inventory.is_listed(),
            topologies: inventory.usage(|epoch| !bucket.may_delete(epoch, state.epoch())),
            problem: inventory.problem().map(str::to_owned).or_else(|| inventory.loss()).unwrap_or_default(),
        }
    }

    /// Refuses a removal that would fill a topology's share of the masters, which would pause it.
    fn require_room(&self) -> Answer<()> {
        let quota = self.0.checkpoint_files.limits().quota;
        let Some(largest) = self.describe().topologies.into_iter().find(|it| it.bytes > quota / 2) else {
            return Ok(());
        };

        let cause = format!(
            "{} has {} MiB in the bucket, which is more than half of the masters' limits.checkpoints of {} MiB",
            largest.topology,
            largest.bytes >> 20,
            quota >> 20
        );
        let next_step = "raise that limit on all masters, and check that their disks have room";
        Err(Fault::new(tonic::Code::FailedPrecondition, codes::BUCKET_CHANGE_REFUSED, cause, next_step))
    }
}

#[tonic::async_trait]
impl Bucket for BucketService {
    async fn get(&self, _: Request<v1::GetBucketRequest>) -> Result<Response<v1::GetBucketResponse>, Status> {
        self.0.barrier().await?;
        Ok(Response::new(self.describe()))
    }

    async fn set(&self, request: Request<v1::SetBucketRequest>) -> Result<Response<v1::SetBucketResponse>, Status> {
        let mut settings = request.get_ref().settings.clone().ok_or_else(|| Fault::field("settings", "required"))?;
        let context =
            if settings.instance_credentials { read::context(&request)? } else { secrets::private(&self.0, &request)? };
        let meta = read::meta(request.into_inner().mutation, context)?;

        settings.url.truncate(settings.url.trim_end_matches('/').len());
        let client = self.client(&settings)?;
        self.0.barrier().await?;

        let user = {
            let state = self.0.read();
            state.bucket().filter(|old| old.settings.url != settings.url).and_then(|_| state.bucket_user().cloned())
        };
        if let Some(user) = user {
            return Err(Fault::from(Refusal::from(RegistryRefusal::BucketInUse(user))).into());
        }
        let mut warnings = bucket::prove_everywhere(&self.0, &client, &settings).await?;

        let mut credentials = BucketCredentials::Instance;
        if !settings.instance_credentials {
            let (key, notice) = secret_key::establish(&self.0).await?;
            warnings.extend(notice);

            let sealed = key.seal(SEALED_AS, &settings.secret_access_key, self.0.env.random.bytes());
            credentials =
                BucketCredentials::Key { id: settings.access_key_id, sealed, sealed_with: SecretKeyId(key.id()) };
        }

        let stored = BucketSettings {
            url: settings.url,
            endpoint: given(&settings.endpoint),
            region: given(&settings.region),
            credentials,
        };
        let applied = self.decide(meta, BucketCommand::Set(stored)).await?;
        Ok(Response::new(v1::SetBucketResponse { applied: Some(applied), warnings }))
    }

    async fn remove(&self, request: Request<v1::RemoveBucketRequest>) -> Result<Response<v1::Applied>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        if request.get_ref().force {
            return Ok(Response::new(self.decide(meta, BucketCommand::Abandon).await?));
        }

        self.require_room()?;
        Ok(Response::new(self.decide(meta, BucketCommand::BeginRemoval).await?))
    }

    async fn prune(&self, request: Request<v1::PruneBucketRequest>) -> Result<Response<v1::Applied>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        Ok(Response::new(self.decide(meta, BucketCommand::Prune).await?))
    }
}

#[tonic::async_trait]
impl bucket_access_server::BucketAccess for BucketService {
    async fn prove(&self, request: Request<v1::BucketSettings>) -> Result<Response<internal::Proved>, Status> {
        bucket::prove_here(&self.0, &self.client(request.get_ref())?).await?;
        Ok(Response::new(internal::Proved {}))
    }
}

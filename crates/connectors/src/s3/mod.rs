//! Reads and writes objects in Amazon S3 and compatible services.

mod client;
mod origin;
mod requests;
mod target;

use std::path::Path;
use std::time::Duration;

pub use client::Bucket;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use squall::{BoltDeclarer, Column, OnError, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, EncodeOptions, Pushdown, Size};

use self::client::Connection;
use self::origin::Selection;
use crate::connector::{Commits, OptionError, SinkConnector, SourceConnector};
use crate::facts::{SinkFacts, SourceFacts};
use crate::file::losses::LossOption;
use crate::object::{SinkSettings, SourceFactory, check_decoding};
use crate::{OnLoss, Partition};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads records from objects in an S3 bucket.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote)]
#[non_exhaustive]
pub struct S3SourceOptions {
    /// An object, a prefix, or a pattern such as `s3://BUCKET/logs/**/*.parquet`.
    #[schemars(extend("x-role" = "target"))]
    pub url: String,
    /// The service and the credentials.
    #[serde(flatten)]
    pub bucket: Bucket,
    /// Whether to keep reading new objects.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub follow: bool,
    /// The time between listings with `follow`. The default is `10s`.
    #[serde(default, deserialize_with = "squall::duration::option::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub poll_interval: Option<Duration>,
    /// The action when an object is lost before it is read to its end. Unless a pipeline file sets it, `Fail` applies only
    /// to some losses.
    #[serde(skip)]
    pub on_loss: OnLoss,
    /// The action when an object is lost before it is read to its end. The default depends on the kind of loss.
    #[serde(default, rename = "on_loss")]
    #[schemars(extend("x-role" = "tuning"))]
    chosen_on_loss: Option<OnLoss>,
    /// The format of the objects.
    #[serde(flatten)]
    pub decode: DecodeOptions,
}

impl<'de> Deserialize<'de> for S3SourceOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // This calls the derived function.
        Self::deserialize(deserializer)
            .map(|options| Self { on_loss: options.chosen_on_loss.unwrap_or_default(), ..options })
    }
}

impl S3SourceOptions {
    /// Creates options that read `url` once.
    pub fn new(url: impl Into<String>, bucket: Bucket, decode: DecodeOptions) -> Self {
        Self {
            url: url.into(),
            bucket,
            follow: false,
            poll_interval: None,
            on_loss: OnLoss::Fail,
            chosen_on_loss: None,
            decode,
        }
    }

    pub(crate) fn loss_option(&self) -> LossOption {
        LossOption { action: self.on_loss, is_set: self.chosen_on_loss.is_some() }
    }

    fn decoding(&self) -> DecodeOptions {
        self.decode.for_path(Path::new(&self.url))
    }

    fn selection(&self) -> Result<Selection, OptionError> {
        self.bucket.check(&self.url)?;
        Selection::new(Connection::new(&self.url, &self.bucket))
    }
}

impl SourceConnector for S3SourceOptions {
    const TYPE: &'static str = "s3";

    fn facts(&self) -> SourceFacts {
        crate::file::facts::source(&self.url)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let interval = match self.poll_interval {
            Some(_) if !self.follow => Some("`poll_interval` needs `follow = true`"),
            Some(interval) if interval < MIN_POLL_INTERVAL => Some("`poll_interval` must be at least 100ms"),
            _ => None,
        };
        let mut errors = Vec::from_iter(self.selection().err());
        errors.extend(interval.map(|message| OptionError::new("poll_interval", message)));
        let columns = check_decoding(&self.decoding()).map_err(|more| errors.extend(more));
        columns.ok().filter(|_| errors.is_empty()).ok_or(errors)
    }

    fn is_bounded(&self) -> bool {
        !self.follow
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn precomputes(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let follow = self.follow.then(|| self.poll_interval.unwrap_or(POLL_INTERVAL));
        let factory = SourceFactory::new(self.selection()?, follow, self.loss_option(), &self.decoding(), pushdown)?;
        Ok(factory.add(topology, id, settings))
    }
}

/// Writes rows to rolled objects in an S3 bucket.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct S3SinkOptions {
    /// The bucket and prefix, as `s3://BUCKET/PREFIX/`.
    #[schemars(extend("x-role" = "target"))]
    pub url: String,
    /// The service and the credentials.
    #[serde(flatten)]
    pub bucket: Bucket,
    /// Divides the objects into folders by time.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub partition: Option<Partition>,
    /// Divides the objects into folders such as `region=north` by these columns, which the objects then lack.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub partition_by: Vec<String>,
    /// The value that names the folder of null and of empty text. The default is Hive's, `__HIVE_DEFAULT_PARTITION__`.
    #[schemars(extend("x-role" = "tuning"))]
    pub null_partition: Option<String>,
    /// The size of a task's rows, before compression, at which its objects are written. The default is `128MiB`.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub roll_size: Option<Size>,
    /// The age of a task's oldest row at which its objects are written. The default is `5m`.
    #[serde(default, deserialize_with = "squall::duration::option::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub roll_interval: Option<Duration>,
    /// The format of the objects.
    #[serde(flatten)]
    pub encode: EncodeOptions,
}

impl S3SinkOptions {
    /// Creates options that write without partitions.
    pub fn new(url: impl Into<String>, bucket: Bucket, encode: EncodeOptions) -> Self {
        Self {
            url: url.into(),
            bucket,
            partition: None,
            partition_by: Vec::new(),
            null_partition: None,
            roll_size: None,
            roll_interval: None,
            encode,
        }
    }

    fn settings(&self) -> SinkSettings<'_> {
        let Self { encode, partition, partition_by, roll_size, roll_interval, .. } = self;
        SinkSettings {
            encode,
            partition: partition.as_ref(),
            partition_by,
            null_partition: self.null_partition.as_deref(),
            roll_size: *roll_size,
            roll_interval: *roll_interval,
        }
    }
}

impl SinkConnector for S3SinkOptions {
    const TYPE: &'static str = "s3";

    fn facts(&self) -> SinkFacts {
        SinkFacts { stages: true, rolls_files: true, ..SinkFacts::appending_to(&self.url) }
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let not_a_prefix =
            || OptionError::new("url", "the sink writes many objects below a prefix; end `url` with `/`");
        let url = self.bucket.check(&self.url).err().or_else(|| (!self.url.ends_with('/')).then(not_a_prefix));
        url.into_iter().chain(self.settings().check(input)).collect()
    }

    fn commits(&self) -> Commits {
        Commits::AfterCheckpoints("an object appears when it is rolled")
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        if let Some(error) = self.check(input).into_iter().next() {
            return Err(error);
        }
        self.settings().add(Connection::new(&self.url, &self.bucket), topology, id, on_error, input)
    }
}

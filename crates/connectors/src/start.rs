//! The option `start_at` of the sources that read a log.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use squall::Timestamp;
use squall_types::past::Past;

use crate::connector::OptionError;
use crate::facts::Start;

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Past>, D::Error> {
    let parse = |text: String| {
        text.parse().map_err(|error| Error::custom(format!("invalid value `{text}` for `start_at`: {error}")))
    };
    Option::deserialize(deserializer)?.map(parse).transpose()
}

/// Returns an error if the option is combined with `start = "latest"`.
pub(crate) fn check(start_at: Option<Past>, is_latest: bool) -> Option<OptionError> {
    let message = "this option conflicts with `start = \"latest\"`; remove one of them";
    (start_at.is_some() && is_latest).then(|| OptionError::new("start_at", message))
}

/// Returns the time from which to read, if there is one. A time after `now` counts as `now`.
pub(crate) fn time(start_at: Option<Past>, now: Timestamp) -> Option<Timestamp> {
    start_at.map(|past| past.resolve(now).min(now))
}

/// Returns the start that `start_at` and `start` select together.
pub(crate) fn fact(start_at: Option<Past>, is_latest: bool) -> Start {
    match start_at {
        Some(past) => Start::At(past),
        None if is_latest => Start::Latest,
        None => Start::Earliest,
    }
}

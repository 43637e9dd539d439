//! The options that say how a pipeline continues from its earlier state.

use squall::{Clock, Timestamp};
use squall_control::edit::Choices;
use squall_proto::v1;
use squall_types::past::Past;

/// The user's choices for an edit. Each applies once.
#[derive(clap::Args)]
pub struct EditArgs {
    /// Empty this component of an existing pipeline, and everything after it; may be repeated
    #[arg(long, value_name = "COMPONENT", requires = "continues")]
    pub reset: Vec<String>,
    /// Compute the results of an existing pipeline again from its history
    #[arg(long, requires = "continues")]
    rebuild: bool,
    /// Keep the results so far, and apply the edit only to later rows
    #[arg(long, requires = "continues", conflicts_with_all = ["rebuild", "delete_stale"])]
    pub from_now_on: bool,
    /// With --rebuild: replay Kafka topics only from this time or age, such as 2026-03-01 or 24h
    #[arg(long, value_name = "TIME", requires = "rebuild", conflicts_with = "delete_stale", value_parser = since)]
    since: Option<Timestamp>,
    /// After a rebuild or a first load, delete the keys in PostgreSQL, MySQL and Redis targets that the result lacks
    #[arg(long)]
    pub delete_stale: bool,
}

fn since(text: &str) -> Result<Timestamp, String> {
    let now = Clock::system().now();
    let time = text.parse::<Past>().map_err(|error| error.to_string())?.resolve(now);

    if time <= now { Ok(time) } else { Err("the time is in the future".to_owned()) }
}

impl EditArgs {
    /// Returns the first option that is set.
    pub fn first(&self) -> Option<&'static str> {
        let options = [
            ("--reset", !self.reset.is_empty()),
            ("--rebuild", self.rebuild),
            ("--from-now-on", self.from_now_on),
            ("--delete-stale", self.delete_stale),
        ];
        options.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| name)
    }

    /// Returns the choices for a review in this process.
    pub fn choices(&self) -> Choices<'_> {
        Choices {
            reset: &self.reset,
            rebuild: self.rebuild,
            from_now_on: self.from_now_on,
            since: self.since,
            delete_stale: self.delete_stale,
            ..Choices::default()
        }
    }

    /// Returns the rebuild to request from the masters.
    pub fn rebuild(&self) -> Option<v1::Rebuild> {
        self.rebuild.then(|| v1::Rebuild { since_ms: self.since.map(|time| time.millis().unsigned_abs()) })
    }
}

//! Extracts the trending hashtags and input warnings from a metrics snapshot.

use squall::metrics::Snapshot;

use super::show::{Show, Trend};
use super::source::{NEXT_POST, NOTES, POSTS};

/// The demo's results so far.
#[derive(Clone, Debug, Default)]
pub struct Results {
    /// The ranking of the newest window.
    pub window: Option<Trend>,
    /// The ranking of the whole input, once it has ended.
    pub overall: Option<Trend>,
    /// A few warnings for the user, oldest first.
    pub notes: Vec<String>,
    /// The time until the next post, if there is a wait.
    pub next_post: Option<String>,
}

impl Results {
    /// Reads the results from a snapshot.
    pub fn of(snapshot: &Snapshot) -> Self {
        let texts = |component| snapshot.component(component).map(|it| &it.user.texts);
        let (window, overall) = texts(Show::NAME).map_or_default(Show::shown);
        let text_of = |name| texts(POSTS).and_then(|texts| texts.get(name));
        let notes = text_of(NOTES).and_then(|notes| serde_json::from_str(notes).ok()).unwrap_or_default();
        Self { window, overall, notes, next_post: text_of(NEXT_POST).cloned() }
    }
}

//! Event-time settings that both slots and masters read.

use std::time::Duration;

use super::Checked;
use crate::duration;

impl Checked {
    /// The default of [`watermark_timeout`](Self::watermark_timeout).
    pub const WATERMARK_TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns how long a spout's task may hold back event time before the cluster's status reports it.
    ///
    /// # Errors
    /// Returns a message if the setting `squall.watermark_timeout` is not a duration.
    pub fn watermark_timeout(&self, spout: usize) -> Result<Duration, String> {
        const KEY: &str = "squall.watermark_timeout";
        let value = self.component(spout).config.get(KEY).or_else(|| self.topology().config.get(KEY));
        let timeout = value.map_or(Ok(Self::WATERMARK_TIMEOUT), duration::deserialize);
        timeout.map_err(|error| format!("setting {KEY:?} must be a duration such as \"90s\": {error}"))
    }
}

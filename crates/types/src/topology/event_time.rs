//! Event-time settings that both slots and masters read.

use std::time::Duration;

use super::Checked;
use super::settings::WATERMARK_TIMEOUT;

impl Checked {
    /// The default of [`watermark_timeout`](Self::watermark_timeout).
    pub const WATERMARK_TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns how long a spout's task may hold back event time before the cluster's status reports it.
    ///
    /// # Errors
    /// Returns a message if the setting `squall.watermark_timeout` is not a duration.
    pub fn watermark_timeout(&self, spout: usize) -> Result<Duration, String> {
        let own = &self.component(spout).config;
        let config = if WATERMARK_TIMEOUT.is_set(own) { own } else { &self.topology().config };

        let timeout = WATERMARK_TIMEOUT.read(config).map_err(|error| error.to_string())?;
        Ok(timeout.unwrap_or(Self::WATERMARK_TIMEOUT))
    }
}

//! Settings of the gRPC transport.

use std::time::Duration;

/// The settings of connections between slots.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The flow-control window of one channel, in bytes.
    pub window: u32,
    /// The maximum number of channels that a peer may have open here.
    pub channels: u32,
    /// The idle time after which a peer is pinged.
    pub silence: Duration,
    /// The time that a peer has to answer a ping.
    pub patience: Duration,
    /// The time limit for connecting to a peer, and then for each hello or new channel.
    pub reach: Duration,
}

impl Settings {
    /// The default settings.
    ///
    /// Each channel has a window of 512 KiB, and the limit on channels exceeds the number of lanes that a process can
    /// run. A peer is pinged after 1 s of silence, and is lost if it does not answer within 2 s. Connecting may take 2
    /// s.
    pub const DEFAULT: Self = Self {
        window: 512 << 10,
        channels: 8 << 10,
        silence: Duration::from_secs(1),
        patience: Duration::from_secs(2),
        reach: Duration::from_secs(2),
    };

    /// Returns the connection's flow-control window. It is as large as those of a thousand channels, so a full channel
    /// cannot block another until that many are full.
    pub(super) fn connection_window(&self) -> u32 {
        const MOST: u32 = i32::MAX as u32;
        self.window.saturating_mul(self.channels.min(1_024)).min(MOST)
    }

    /// The maximum HTTP/2 frame size, which is large enough for a full frame of rows.
    pub(super) const PIECE: u32 = 128 << 10;
}

impl Default for Settings {
    fn default() -> Self {
        Self::DEFAULT
    }
}

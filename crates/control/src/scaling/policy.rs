//! The settings that turn autoscaling on.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::topology::{Topology, settings};
use squall_types::{ComponentId, duration};

/// The lowest and highest parallelism of a component, written as `MIN..MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    min: u32,
    max: u32,
}

/// An autoscaling setting has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPolicy {
    /// A range is malformed, empty or too large.
    #[error("invalid range {0:?}: expected MIN..MAX with 1 <= MIN <= MAX <= 65535, such as 1..8")]
    Range(String),
    /// A duration is malformed or out of bounds.
    #[error("invalid value for {key}: expected a duration from {} to {}", duration::format(*.bounds.start()), duration::format(*.bounds.end()))]
    Duration {
        /// The setting.
        key: &'static str,
        /// The allowed values.
        bounds: RangeInclusive<Duration>,
    },
}

impl Range {
    /// Creates a range that includes both ends.
    ///
    /// # Errors
    /// Fails if the range is empty, includes zero, or exceeds the number of tasks that a topology can have.
    pub fn new(min: u32, max: u32) -> Result<Self, InvalidPolicy> {
        let is_valid = 1 <= min && min <= max && max <= u32::from(u16::MAX);
        if is_valid { Ok(Self { min, max }) } else { Err(InvalidPolicy::Range(format!("{min}..{max}"))) }
    }

    /// Returns the lowest parallelism.
    pub const fn min(self) -> u32 {
        self.min
    }

    /// Returns the highest parallelism.
    pub const fn max(self) -> u32 {
        self.max
    }

    /// Returns the value in the range that is closest to `executors`, but at most `tasks`.
    pub fn fit(self, executors: u32, tasks: u32) -> u32 {
        executors.max(self.min).min(self.max).min(tasks)
    }
}

impl FromStr for Range {
    type Err = InvalidPolicy;

    fn from_str(text: &str) -> Result<Self, InvalidPolicy> {
        let ends = text.split_once("..").and_then(|(min, max)| min.parse().ok().zip(max.parse().ok()));
        let (min, max) = ends.ok_or_else(|| InvalidPolicy::Range(text.chars().take(40).collect()))?;
        Self::new(min, max)
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.min, self.max)
    }
}

/// A topology's autoscaling settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The components that scale automatically.
    pub ranges: BTreeMap<ComponentId, Range>,
    /// Whether decisions are suspended.
    pub paused: bool,
    /// The time over which load is measured.
    pub window: Duration,
    /// The time for which load must stay low before a component shrinks.
    pub shrink_after: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        let (window, shrink_after) = (Duration::from_secs(20), Duration::from_secs(600));
        Self { ranges: BTreeMap::new(), paused: false, window, shrink_after }
    }
}

impl Policy {
    /// The component setting that holds its [`Range`].
    pub const RANGE: &str = settings::AUTOSCALE.key();
    /// The topology setting for [`window`](Self::window).
    pub const WINDOW: &str = settings::AUTOSCALE_WINDOW.key();
    /// The topology setting for [`shrink_after`](Self::shrink_after).
    pub const SHRINK_AFTER: &str = settings::AUTOSCALE_SHRINK_AFTER.key();

    /// Reads the policy from a topology's settings.
    ///
    /// # Errors
    /// Fails if a setting has an invalid value.
    pub fn declared(topology: &Topology) -> Result<Self, InvalidPolicy> {
        let mut policy = Self::default();
        for component in &topology.components {
            if let Some(value) = component.config.get(Self::RANGE) {
                let range: Range = value.as_str().map_or_else(|| value.to_string().parse(), str::parse)?;
                policy.ranges.insert(component.id.clone(), range);
            }
        }
        for (setting, field, min, max) in [
            (settings::AUTOSCALE_WINDOW, &mut policy.window, 6, 3_600),
            (settings::AUTOSCALE_SHRINK_AFTER, &mut policy.shrink_after, 1, 86_400),
        ] {
            if setting.is_set(&topology.config) {
                let bounds = Duration::from_secs(min)..=Duration::from_secs(max);
                let value = setting.get(&topology.config).filter(|it| bounds.contains(it));
                *field = value.ok_or(InvalidPolicy::Duration { key: setting.key(), bounds })?;
            }
        }
        Ok(policy)
    }

    /// Returns `true` if the leader may change the topology.
    pub fn is_active(&self) -> bool {
        !self.paused && !self.ranges.is_empty()
    }
}

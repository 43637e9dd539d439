//! Describes the progress of a rebuild, for status and for commands that wait.

use std::fmt;

use crate::v1;

impl fmt::Display for v1::ShadowStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.read, self.left) {
            (0, 0) => write!(f, "it has begun to read the history")?,
            (read, 0) => write!(f, "it has read {read} records")?,
            (read, left) => write!(f, "it has read {read} of {} records", read.saturating_add(left))?,
        }

        // Before that, the keys that are not replayed yet count as deleted.
        if self.rounds > 0 {
            write!(f, ", and would write {} rows and delete {} keys at the switch", self.writes, self.deletions)?;
        }
        if self.cannot_catch_up {
            write!(f, "; it cannot catch up, because its input is too fast or its workers lack CPU time")?;
        }
        if !self.problem.is_empty() {
            write!(f, "; {}", self.problem)?;
        }
        Ok(())
    }
}

//! Names and limits of checkpoint files, on which slots, workers and masters must agree.

use std::time::Duration;

/// The cell that lists a topology's checkpoints.
pub const HEAD_KEY: &str = "checkpoints/head";
/// The cell that lists the checkpoints of a rebuild's shadow, in the form of a head. Its owner is the version's number.
pub const SHADOW_KEY: &str = "checkpoints/shadow";
/// The cell that records where a topology's checkpoints are. It exists once a version has tried to use them.
pub const LOCATION_KEY: &str = "checkpoints/location";
/// The cell with the oldest topology version whose checkpoints may be restored, in decimal. Only the masters write it.
pub const FIRST_VERSION_KEY: &str = "checkpoints/first-version";
/// The cell in which the leader describes a version's [`Trial`]. It is empty or absent if there is none.
pub const TRIAL_KEY: &str = "checkpoints/trial";
/// The prefix of the empty files that keep a checkpoint from being deleted.
pub const HOLD_PREFIX: &str = "hold-";
/// The attachment in which `squall submit --from` ships a savepoint, or the first piece of a large one.
pub const SAVEPOINT_ATTACHMENT: &str = "squall-savepoint";

/// The maximum size of a file that every store takes.
pub const MAX_FILE_BYTES: usize = 2 << 20;
/// The maximum size of a large file, which holds several parts.
pub const MAX_LARGE_FILE_BYTES: usize = 10 << 20;
/// If the cluster has a bucket, files of at least this size go there.
pub const MIN_BUCKET_BYTES: usize = 128 << 10;
/// A phrase in the health issue of a checkpoint that waits for room in its store. Its presence means that a kill would
/// lose no output.
pub const OUTPUT_COMMITTED: &str = ", but all earlier output is committed";
/// The topology setting with the newest checkpoint format that its program reads. Release 0.2.0 does not set it.
pub const FORMAT_SETTING: &str = "squall.checkpoint_format";
/// The typed form of [`FORMAT_SETTING`].
pub const NEWEST_FORMAT: crate::setting::Setting<u16> = crate::setting::Setting::new(FORMAT_SETTING);
/// The format of a checkpoint that has runs of the state store. Formats 2 and 3 encode keys or joins differently, and
/// no release writes them.
pub const FORMAT_WITH_RUNS: u16 = 5;
/// The format of a checkpoint that has large files, or runs with an index file.
pub const FORMAT_WITH_LARGE_FILES: u16 = 6;
/// The format of a manifest in which a sink still owes output to its target. An earlier release would lose that output.
pub const FORMAT_WITH_BACKLOG: u16 = 7;
/// The prefix of the key type's description, for every table that is kept in the state store.
pub const STORED_FORM: &str = "stored ";

const MAX_NAME_BYTES: usize = 128;

/// The trial of a topology version that may still be rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The version on trial.
    pub version: u64,
    /// Whether checkpoints that cover rejected records must wait.
    pub holds: bool,
    /// Whether the version's sources and sinks have yet to open. It commits no checkpoint until they have.
    pub is_opening: bool,
}

impl Trial {
    /// Returns the value of the cell [`TRIAL_KEY`].
    ///
    /// A leading `+` marks a version that is opening. Releases before 0.5 read it as the sign of the number, so their
    /// slots still hold rejected records, and their leaders still end the trial.
    pub fn encode(self) -> Vec<u8> {
        let sign = if self.is_opening { "+" } else { "" };
        format!("{sign}{} {}", self.version, self.holds).into_bytes()
    }

    /// Parses the value of the cell [`TRIAL_KEY`].
    pub fn decode(value: &[u8]) -> Option<Self> {
        let (version, holds) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        Some(Self { version: version.parse().ok()?, holds: holds.parse().ok()?, is_opening: version.starts_with('+') })
    }
}

/// Returns the time that the transfer of a file may add to the timeout of its request.
pub const fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes >> 20) as u64)
}

/// Returns the name of the attachment with a piece of a savepoint. Pieces are numbered from 0.
pub fn savepoint_attachment(piece: usize) -> String {
    if piece == 0 { SAVEPOINT_ATTACHMENT.to_owned() } else { format!("{SAVEPOINT_ATTACHMENT}.{piece}") }
}

/// Returns `true` if `name` has 1 to 128 lowercase ASCII letters, digits and hyphens. Such a name is safe in any path.
pub fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_its_directory() {
        assert!(is_valid_name("hold-7-1800000000000") && is_valid_name(&"a".repeat(128)));
        for name in ["", ".", "..", "a/b", "a\\b", "a.tmp", "A", "a\0", "é", &"a".repeat(129)] {
            assert!(!is_valid_name(name), "{name:?}");
        }
    }

    #[test]
    fn the_savepoint_has_a_valid_attachment_name() {
        let names = [0, 1, 63].map(savepoint_attachment);
        assert!(names.iter().all(|name| crate::cluster::Attachments::is_valid_name(name)));
        // Programs of earlier releases read only the first name.
        assert_eq!(names, ["squall-savepoint", "squall-savepoint.1", "squall-savepoint.63"]);
    }
}

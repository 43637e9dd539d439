//! Formats states, roles, sizes and times for display.

use squall_api::names::worker_liveness;
pub use squall_api::names::{master_role, topology_state, utc};
use squall_proto::v1;
use squall_types::cluster::UnixMillis;

/// Returns the name of a health value.
pub fn health(health: i32) -> &'static str {
    match v1::Health::try_from(health) {
        Ok(v1::Health::Green) => "green",
        Ok(v1::Health::Amber) => "amber",
        Ok(v1::Health::Red) => "red",
        Ok(v1::Health::Unspecified) | Err(_) => "unknown",
    }
}

/// Describes a worker's state, and whether it is draining.
pub fn worker_state(worker: &v1::Worker) -> String {
    let state = worker_liveness(worker.state);
    let draining = v1::WorkerAdmin::try_from(worker.admin) == Ok(v1::WorkerAdmin::Draining);
    let quarantined = if worker.quarantined_until_ms > 0 { ", quarantined" } else { "" };
    format!("{state}{}{quarantined}", if draining { ", draining" } else { "" })
}

/// Returns the name of a role.
pub fn role(role: i32) -> &'static str {
    match v1::TokenRole::try_from(role) {
        Ok(v1::TokenRole::Read) => "read",
        Ok(v1::TokenRole::Operate) => "operate",
        Ok(v1::TokenRole::Admin) => "admin",
        Ok(v1::TokenRole::Unspecified) | Err(_) => "unknown",
    }
}

/// Formats a slot as `node-1/2`, or `-` for none.
pub fn slot(slot: Option<&v1::Slot>) -> String {
    slot.map_or_else(|| "-".to_owned(), |slot| format!("{}/{}", slot.worker, slot.number))
}

/// Formats the time since `at`, or `-` for never.
pub fn ago(at: u64, now: UnixMillis) -> String {
    if at == 0 {
        return "-".to_owned();
    }
    format_seconds(now.since(UnixMillis::new(at)).as_secs())
}

fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Formats the time since a heartbeat, with tenths of a second in the first minute.
pub fn silence(millis: u64) -> String {
    match millis {
        0..60_000 => format!("{}.{}s", millis / 1_000, millis % 1_000 / 100),
        _ => format_seconds(millis / 1_000),
    }
}

/// Formats a size with three digits and a unit.
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1_024.0 {
            break;
        }
        (value, unit) = (value / 1_024.0, larger);
    }
    if unit == "B" || value >= 100.0 { format!("{value:.0} {unit}") } else { format!("{value:.1} {unit}") }
}

/// Returns the first 12 digits of a blob's id, or `-` if there is none.
pub fn bytes(id: &str) -> String {
    if id.is_empty() { "-".to_owned() } else { id.chars().take(12).collect() }
}

/// Formats measured CPU, memory and disk space. Each is `-` if there is no measurement.
pub fn usage(usage: Option<v1::Usage>) -> [String; 3] {
    let measured = |it: v1::Usage| [format!("{}%", it.cpu_percent), size(it.memory_bytes), size(it.disk_bytes)];
    usage.map_or_else(|| ["-"; 3].map(str::to_owned), measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_sizes_are_short() {
        let now = UnixMillis::new(1_000_000_000);
        for (before, text) in [(0, "0s"), (59, "59s"), (60, "1m"), (3_600, "1h"), (172_799, "47h"), (172_800, "2d")] {
            assert_eq!(ago(now.get() - before * 1_000, now), text);
        }
        assert_eq!((silence(59_990), silence(60_000)), ("59.9s".to_owned(), "1m".to_owned()));
        assert_eq!((ago(0, now).as_str(), ago(now.get() + 9, now).as_str()), ("-", "0s"));
        for (bytes, text) in
            [(0, "0 B"), (1_023, "1023 B"), (1_536, "1.5 KiB"), (200 << 20, "200 MiB"), (5 << 40, "5.0 TiB")]
        {
            assert_eq!(size(bytes), text);
        }
    }

    #[test]
    fn values_from_a_newer_master_are_shown_as_unknown() {
        for word in [health(99), topology_state(99), master_role(-1), role(99)] {
            assert_eq!(word, "unknown");
        }
        assert_eq!(worker_state(&v1::Worker { state: 99, ..Default::default() }), "unknown");
        let draining = v1::Worker { state: 1, admin: 2, ..Default::default() };
        assert_eq!(worker_state(&draining), "alive, draining");
    }
}

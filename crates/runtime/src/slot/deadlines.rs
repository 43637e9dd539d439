//! Deadlines on the user code that starts and stops components.

use std::time::Duration;

use squall_component::health::Deadlines;
use squall_component::program::StartError;
use squall_types::TaskId;
use squall_types::setting::Setting;
use squall_types::topology::Checked;

const PREPARE_TIMEOUT: Setting<Duration> = Setting::duration("squall.prepare_timeout");
const CLEANUP_TIMEOUT: Setting<Duration> = Setting::duration("squall.cleanup_timeout");

/// Reads the deadlines from a topology's settings.
///
/// # Errors
/// A setting is not a duration. The error names the first component, since the settings apply to all.
pub(super) fn read(topology: &Checked) -> Result<Deadlines, StartError> {
    let or_default = |setting: Setting<Duration>, default: Duration| {
        let value = setting.read(&topology.topology().config).map_err(|error| StartError::Prepare {
            component: topology.component(0).id.clone(),
            task: TaskId::new(1),
            what: error.to_string(),
            code: None,
        });
        value.map(|value| value.unwrap_or(default))
    };
    // Validate `watermark_timeout` here. Only masters use it, but they cannot refuse to start the topology.
    for (index, component) in topology.components().iter().enumerate() {
        topology.watermark_timeout(index).map_err(|what| StartError::Prepare {
            component: component.id.clone(),
            task: topology.tasks_of(index).iter().next().unwrap_or(TaskId::new(1)),
            what,
            code: None,
        })?;
    }
    let Deadlines { prepare, cleanup } = Deadlines::default();
    Ok(Deadlines { prepare: or_default(PREPARE_TIMEOUT, prepare)?, cleanup: or_default(CLEANUP_TIMEOUT, cleanup)? })
}

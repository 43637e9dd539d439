//! Deadlines on the user code that starts and stops components.

use std::time::Duration;

use squall_component::health::Deadlines;
use squall_component::program::StartError;
use squall_types::topology::Checked;
use squall_types::{TaskId, duration};

/// Reads the deadlines from a topology's settings.
///
/// # Errors
/// A setting is not a duration. The error names the first component, since the settings apply to all.
pub(super) fn read(topology: &Checked) -> Result<Deadlines, StartError> {
    let setting = |key: &str, default: Duration| {
        let Some(value) = topology.topology().config.get(key) else { return Ok(default) };
        duration::deserialize(value).map_err(|error| StartError::Prepare {
            component: topology.component(0).id.clone(),
            task: TaskId::new(1),
            what: format!("setting {key:?} must be a duration such as \"90s\": {error}"),
            code: None,
        })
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
    Ok(Deadlines {
        prepare: setting("squall.prepare_timeout", prepare)?,
        cleanup: setting("squall.cleanup_timeout", cleanup)?,
    })
}

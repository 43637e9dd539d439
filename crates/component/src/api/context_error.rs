//! The errors of requests to a context.

use squall_engine::state::StateError;
use squall_types::{Code, ComponentId};

/// An error from requesting a stream, a setting or keyed state from a context.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// The component declares no such stream.
    #[error("{component} declares no stream {stream:?}; it declares {declared}")]
    NoSuchStream {
        /// The component.
        component: ComponentId,
        /// The requested stream.
        stream: String,
        /// The declared streams.
        declared: String,
    },
    /// A setting is missing.
    #[error("{component} has no setting {key:?}")]
    NoSuchSetting {
        /// The component.
        component: ComponentId,
        /// The setting.
        key: String,
    },
    /// A setting cannot be read as the requested type.
    #[error("setting {key:?} of {component} is invalid")]
    BadSetting {
        /// The component.
        component: ComponentId,
        /// The setting.
        key: String,
        /// The deserialization error.
        #[source]
        source: serde_json::Error,
    },
    /// The component cannot use keyed state, for example because its inputs are not keyed consistently.
    #[error("{component} can't keep keyed state {state:?}: {reason}")]
    NotKeyed {
        /// The component.
        component: ComponentId,
        /// The requested table.
        state: String,
        /// The reason keyed state is unavailable.
        reason: String,
    },
    /// The component declares no such state.
    #[error("{component} doesn't declare keyed state {state:?}: call `keyed_state::<K, V>({state:?})` in `declare`")]
    Undeclared {
        /// The component.
        component: ComponentId,
        /// The requested table.
        state: String,
    },
    /// The state table could not be opened.
    #[error("failed to open keyed state {state:?} of {component}")]
    State {
        /// The component.
        component: ComponentId,
        /// The requested table.
        state: String,
        /// The underlying error.
        #[source]
        source: StateError,
    },
}

impl ContextError {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        match self {
            Self::NoSuchStream { .. } => Code::new(2201),
            Self::NoSuchSetting { .. } => Code::new(2202),
            Self::BadSetting { .. } => Code::new(2203),
            Self::NotKeyed { .. } => Code::new(1101),
            Self::Undeclared { .. } => Code::new(1103),
            Self::State { source, .. } => source.code(),
        }
    }
}

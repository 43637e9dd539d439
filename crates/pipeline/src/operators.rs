//! The types of bolts that read one stream, such as `alert`.

use serde_json::Value;
use squall_operators::{
    AlertOptions, AnomalyOptions, ChangesOptions, DedupeOptions, LearnOptions, OnnxOptions, Operator, OperatorError,
    OperatorInput, OperatorOptions, PatternOptions,
};
use squall_subprocess::{PythonOptions, ShellOptions};

use crate::document::Node;
use crate::options::{Reader, schema_of};

/// Options that can be compiled for an input.
pub(crate) type Planner = Box<dyn Fn(&OperatorInput<'_>) -> Result<Operator, OperatorError>>;

/// A value of a bolt's `type`.
pub(crate) struct OperatorType {
    pub name: &'static str,
    pub schema: fn() -> Value,
    /// Reads a section, except for the given keys.
    pub read: fn(&mut Reader, &Node, &[String]) -> Option<Planner>,
}

const fn operator<T: OperatorOptions + 'static>() -> OperatorType {
    OperatorType {
        name: T::TYPE,
        schema: schema_of::<T>,
        read: |reader, node, others| {
            let options = reader.read::<T>(node, others)?;
            Some(Box::new(move |input| options.plan(input)))
        },
    }
}

pub(crate) const OPERATORS: [OperatorType; 9] = [
    operator::<AlertOptions>(),
    operator::<AnomalyOptions>(),
    operator::<ChangesOptions>(),
    operator::<DedupeOptions>(),
    operator::<LearnOptions>(),
    operator::<OnnxOptions>(),
    operator::<PatternOptions>(),
    operator::<PythonOptions>(),
    operator::<ShellOptions>(),
];

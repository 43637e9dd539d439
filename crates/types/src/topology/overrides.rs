//! Applies command-line overrides to a declared topology.

use super::problem::Suggestion;
use super::{Component, Topology};
use crate::{Code, ComponentId, codes, nearest};

/// An override refers to a component that is not in the topology.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the topology has no component {id:?}{}", Suggestion(.nearest))]
pub struct NoSuchComponent {
    /// The id that was given.
    pub id: ComponentId,
    /// The closest matching id, if any.
    pub nearest: Option<ComponentId>,
}

impl NoSuchComponent {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        codes::NO_SUCH_COMPONENT
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        "name a component of the topology; its description lists them"
    }
}

impl Topology {
    /// Sets a component's number of executors. If it had one task per executor, it gets the same number of tasks.
    ///
    /// # Errors
    /// Fails if there is no such component. Whether the number is legal is for [`validate`](Topology::validate).
    pub fn set_parallelism(&mut self, id: &ComponentId, executors: u32) -> Result<(), NoSuchComponent> {
        let component = self.component_mut(id)?;
        if component.tasks == component.parallelism {
            component.tasks = executors;
        }
        component.parallelism = executors;
        Ok(())
    }

    /// Sets a component's number of tasks.
    ///
    /// # Errors
    /// Fails if there is no such component. Whether the number is legal is for [`validate`](Topology::validate).
    pub fn set_tasks(&mut self, id: &ComponentId, tasks: u32) -> Result<(), NoSuchComponent> {
        self.component_mut(id)?.tasks = tasks;
        Ok(())
    }

    /// Sets a setting for one component, or the default for all components.
    ///
    /// # Errors
    /// Fails if there is no such component.
    pub fn set_config(
        &mut self,
        id: Option<&ComponentId>,
        key: impl Into<String>,
        value: serde_json::Value,
    ) -> Result<(), NoSuchComponent> {
        let config = match id {
            Some(id) => &mut self.component_mut(id)?.config,
            None => &mut self.config,
        };
        config.insert(key.into(), value);
        Ok(())
    }

    /// Returns a component's index in [`components`](Self::components).
    ///
    /// # Errors
    /// Fails if there is no such component.
    pub fn index_of(&self, id: &ComponentId) -> Result<usize, NoSuchComponent> {
        self.components.iter().position(|component| component.id == *id).ok_or_else(|| {
            let known = self.components.iter().map(|component| component.id.as_str());
            NoSuchComponent { id: id.clone(), nearest: nearest(id.as_str(), known).map(Into::into) }
        })
    }

    fn component_mut(&mut self, id: &ComponentId) -> Result<&mut Component, NoSuchComponent> {
        let index = self.index_of(id)?;
        Ok(&mut self.components[index])
    }
}

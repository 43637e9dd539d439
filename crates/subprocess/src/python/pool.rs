//! The Python processes that a bolt's tasks in one slot share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use squall::{Logger, Value};

use super::child::{Child, ChildError, Launcher, Spec};

/// Idle children. A task takes one for each call, so there are at most as many as executors.
pub(super) struct Pool {
    launcher: Launcher,
    idle: Mutex<Vec<Child>>,
}

/// Holds a bolt's pool for as long as one of its tasks does.
#[derive(Default)]
pub(super) struct SharedPool(Mutex<Weak<Pool>>);

impl SharedPool {
    /// Returns the pool. The first task starts a child, so that a broken script fails before any row is read.
    pub fn open(&self, component: &str, spec: &Arc<Spec>, log: Logger) -> Result<Arc<Pool>, ChildError> {
        let mut shared = lock(&self.0);
        if let Some(pool) = shared.upgrade() {
            return Ok(pool);
        }
        let launcher = Launcher::new(component, Arc::clone(spec), log)?;
        let pool = Arc::new(Pool { idle: Mutex::new(vec![launcher.start()?]), launcher });
        *shared = Arc::downgrade(&pool);
        Ok(pool)
    }
}

impl Pool {
    /// Returns a child that is ready for a call.
    pub fn take(&self) -> Result<Child, ChildError> {
        let idle = lock(&self.idle).pop();
        idle.map_or_else(|| self.launcher.start(), Ok)
    }

    /// Sends a message to `child` and returns the reply. The child goes back to the pool unless the call fails.
    pub fn call(&self, mut child: Child, message: &[u8]) -> Result<Arc<[Value]>, ChildError> {
        match child.call(message) {
            Ok(reply) => {
                lock(&self.idle).push(child);
                Ok(reply)
            }
            Err(error) => {
                // The other children may have been killed too, and each would count as another crash on this row.
                let others = std::mem::take(&mut *lock(&self.idle));
                drop(others);
                Err(error)
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

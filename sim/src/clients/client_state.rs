//! State that the clients share with the simulation, on a single thread.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use squall_proto::v1;
use squall_tests::linear::Recorder;

/// A job for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// Replace a master whose disk is lost.
    Replace(usize),
    /// Remove a master. It is then wiped and added again.
    Remove(usize),
    /// Add a master that has an empty disk.
    Add(usize),
    /// Transfer leadership.
    Transfer,
}

/// The shared state. Clones share it.
#[derive(Clone, Default)]
pub struct ClientState {
    jobs: Rc<RefCell<VecDeque<Job>>>,
    done: Rc<RefCell<Vec<Job>>>,
    acknowledged: Rc<RefCell<Vec<u64>>>,
    commands: Rc<Cell<usize>>,
    first_error: Rc<RefCell<Option<String>>>,
    closing: Rc<Cell<bool>>,
    finished: Rc<Cell<usize>>,
    watched: Rc<RefCell<Vec<v1::Event>>>,
    /// The history of the clients' operations.
    pub recorder: Recorder,
}

impl ClientState {
    /// Queues a job for the operator.
    pub fn order(&self, job: Job) {
        self.jobs.borrow_mut().push_back(job);
    }

    /// Returns `true` if the operator has no jobs.
    pub fn idle(&self) -> bool {
        self.jobs.borrow().is_empty()
    }

    /// Returns the operator's next job.
    pub fn next(&self) -> Option<Job> {
        self.jobs.borrow().front().cloned()
    }

    /// Marks a job as completed.
    pub fn complete_job(&self, job: Job) {
        self.jobs.borrow_mut().pop_front();
        self.done.borrow_mut().push(job);
    }

    /// Returns the jobs completed since the last call.
    pub fn done(&self) -> Vec<Job> {
        self.done.take()
    }

    /// Records that a client's change was acknowledged at this revision.
    pub fn acknowledge(&self, revision: u64) {
        self.acknowledged.borrow_mut().push(revision);
        self.commands.set(self.commands.get() + 1);
    }

    /// Returns the revisions acknowledged since the last call.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.take()
    }

    /// Returns the number of acknowledged changes.
    pub fn commands(&self) -> usize {
        self.commands.get()
    }

    /// Records a violation that a client has observed.
    pub fn report_error(&self, error: String) {
        self.first_error.borrow_mut().get_or_insert(error);
    }

    /// Returns the violation that a client has observed, if any.
    pub fn first_error(&self) -> Option<String> {
        self.first_error.borrow().clone()
    }

    /// Records an event that the watcher has received.
    pub fn watch(&self, event: v1::Event) {
        self.watched.borrow_mut().push(event);
    }

    /// Returns the events that the watcher has received, in order.
    pub fn watched(&self) -> Vec<v1::Event> {
        self.watched.borrow().clone()
    }

    /// Tells the clients to make their final reads and stop.
    pub fn close(&self) {
        self.closing.set(true);
    }

    /// Returns `true` once the clients must stop.
    pub fn closing(&self) -> bool {
        self.closing.get()
    }

    /// Records that a client has stopped.
    pub fn finish(&self) {
        self.finished.set(self.finished.get() + 1);
    }

    /// Returns `true` once this many clients have stopped.
    pub fn closed(&self, clients: usize) -> bool {
        self.finished.get() == clients
    }
}

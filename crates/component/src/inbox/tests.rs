//! Tests of the lane inbox.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::Wake;

use super::*;

#[derive(Debug, Default, PartialEq)]
struct Rows {
    rows: usize,
    sender: (u16, u16),
}

impl Message for Rows {
    fn rows(&self) -> usize {
        self.rows
    }
    fn bytes(&self) -> usize {
        0
    }
    fn sender(&self) -> (u16, u16) {
        self.sender
    }
    fn recycle(&mut self) {
        self.rows = 0;
    }
}

fn inbox() -> Inbox<Rows> {
    Inbox::new(Bound { rows: 100, bytes: 1_000, work_ns: 1_000_000 })
}

fn of(sender: (u16, u16), rows: usize) -> Rows {
    Rows { rows, sender }
}

fn done(inbox: &Inbox<Rows>) -> (u16, u16) {
    let message = inbox.take().unwrap();
    let (rows, sender) = (message.rows, message.sender);
    inbox.done(rows, 0, message);
    sender
}

#[test]
fn a_sender_with_nothing_queued_passes_a_full_inbox_once() {
    let (inbox, busy) = (inbox(), (0, 0));
    while inbox.try_send(of(busy, 50), WakeReceiver::Now).is_ok() {}
    for rare in [(0, 1), (1, 0), (7, 3)] {
        assert!(inbox.try_send(of(rare, 1), WakeReceiver::Now).is_ok(), "{rare:?}");
        assert_eq!(inbox.try_send(of(rare, 1), WakeReceiver::Now), Err(of(rare, 1)));
    }
    assert_eq!([0; 2].map(|_| done(&inbox)), [busy; 2]);
    assert_eq!(done(&inbox), (0, 1));
    while inbox.try_send(of(busy, 49), WakeReceiver::Now).is_ok() {}
    assert!(inbox.try_send(of((0, 1), 1), WakeReceiver::Now).is_ok(), "its credit came back");
    assert!(inbox.try_send(of((1, 0), 1), WakeReceiver::Now).is_err(), "the others' didn't");
}

#[test]
fn a_message_holds_its_credit_until_it_is_processed() {
    let inbox = inbox();
    assert!(inbox.try_send(of((0, 0), 100), WakeReceiver::Now).is_ok());
    let message = inbox.take().unwrap();
    assert!(inbox.try_send(of((0, 0), 1), WakeReceiver::Now).is_err());
    inbox.done(100, 0, message);
    assert!(inbox.try_send(of((0, 0), 1), WakeReceiver::Now).is_ok());
}

#[test]
fn an_oversized_message_passes_alone() {
    let inbox = inbox();
    assert!(inbox.try_send(of((0, 0), 5_000), WakeReceiver::Now).is_ok());
    assert!(inbox.try_send(of((0, 0), 1), WakeReceiver::Now).is_err());
}

#[test]
fn an_inbox_that_is_not_open_returns_the_message_to_its_sender() {
    let inbox = Inbox::<Rows>::held();
    let (waker, message) = (Waker::noop(), of((0, 0), 1));
    let mut waiting = Box::pin(inbox.room_for(Size::of(&message)));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(waker)).is_pending());
    assert_eq!(inbox.try_send(of((0, 0), 1), WakeReceiver::Now), Err(of((0, 0), 1)));
    assert_eq!(inbox.push(of((0, 0), 1), WakeReceiver::Now), Err(of((0, 0), 1)));
    assert_eq!(inbox.leave(), 0);
    assert!(waiting.as_mut().poll(&mut Context::from_waker(waker)).is_ready(), "senders go elsewhere");
    assert_eq!(inbox.try_send(of((0, 0), 1), WakeReceiver::Now), Err(of((0, 0), 1)));
    assert!(inbox.rest().idle);
}

#[test]
fn a_deferred_wake_up_happens_at_half_the_bound_or_on_request() {
    let calls = Arc::new(Calls::default());
    let waker = Waker::from(calls.clone());
    let sleeping = || {
        let inbox = inbox();
        assert!(inbox.poll_ready(&mut Context::from_waker(&waker), true).is_pending());
        inbox
    };
    let inbox = sleeping();
    inbox.wake_receiver();
    assert!(inbox.try_send(of((0, 0), 30), WakeReceiver::Later).is_ok());
    assert_eq!(calls.0.load(Relaxed), 0);
    assert!(inbox.try_send(of((0, 0), 20), WakeReceiver::Later).is_ok());
    assert_eq!(calls.0.load(Relaxed), 1, "half is taken");
    let inbox = sleeping();
    assert!(inbox.try_send(of((0, 0), 1), WakeReceiver::Later).is_ok());
    inbox.wake_receiver();
    inbox.wake_receiver();
    assert_eq!(calls.0.load(Relaxed), 2, "once");
}

#[test]
fn leave_counts_the_dropped_rows() {
    let inbox = inbox();
    for rows in [1, 50, 7] {
        assert!(inbox.try_send(of((0, 0), rows), WakeReceiver::Now).is_ok());
    }
    let message = inbox.take().unwrap();
    assert_eq!(inbox.leave(), 57);
    inbox.done(1, 0, message);
    assert!(inbox.is_left() && inbox.take().is_none());
    assert_eq!(inbox.leave(), 0);
}

#[derive(Default)]
struct Calls(AtomicUsize);

impl Wake for Calls {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[test]
fn senders_that_wait_are_woken_together_once_half_of_the_bound_is_free() {
    let (inbox, calls) = (inbox(), Arc::new(Calls::default()));
    for _ in 0..4 {
        assert!(inbox.try_send(of((0, 0), 25), WakeReceiver::Now).is_ok());
    }
    let waker = Waker::from(calls.clone());
    let mut waiting = Box::pin(inbox.room_for(Size::of(&of((0, 0), 25))));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    done(&inbox);
    assert_eq!(calls.0.load(Relaxed), 0);
    done(&inbox);
    assert_eq!(calls.0.load(Relaxed), 1);
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
}

#[test]
fn recycles_enough_buffers_for_the_full_batches_that_fit_the_bound() {
    let inbox = Inbox::new(Bound::DEFAULT);
    let full = Bound::DEFAULT.rows / 256;
    for _ in 0..full {
        assert_eq!(inbox.try_send(of((0, 9), 256), WakeReceiver::Now), Ok(Rows::default()), "new");
    }
    for _ in 0..full {
        done(&inbox);
    }
    for _ in 0..full {
        assert_eq!(inbox.try_send(of((0, 1), 256), WakeReceiver::Now), Ok(of((0, 9), 0)), "used before");
    }
}

/// A message that holds a reference until it is emptied.
#[derive(Debug, Default)]
struct Load(Option<Arc<()>>, usize);

impl Message for Load {
    fn rows(&self) -> usize {
        1
    }
    fn bytes(&self) -> usize {
        if self.0.is_some() { self.1 } else { 0 }
    }
    fn sender(&self) -> (u16, u16) {
        (0, 0)
    }
    fn recycle(&mut self) {
        self.0 = None;
    }
}

#[test]
fn a_read_message_is_emptied_by_its_sender_unless_too_much_is_held() {
    let inbox = Inbox::new(Bound::DEFAULT);
    let held = Arc::new(());
    let pass = |bytes| {
        assert!(inbox.try_send(Load(Some(held.clone()), bytes), WakeReceiver::Now).unwrap().0.is_none());
        let load = inbox.take().unwrap();
        inbox.have_read(1, bytes, load);
        Arc::strong_count(&held) - 1
    };
    assert_eq!([pass(100), pass(100)], [1, 1], "the second takes the first in exchange");
    assert_eq!(pass(Bound::FULL), 0);
    let loads: Vec<_> = (0..Bound::SPARE).map(|_| Load(Some(held.clone()), Bound::FULL / 8)).collect();
    loads.into_iter().for_each(|load| drop(inbox.try_send(load, WakeReceiver::Now).unwrap()));
    while let Some(load) = inbox.take() {
        inbox.have_read(1, Bound::FULL / 8, load);
    }
    assert_eq!(Arc::strong_count(&held) - 1, 8, "no more than the bound");
}

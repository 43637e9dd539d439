//! When spouts are called: waiting, waking, pausing, blocking.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use squall::{Collector, Next, Result, SpoutCollector, TopologyBuilder};

use crate::common::*;

/// Emits what others put into `ready`, and waits for its waker in between.
fn fed(
    ready: &Arc<AtomicI64>,
    to: i64,
) -> impl FnMut(&mut SpoutCollector<'_, i64>) -> Result<Next> + Clone + Send + Sync + use<> {
    let ready = ready.clone();
    let mut n = 0;
    move |out| {
        while n < ready.load(SeqCst) && out.capacity() > 0 {
            out.emit_with(n, (n,));
            n += 1;
        }
        Ok(if n == to { Next::Done } else { Next::Wait })
    }
}

#[tokio::test]
async fn no_wake_is_lost() {
    for blocking in [false, true] {
        let (fates, ready, log) = (Fates::new(), Arc::new(AtomicI64::new(0)), Log::new());
        let mut topology = TopologyBuilder::new("t");
        let spout = topology.spout("s", from(&fates, ONE, fed(&ready, 10_000)));
        if blocking {
            spout.blocking();
        }
        topology.bolt("b", sink(&log)).global("s");
        let slot = start(topology, &two_cores()).await;
        // Each row waits for the one before, so a single lost wake stops it for ever.
        let (told, waker) = (log.clone(), fates.clone());
        let hammer = std::thread::spawn(move || {
            for n in 1..=10_000 {
                ready.store(n, SeqCst);
                waker.wake();
                let deadline = Instant::now() + LONG;
                while n % 4 == 0 && told.len() < usize::try_from(n).expect("small") {
                    assert!(Instant::now() < deadline, "row {n} never came");
                    std::thread::yield_now();
                }
            }
        });
        hammer.join().expect("no wake was lost");
        let (books, _) = finish(slot).await;
        assert_books(&books, 10_000, 0);
    }
}

#[tokio::test]
async fn a_spout_that_waits_is_not_called_and_costs_nothing() {
    for blocking in [false, true] {
        let (fates, calls) = (Fates::new(), Arc::new(AtomicU64::new(0)));
        let mut topology = TopologyBuilder::new("t");
        let counted = calls.clone();
        let next = move |_: &mut SpoutCollector<'_, i64>| {
            counted.fetch_add(1, SeqCst);
            Ok(Next::Wait)
        };
        let spout = topology.spout("s", from(&fates, ONE, next));
        if blocking {
            spout.blocking();
        }
        topology.bolt("b", || Pass).shuffle("s");
        let slot = start(topology, &two_cores()).await;
        until("it is called once", || calls.load(SeqCst) == 1).await;
        // Another slot works meanwhile, so that time passes and the machine has something to do.
        let mut other = TopologyBuilder::new("other");
        other.spout("s", count(&Fates::new(), 20_000));
        other.bolt("b", || Pass).shuffle("s");
        run(other).await;
        assert_eq!(calls.load(SeqCst), 1);
        fates.wake();
        until("it is called again", || calls.load(SeqCst) == 2).await;
        drain(slot).await;
        assert_eq!(calls.load(SeqCst), 2);
    }
}

#[tokio::test]
async fn wait_for_ends_at_its_time_or_at_a_wake() {
    for blocking in [false, true] {
        let fates = Fates::new();
        let calls: Arc<Log<Instant>> = Log::new();
        let mut topology = TopologyBuilder::new("t");
        let next = {
            let calls = calls.clone();
            move |_: &mut SpoutCollector<'_, i64>| {
                calls.push(Instant::now());
                Ok(match calls.len() {
                    1 => Next::WaitFor(Duration::from_millis(50)),
                    2 => Next::WaitFor(Duration::from_secs(3_600)),
                    _ => Next::Done,
                })
            }
        };
        let spout = topology.spout("s", from(&fates, ONE, next));
        if blocking {
            spout.blocking();
        }
        topology.bolt("b", || Pass).shuffle("s");
        // The pause may start before the spout reads the clock, so it is measured from here.
        let began = Instant::now();
        let slot = start(topology, &two_cores()).await;
        until("it is called again", || calls.len() == 2).await;
        fates.wake();
        finish(slot).await;
        let at = calls.all();
        assert_eq!(at.len(), 3);
        let pause = at[1] - began;
        assert!(pause >= Duration::from_millis(50), "{pause:?}");
    }
}

#[tokio::test]
async fn acks_dont_put_off_a_blocking_spouts_time() {
    const ROWS: i64 = 20_000;
    let (fates, acked_at_call) = (Fates::new(), Log::new());
    let mut topology = TopologyBuilder::new("t");
    let (calls, outcomes) = (acked_at_call.clone(), fates.clone());
    let next = move |out: &mut SpoutCollector<'_, i64>| {
        calls.push(outcomes.acked.len() as i64);
        if calls.len() > 1 {
            return Ok(Next::Done);
        }
        (0..ROWS).for_each(|n| out.emit_with(n, (n,)));
        Ok(Next::WaitFor(Duration::from_millis(50)))
    };
    topology.spout("s", from(&fates, ONE, next)).blocking();
    // Acks keep trickling in until the second call.
    let slow = each(&acked_at_call, NONE, |here: &Here<'_, Log<i64>>, _: Event<'_>, _: &mut Collector<'_>| {
        if here.log.len() < 2 {
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    });
    topology.bolt("b", slow).blocking().shuffle("s");
    let (books, _) = run(topology).await;
    assert_books(&books, ROWS as u64, 0);
    assert!(acked_at_call.all()[1] < ROWS, "the second call came after the last ack");
}

#[tokio::test]
async fn acks_are_taken_and_timeouts_fire_while_a_spout_blocks() {
    // Acks and timeouts have separate runs, so that no ack has to beat a timeout.
    for (keeps, timeout, expected) in [(false, 10 * LONG, (10, 0)), (true, Duration::from_millis(50), (0, 10))] {
        let fates = Fates::new();
        let (go, gate) = mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        let mut topology = TopologyBuilder::new("t");
        topology.message_timeout(timeout);
        let mut call = 0;
        let next = move |out: &mut SpoutCollector<'_, i64>| {
            call += 1;
            if call == 1 {
                (0..10).for_each(|n| out.emit_with(n, (n,)));
                return Ok(Next::More);
            }
            let _ = gate.lock().expect("no panic under it").recv();
            Ok(Next::Done)
        };
        topology.spout("s", from(&fates, ONE, next)).blocking();
        let kept: Arc<Mutex<Vec<squall::Token>>> = Arc::default();
        let bolt = each(&kept, NONE, move |here: &Here<'_, Mutex<Vec<_>>>, _: Event<'_>, out: &mut Collector<'_>| {
            if keeps {
                here.log.lock().expect("no panic under it").push(out.keep());
            }
            Ok(())
        });
        topology.bolt("b", bolt).global("s");
        let slot = start(topology, &two_cores()).await;
        until("all roots are settled", || {
            let stats = slot.delivery_stats();
            (stats.acked, stats.timed_out) == expected && stats.left == 0
        })
        .await;
        go.send(()).expect("the spout waits");
        until("the spout is notified", || (fates.acked.len() as u64, fates.failed.len() as u64) == expected).await;
        finish(slot).await;
    }
}

#[tokio::test]
async fn a_spout_that_is_deactivated_emits_nothing_until_it_is_activated() {
    for blocking in [false, true] {
        let (fates, log) = (Fates::new(), Log::new());
        let mut topology = TopologyBuilder::new("t");
        let mut n = 0;
        let next = move |out: &mut SpoutCollector<'_, i64>| {
            out.emit_with(n, (n,));
            n += 1;
            Ok(Next::WaitFor(Duration::from_micros(100)))
        };
        let spout = topology.spout("s", from(&fates, ONE, next));
        if blocking {
            spout.blocking();
        }
        topology.bolt("b", sink(&log)).global("s");
        let slot = start(topology, &two_cores()).await;
        until("rows flow", || log.len() > 10).await;
        slot.deactivate();
        let emitted = || slot.delivery_stats().emitted;
        let mut before = u64::MAX;
        until("nothing is emitted in a while", || {
            std::thread::sleep(Duration::from_millis(20));
            std::mem::replace(&mut before, emitted()) == emitted() && slot.delivery_stats().left == 0
        })
        .await;
        let rows = log.len();
        slot.activate();
        until("rows flow again", || log.len() > rows + 10).await;
        let (books, _) = drain(slot).await;
        assert_eq!((books.left, books.acked, books.failed), (0, books.emitted, 0));
        assert_eq!(numbers(&log), up_to(i64::try_from(log.len()).expect("small")), "no row was lost in the pause");
    }
}

#[tokio::test]
async fn a_blocking_spout_that_is_done_is_not_called_again() {
    let (fates, calls) = (Fates::new(), Arc::new(AtomicU64::new(0)));
    let mut topology = TopologyBuilder::new("t");
    let counted = calls.clone();
    let next = move |_: &mut SpoutCollector<'_, i64>| {
        counted.fetch_add(1, SeqCst);
        Ok(Next::Done)
    };
    topology.spout("s", from(&fates, ONE, next)).blocking();
    topology.bolt("b", || Pass).shuffle("s");
    let slot = start(topology, &two_cores()).await;
    tokio::time::timeout(LONG, slot.ended()).await.expect("it is done");
    for _ in 0..20 {
        slot.deactivate();
        tokio::task::yield_now().await;
        slot.activate();
        fates.wake();
    }
    drain(slot).await;
    assert_eq!((calls.load(SeqCst), fates.closed.len()), (1, 1));
}

#[tokio::test]
async fn no_more_roots_are_pending_than_allowed_stragglers_included() {
    for blocking in [false, true] {
        let fates = Fates::new();
        let mut topology = TopologyBuilder::new("t");
        topology.max_spout_pending(100);
        let (open, most) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicI64::new(0)));
        let spout = topology.spout("s", count(&fates, 20_000));
        if blocking {
            spout.blocking();
        }
        type Held = (Mutex<Vec<squall::Token>>, Arc<AtomicI64>, Arc<AtomicI64>);
        let held: Arc<Held> = Arc::new((Mutex::default(), open.clone(), most.clone()));
        // The first ninety are kept until the last row, so that ten at a time go round behind them.
        let keep = each(&held, NONE, |here: &Here<'_, Held>, event: Event<'_>, out: &mut Collector<'_>| {
            let n = event.n().unwrap_or_default();
            let mut kept = here.log.0.lock().expect("no panic under it");
            if n < 90 {
                kept.push(out.keep());
            } else if n == 19_999 {
                kept.drain(..).for_each(squall::Token::ack);
            }
            Ok(())
        });
        topology.bolt("b", keep).global("s");
        let slot = start(topology, &two_cores()).await;
        let monitor = slot.monitor();
        let done = Arc::new(AtomicBool::new(false));
        let watch = {
            let done = done.clone();
            std::thread::spawn(move || {
                let mut most = 0;
                while !done.load(SeqCst) {
                    most = most.max(monitor.snapshot().spouts().pending);
                    std::thread::yield_now();
                }
                most
            })
        };
        let (books, _) = finish(slot).await;
        done.store(true, SeqCst);
        assert_books(&books, 20_000, 0);
        let most = watch.join().expect("it only reads");
        assert!(most <= 100, "{most} were pending");
    }
}

#[tokio::test]
async fn a_spout_that_never_returns_from_next_is_found_unless_it_said_that_it_blocks() {
    for blocking in [false, true] {
        let (fates, entered) = (Fates::new(), Arc::new(AtomicU64::new(0)));
        let (go, waits) = mpsc::channel::<()>();
        let waits = Arc::new(Mutex::new(waits));
        let mut topology = TopologyBuilder::new("t");
        let enters = entered.clone();
        let next = move |_: &mut SpoutCollector<'_, i64>| {
            enters.fetch_add(1, SeqCst);
            // An error says that it was let go.
            let _ = waits.lock().expect("no test panics with it").recv();
            Ok(Next::Done)
        };
        let spout = topology.spout("s", from(&fates, ONE, next));
        if blocking {
            spout.blocking();
        }
        topology.bolt("b", sink(&Log::new())).global("s");
        let slot = start(topology, &two_cores()).await;
        until("it is called", || entered.load(SeqCst) == 1).await;
        if blocking {
            assert_eq!(slot.longest_call(), None);
        } else {
            until("its age shows", || slot.longest_call().is_some_and(|(_, _, held)| held > Duration::from_millis(50)))
                .await;
            assert_eq!(slot.longest_call().expect("it is under way").0.as_str(), "s");
        }
        drop(go);
        slot.kill().await;
    }
}

#[tokio::test]
async fn a_blocking_spout_reads_ahead_only_a_little_while_few_roots_may_be_pending() {
    let (mut topology, capacities) = (TopologyBuilder::new("t"), Log::new());
    let log = capacities.clone();
    let next = move |out: &mut SpoutCollector<'_, i64>| {
        log.push(out.capacity());
        (0..out.capacity()).for_each(|_| out.emit_with(0, (0,)));
        Ok(if log.len() < 20 { Next::More } else { Next::Done })
    };
    topology.max_spout_pending(10);
    topology.spout("s", from(&Fates::new(), ONE, next)).blocking();
    topology.bolt("b", || Pass).shuffle("s");
    run(topology).await;
    assert_eq!(capacities.all()[10..], [16; 10]);
}

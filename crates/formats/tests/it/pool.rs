//! Order, back-pressure and shutdown of the decoding pool.

use std::sync::mpsc;
use std::thread;

use squall_formats::pool;

#[test]
fn results_keep_their_order_and_every_one_is_announced() {
    let (wake, woken) = mpsc::channel();
    let (jobs, results) = pool::ordered(64 << 10, move || wake.send(()).unwrap_or_default()).unwrap();
    let submitter = thread::spawn(move || {
        for n in 0..2_000_u32 {
            let job = move || {
                (0..n % 3).for_each(|_| thread::yield_now());
                n
            };
            assert!(if n % 7 == 0 { jobs.send(n) } else { jobs.submit(1, job) });
        }
    });
    let mut taken = Vec::new();
    while taken.len() < 2_000 {
        woken.recv().unwrap();
        taken.extend(std::iter::from_fn(|| results.try_next()));
    }
    submitter.join().unwrap();
    assert!(taken.into_iter().eq(0..2_000));
}

#[test]
fn a_full_queue_blocks_until_it_is_closed() {
    let (jobs, results) = pool::ordered(1 << 20, || {}).unwrap();
    assert!(jobs.submit(1 << 20, || 1));
    assert!(!jobs.has_room());
    let blocked = thread::spawn(move || jobs.submit(1, || 2));
    drop(results);
    assert!(!blocked.join().unwrap());
}

#[test]
#[should_panic(expected = "in the job")]
fn a_panic_reaches_the_receiver() {
    let (wake, woken) = mpsc::channel();
    let (jobs, results) = pool::ordered::<()>(1, move || wake.send(()).unwrap_or_default()).unwrap();
    jobs.submit(1, || panic!("in the job"));
    woken.recv().unwrap();
    results.try_next();
}

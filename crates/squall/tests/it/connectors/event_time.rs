//! Watermarks, late rows and idle splits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use squall::testing::{CompleteOptions, complete_topology};
use squall::{EventTime, LATE, OnError, OnLate, Options, REJECTED, SourceSettings, Timestamp, TopologyBuilder};

use super::memory::*;
use crate::common::*;

fn event_time() -> EventTime {
    EventTime::new("at", Duration::from_secs(5)).on_late(OnLate::Divert)
}

/// Returns a topology whose source has `tasks` tasks, and a log of the watermarks behind it. The receiver panics on a
/// row behind its watermark.
fn watching(topic: &Topic, time: EventTime, tasks: u32) -> (TopologyBuilder, Arc<Log<Timestamp>>) {
    let (mut topology, marks) = (TopologyBuilder::new("t"), Log::new());
    topology.source("in", SourceSettings::default().event_time(time), topic.source()).parallelism(tasks);
    let mut watermark = Timestamp::MIN;
    let watch = each_event(&marks, NONE, move |here, event, _| {
        match event {
            Event::Row(tuple) => assert!(tuple.get::<Timestamp>(1)? >= watermark),
            Event::Watermark(to) => {
                watermark = to;
                here.log.push(to);
            }
            Event::Tick => {}
        }
        Ok(())
    });
    topology.bolt("watch", watch).global("in");
    (topology, marks)
}

fn last(marks: &Log<Timestamp>) -> Timestamp {
    marks.all().pop().unwrap_or(Timestamp::MIN)
}

#[test]
fn by_default_a_late_row_flows_on_unless_the_late_stream_is_read() {
    for (is_read, expected) in [(false, vec![1, 100]), (true, vec![100])] {
        let (topic, table) = (Topic::of([row(100), row(1)]), Table::default());
        let settings = SourceSettings::default().event_time(EventTime::new("at", Duration::ZERO));
        let mut topology = copying(&topic, settings, &table);
        if is_read {
            topology.sink("late", OnError::Fail, Table::default().sink()).global(("in", LATE));
        }
        complete_topology(topology, CompleteOptions::new()).unwrap();
        assert_eq!(table.sorted(), expected);
    }
}

#[test]
fn a_row_is_late_only_behind_its_own_split() {
    let future = Timestamp::from_millis(4_922_899_200_000);
    let topic = Topic::of([row(100), row(95), row(94), Record::Filtered(at(200)), row(194), row(195)]);
    topic.append(0, [Record::Row(1, Some(future)), Record::Filtered(future), Record::Row(2, None), row(196)]);
    topic.append(1, [row(10), row(5), row(4)]);
    let (table, late) = (Table::default(), Table::default());
    let mut topology = copying(&topic, SourceSettings::default().event_time(event_time()), &table);
    topology.sink("late", OnError::Fail, late.sink()).global(("in", LATE));
    let done = complete_topology(topology, CompleteOptions::new()).unwrap();
    assert_eq!((table.sorted(), late.sorted()), (vec![5, 10, 95, 100, 195, 196], vec![4, 94, 194]));
    assert_eq!((counter(done.metrics(), "in", "late"), done.rows("in", REJECTED).len()), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn a_row_ahead_of_the_clock_is_kept_and_makes_no_other_row_late() {
    let now = 1_000;
    let topic = Topic::of([row(now - 1), row(now + 1_800), Record::Filtered(at(now + 1_900)), row(now), row(now - 9)]);
    let (table, late) = (Table::default(), Table::default());
    let mut topology = copying(&topic, SourceSettings::default().event_time(event_time()), &table);
    topology.sink("late", OnError::Fail, late.sink()).global(("in", LATE));
    run_on(topology, &Options { epoch: Some(at(now)), ..simulated() }).await;
    assert_eq!((table.sorted(), late.sorted()), (vec![now - 1, now, now + 1_800], vec![now - 9]));
}

#[tokio::test(start_paused = true)]
async fn a_source_that_has_ended_is_not_overtaken_before_its_final_watermark() {
    let (mut topology, seen) = (TopologyBuilder::new("t"), Log::new());
    let (short, long) = (Topic::of([row(1)]), Topic::live([]));
    long.append(0, [row(1_000)]);
    topology.source("short", SourceSettings::default().event_time(event_time()), short.source());
    topology.source("long", SourceSettings::default().event_time(event_time()), long.source());
    // Like a window, this bolt emits its result at the end of its input.
    let hold = each_event(&seen, ONE, |_, event, out| {
        if matches!(event, Event::Watermark(Timestamp::MAX)) {
            out.emit((1,));
        }
        Ok(())
    });
    topology.bolt("hold", hold).global("short");
    let merge = each_event(&seen, NONE, |here, event, out| {
        if let Event::Row(tuple) = event
            && tuple.values().len() == 1
        {
            here.log.push(out.current_watermark());
        }
        Ok(())
    });
    topology.bolt("merge", merge).global("hold").global("long");
    let slot = start(topology, &simulated()).await;
    pass_seconds(1).await;
    drain(slot).await;
    assert!(matches!(seen.all()[..], [watermark] if watermark < Some(at(1))), "{:?}", seen.all());
}

#[test]
fn a_split_far_ahead_is_paused_and_the_final_watermark_comes_last() {
    for tasks in [1, 2] {
        let topic = Topic::bounded([0..100_000, 100_000..200_000]);
        let (topology, marks) = watching(&topic, event_time(), tasks);
        let done = complete_topology(topology, CompleteOptions::new()).unwrap();
        assert_books(done.delivery_stats(), 200_000, 0);
        assert_eq!((topic.state().pauses, last(&marks)), (1, Timestamp::MAX));
    }
}

#[tokio::test(start_paused = true)]
async fn empty_splits_and_tasks_hold_the_watermark_until_they_are_idle() {
    for tasks in [1, 3] {
        let topic = Topic::live([0..0, 0..0]);
        let (topology, marks) = watching(&topic, event_time(), tasks);
        let slot = start(topology, &simulated()).await;
        for second in 0..40 {
            topic.append(0, [row(1_000 + second)]);
            pass_seconds(1).await;
            match second {
                ..29 => assert_eq!(last(&marks), Timestamp::MIN),
                31.. => assert_eq!(last(&marks), at(995 + second)),
                _ => {}
            }
        }
        assert_books(&drain(slot).await.0, 40, 0);
        assert_eq!(last(&marks), at(1_034));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_source_follows_the_clock_while_it_is_connected() {
    let topic = Topic::live([100..101, 110..111]);
    let (topology, marks) = watching(&topic, event_time(), 3);
    let slot = start(topology, &simulated()).await;
    pass_seconds(29).await;
    assert_eq!(last(&marks), at(95));
    pass_seconds(61).await;
    assert!((at(164)..=at(165)).contains(&last(&marks)), "{}", last(&marks));
    topic.state().disconnected = true;
    pass_seconds(60).await;
    assert!(last(&marks) <= at(166));
    topic.append(1, [row(120), row(300)]);
    pass_seconds(1).await;
    let (stats, metrics) = drain(slot).await;
    assert_eq!((stats.failed, counter(&metrics, "in", "late")), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn following_the_clock_can_be_turned_off() {
    let (topology, marks) = watching(&Topic::live([100..101, 0..0]), event_time().advance_when_idle(false), 2);
    let slot = start(topology, &simulated()).await;
    pass_seconds(120).await;
    drain(slot).await;
    assert_eq!(last(&marks), at(95));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_source_passes_a_paused_split_only_while_others_continue() {
    for (on_late, tasks) in [OnLate::Divert, OnLate::Forward].into_iter().flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
        let topic = Topic::live([100..101, 200..201]);
        let (topology, marks) = watching(&topic, event_time().on_late(on_late).advance_when_idle(false), tasks);
        let slot = start(topology, &simulated()).await;
        pass_seconds(300).await;
        assert_eq!(last(&marks), at(95), "{tasks}");

        // The newer split resumes first.
        for second in 1..=10 {
            topic.append(1, [row(200 + second)]);
            pass_seconds(1).await;
        }
        topic.append(0, [row(101)]);
        pass_seconds(300).await;
        assert_eq!(last(&marks), at(96), "{tasks}");

        // Rare rows count too.
        for minute in 1..=3 {
            topic.append(1, [row(210 + minute)]);
            pass_seconds(60).await;
        }
        assert_eq!(last(&marks), at(208), "{tasks}");
        drain(slot).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_source_gives_empty_splits_time_after_its_first_row() {
    for tasks in [1, 3] {
        let topic = Topic::live([0..0, 0..0, 0..0]);
        let time = event_time().on_late(OnLate::Forward).advance_when_idle(false);
        let (topology, marks) = watching(&topic, time, tasks);
        let slot = start(topology, &simulated()).await;
        pass_seconds(300).await;

        topic.append(0, [row(200)]);
        pass_seconds(5).await;
        topic.append(1, [row(100)]);
        pass_seconds(300).await;

        assert_eq!(marks.all().into_iter().max(), Some(at(95)), "{tasks}");
        drain(slot).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_watermark_waits_for_rows_that_may_be_replayed() {
    let topic = Topic::live([0..5_000, 0..0]);
    let (mut topology, marks) = watching(&topic, event_time().idle_after(Duration::from_secs(1)), 1);
    let broken = Arc::new(AtomicBool::new(true));
    let check = each(&broken, NONE, |here, event, _| {
        if event.n() == Some(4_990) && here.log.load(SeqCst) { Err("not yet".into()) } else { Ok(()) }
    });
    topology.bolt("check", check).global("in");
    let slot = start(topology, &simulated()).await;
    pass_seconds(60).await;
    assert!(last(&marks) < at(4_990));
    broken.store(false, SeqCst);
    pass_seconds(10).await;
    assert!(last(&marks) >= at(4_994));
    assert_eq!(drain(slot).await.1.component("watch").unwrap().total.failed, 0);
}

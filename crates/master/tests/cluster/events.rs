//! Tests that watchers receive each event once, from any retained revision.

use squall_proto::{Failure, v1};
use squall_types::codes;
use tonic::Streaming;

use crate::support::{Master, alone, mutation, submit, within};
use crate::three::Three;

async fn watch(master: &Master, from_revision: u64, subjects: &[&str]) -> Streaming<v1::Event> {
    let subjects = subjects.iter().map(|&subject| subject.to_owned()).collect();
    let request = v1::WatchRequest { from_revision, subjects, ..v1::WatchRequest::default() };
    within(master.cluster().watch(request)).await.unwrap().into_inner()
}

async fn next(events: &mut Streaming<v1::Event>) -> v1::Event {
    within(events.message()).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_watch_from_a_revision_sends_past_and_future_events() {
    let master = alone().await;
    let submitted = submit(&master, "words", 1).await.unwrap().applied.unwrap().revision;
    let mut events = watch(&master, submitted, &["topology words"]).await;
    let first = next(&mut events).await;
    assert_eq!(
        (first.kind.as_str(), first.subject.as_str(), first.revision),
        ("topology-submitted", "topology words", submitted)
    );
    let mut from_now = watch(&master, 0, &[]).await;
    let deactivate = v1::DeactivateRequest { mutation: mutation(), name: "words".to_owned() };
    let id = deactivate.mutation.clone().unwrap().request_id;
    within(master.topologies().deactivate(deactivate)).await.unwrap();
    let kinds = [next(&mut events).await, next(&mut events).await].map(|event| event.kind);
    assert_eq!(kinds, ["topology-assigned", "topology-deactivated"]);
    let event = next(&mut from_now).await;
    assert_eq!((event.kind.as_str(), &event.request_id), ("topology-deactivated", &id));
    assert!(event.origin.starts_with("127.0.0.1:"), "{event:?}");
}

#[tokio::test]
async fn a_watch_sends_only_the_selected_subjects() {
    let master = alone().await;
    let mut events = watch(&master, 0, &["topology two"]).await;
    submit(&master, "one", 1).await.unwrap();
    submit(&master, "two", 1).await.unwrap();
    assert_eq!(next(&mut events).await.subject, "topology two");
}

#[tokio::test]
async fn a_watch_up_to_a_revision_ends_there() {
    let master = alone().await;
    let first = submit(&master, "one", 1).await.unwrap().applied.unwrap().revision;
    let last = submit(&master, "two", 1).await.unwrap().applied.unwrap().revision;
    submit(&master, "three", 1).await.unwrap();
    let to = |from_oldest, to_revision| v1::WatchRequest { from_oldest, to_revision, ..v1::WatchRequest::default() };
    let all = |request| async {
        let mut events = within(master.cluster().watch(request)).await.unwrap().into_inner();
        let mut all = Vec::new();
        while let Some(event) = within(events.message()).await.unwrap() {
            all.push((event.revision, event.kind));
        }
        all
    };
    let events = all(to(true, last)).await;
    assert!(events.contains(&(first, "topology-submitted".to_owned())), "{events:?}");
    assert!(events[0].0 <= first && events.last().unwrap().0 == last, "{events:?}");
    let some = all(v1::WatchRequest { from_revision: first, ..to(false, last) }).await;
    assert_eq!(some, events.into_iter().filter(|(revision, _)| *revision >= first).collect::<Vec<_>>());
    assert!(all(v1::WatchRequest { from_revision: last + 1, ..to(false, last) }).await.is_empty());
    // The stream ends even if no event matches.
    assert!(all(v1::WatchRequest { subjects: vec!["topology nobody".to_owned()], ..to(true, last) }).await.is_empty());
}

#[tokio::test]
async fn a_master_that_stops_ends_watches_with_an_error() {
    let master = alone().await;
    let mut events = watch(&master, 0, &[]).await;
    let stopping = master.shutdown();
    let reported = async {
        loop {
            match within(events.message()).await {
                Ok(Some(_)) => {}
                other => return other,
            }
        }
    };
    let (reported, ()) = tokio::join!(reported, stopping);
    assert!(reported.is_err(), "{reported:?}");
}

#[tokio::test]
async fn a_master_without_a_leader_sends_its_watchers_to_another() {
    let mut three = Three::formed().await;
    let left = three.follower();
    let mut events = watch(three.get(left), 0, &["topology nobody"]).await;
    for number in (0..3).filter(|number| *number != left) {
        three.kill(number).await;
    }
    let reported = within(events.message()).await.unwrap_err();
    assert_eq!(reported.code(), tonic::Code::Unavailable);
    assert_eq!(Failure::from_status(&reported).unwrap().code, codes::NO_LEADER, "{reported:?}");
}

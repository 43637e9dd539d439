//! Tests the transfer of state to a slot of another topology version, over a connection without a `Hello`.

use bytes::Bytes;
use squall_runtime::transport::{Ask, ConnectError, Copied, Handed, Lost, Part, StateDownload, Transport as _};
use squall_types::cluster::{Refusal, Revision};
use squall_types::{KeyGroup, TaskId};

use super::fake::{Slot, hello, transport};
use super::soon;

fn ask() -> Ask {
    let (component, place) = ("count".into(), (2, 5));
    Ask { hello: hello(), step: Revision::new(9), component, place, groups: 10..20 }
}

async fn rest(taking: &mut Box<dyn StateDownload>) -> Result<Vec<Handed>, Lost> {
    let mut all = Vec::new();
    while let Some(handed) = soon(taking.next()).await? {
        all.push(handed);
    }
    Ok(all)
}

#[tokio::test]
async fn groups_arrive_whole_in_small_parts_and_the_end_differs_from_a_loss() {
    let peer = Slot::start().await;
    let (task, long) = (TaskId::new(4), Bytes::from(vec![7; 150 << 10]));
    let group = |number, bytes: &Bytes| Copied::Group(task, KeyGroup::new(number), bytes.clone());
    let all = vec![group(12, &Bytes::from_static(&[1, 2])), group(13, &long), Copied::End(task)];
    *peer.fake.given.lock() = Some(all.clone());
    let address = peer.address.to_string();
    let mut taking = soon(transport().take(&address, &ask())).await.unwrap();
    let parts = rest(&mut taking).await.unwrap();
    let lengths: Vec<_> = parts.iter().map(|it| (it.group.get(), it.part, it.bytes.len())).collect();
    let part = 64 << 10;
    let expected = [
        (12, Part::LastOfGroup, 2),
        (13, Part::Some, part),
        (13, Part::Some, part),
        (13, Part::LastOfGroup, (150 << 10) - 2 * part),
    ];
    assert_eq!(lengths, expected);
    assert!(parts.iter().all(|it| it.task == task));
    // The slot ends before all has been copied.
    *peer.fake.given.lock() = Some(all[..2].to_vec());
    let mut taking = soon(transport().take(&address, &ask())).await.unwrap();
    assert_eq!(rest(&mut taking).await, Err(Lost));
}

#[tokio::test]
async fn an_early_request_is_refused() {
    let peer = Slot::start().await;
    let asked = soon(transport().take(&peer.address.to_string(), &ask())).await.err();
    assert!(matches!(asked, Some(ConnectError::Refused(Refusal::NotYet { .. }))), "{asked:?}");
}

//! A client that checks read-after-write consistency: after each of its changes, every master must return it.

use std::time::Duration;

use squall_tests::Rng;
use squall_tests::client::{Asked, Client};
use squall_tests::linear::{Answer, Recorder, Request};
use tonic::transport::Channel;

use super::{CALL_TIMEOUT, ClientState, SPAN};
use crate::environment::now;

/// The topology that only this client changes.
const TOPOLOGY: &str = "doubted";
/// The timeout of a read, which is longer than a read takes without faults.
const QUICK: Duration = Duration::from_millis(400);

/// Writes and reads until the clients stop. In the history it writes as client `number`, and reads as one further
/// client for each master.
pub async fn run(masters: Vec<Channel>, mut rng: Rng, number: u32, client_state: ClientState) {
    let record = client_state.recorder.clone();
    let mut writer = Client::new(masters.clone(), rng.fork(1), CALL_TIMEOUT, now);
    let mut readers: Vec<_> =
        masters.into_iter().map(|master| Client::new(vec![master], rng.fork(2), QUICK, now)).collect();
    let mut there = false;
    for slots in 1.. {
        tokio::time::sleep(rng.between(Duration::from_millis(50), Duration::from_millis(900))).await;
        if client_state.closing() {
            return;
        }
        if turmoil::sim_elapsed().is_some_and(|elapsed| elapsed > SPAN) {
            continue;
        }
        let request = if there { Request::Write { slots, expected: None } } else { Request::Submit { slots } };
        match ask(&mut writer, &record, number, request).await {
            Ok(answer) => {
                there |= matches!(answer, Some(Answer::Applied { .. } | Answer::Taken));
                if let Some(Answer::Applied { revision }) = answer {
                    client_state.acknowledge(revision);
                }
            }
            Err(refused) => client_state.report_error(refused),
        }
        let asked =
            readers.iter_mut().zip(number + 1..).map(|(reader, number)| ask(reader, &record, number, Request::Get));
        for answer in futures_util::future::join_all(asked).await {
            answer.map_or_else(|refused| client_state.report_error(refused), drop);
        }
    }
}

async fn ask(client: &mut Client, record: &Recorder, number: u32, request: Request) -> Result<Option<Answer>, String> {
    let call = record.call(number, TOPOLOGY, request.clone());
    match client.ask(TOPOLOGY, &request).await {
        Asked::Answered(answer) => {
            call.returned(answer.clone());
            Ok(Some(answer))
        }
        Asked::Unknown => Ok(None),
        Asked::Refused(refused) => Err(format!("a client was refused: {refused}")),
    }
}

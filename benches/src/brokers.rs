//! Compares the MQTT, NATS and Redis connectors with bare loops over their client libraries.
//!
//! Each benchmark runs a sink and then a source on the messages that the sink wrote. Both sides wait for the server's
//! confirmations and acknowledge what they read. The topologies also decode and encode every record, and their times
//! include start-up.

use std::fmt::Write as _;
use std::time::Instant;

use async_nats::jetstream::{self, consumer::pull, stream};
use futures_util::StreamExt as _;
use rumqttc_v5_next::{AsyncClient, BrokerSessionResumePolicy, Event, MqttOptions, Packet, PublishOptions, QoS};
use squall_test_servers::Broker;

use crate::connectors::{FIELDS, failed, run_file};
use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::web::{run_source, runtime};

/// Mosquitto keeps all of them in memory.
const ROWS: usize = 200_000;
/// The number of messages that a bare loop sends or requests at once.
const BATCH: usize = 2_000;

/// The seconds that a bare loop needs to write all messages and to read them.
type BareSeconds = (f64, f64);

/// Runs `bare_loop`, and then the sink and the source with these options.
fn compare(
    bare_loop: impl AsyncFnOnce(&[&str]) -> Result<BareSeconds, Error>,
    sink: &str,
    source: &str,
) -> Result<Figures, Error> {
    let (mut text, folder) = (String::new(), tempfile::tempdir().map_err(failed)?);
    for id in 0..ROWS {
        let (device, temp) = (id % 1_000, id % 97);
        writeln!(text, r#"{{"id":{id},"device":"sensor-{device}","temp":{temp}.5,"at":"2026-01-31T12:00:00Z"}}"#)
            .map_err(failed)?;
    }
    let (base_write, base_read) = runtime()?.block_on(Box::pin(bare_loop(&Vec::from_iter(text.lines()))))?;
    std::fs::write(folder.path().join("rows.jsonl"), text).map_err(failed)?;
    let file = format!(
        "[spout.lines]\ntype = \"file\"\npath = \"rows.jsonl\"\n{FIELDS}\n[sink.out]\ninput = \"lines\"\n{sink}\n"
    );
    let (write, read) = (run_file(folder.path(), &file)?, run_source(source, ROWS as u64)?);
    let rate = |seconds: f64| ROWS as f64 / 1e6 / seconds;
    Ok(figures([
        ("mrows_s", rate(read)),
        ("mrows_s_base", rate(base_read)),
        ("sink_mrows_s", rate(write)),
        ("sink_mrows_s_base", rate(base_write)),
    ]))
}

async fn timed(work: impl Future<Output = Result<(), Error>>) -> Result<f64, Error> {
    let began = Instant::now();
    Box::pin(work).await.map(|()| began.elapsed().as_secs_f64())
}

/// Publishes and receives with MQTT 5 and QoS 1, against `rumqttc`'s event loop.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn mqtt(_: f64) -> Result<Figures, Error> {
    let broker = Broker::mosquitto("max_inflight_messages 1000");
    for name in ["bare", "squall"] {
        broker.client("mosquitto_sub", &["-c", "-E", "-q", "1", "-i", name, "-t", name], "");
    }
    let connect = |client_id: &str| {
        let mut options = MqttOptions::new(client_id, ("127.0.0.1", broker.port()));
        options.set_clean_start(false).set_broker_session_resume_policy(BrokerSessionResumePolicy::AllowBrokerOnly);
        options.set_receive_maximum(Some(u16::MAX)).set_max_request_batch(256);
        let mut network = options.network_options();
        network.set_tcp_nodelay(true);
        options.set_network_options(network);
        AsyncClient::builder(options).capacity(BATCH).build()
    };
    let count = async |events: &mut rumqttc_v5_next::EventLoop, counts: fn(&Packet) -> bool| {
        let mut left = ROWS;
        while left > 0 {
            let event = events.poll().await.map_err(failed)?;
            left -= usize::from(matches!(&event, Event::Incoming(packet) if counts(packet)));
        }
        Ok::<_, Error>(())
    };
    let bare_loop = async |lines: &[&str]| {
        let (client, mut events) = connect("writer");
        let publish = async {
            for line in lines {
                client.publish("bare", *line, PublishOptions::new(QoS::AtLeastOnce)).await.map_err(failed)?;
            }
            Ok(())
        };
        let confirm = Box::pin(count(&mut events, |packet| matches!(packet, Packet::PubAck(_))));
        let write = timed(async { tokio::try_join!(publish, confirm).map(drop) }).await?;
        let (_client, mut events) = connect("bare");
        let receive = Box::pin(count(&mut events, |packet| matches!(packet, Packet::Publish(_))));
        Ok((write, timed(receive).await?))
    };
    let client = format!("type = \"mqtt\"\nbroker = \"{}\"", broker.address());
    let source = format!("{client}\nclient_id = \"squall\"\ntopics = [\"squall\"]");
    compare(bare_loop, &format!("{client}\ntopic = \"squall\""), &source)
}

/// Writes and reads a JetStream stream, against `async-nats`.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn nats(_: f64) -> Result<Figures, Error> {
    let broker = Broker::nats(None);
    let bare_loop = async |lines: &[&str]| {
        let context = jetstream::new(Box::pin(async_nats::connect(broker.address())).await.map_err(failed)?);
        for name in ["bare", "squall"] {
            let config = stream::Config { name: name.to_owned(), ..Default::default() };
            context.create_stream(config).await.map_err(failed)?;
        }
        let write = async {
            for part in lines.chunks(BATCH) {
                let mut acks = Vec::new();
                for line in part {
                    acks.push(context.publish("bare", (*line).to_owned().into()).await.map_err(failed)?);
                }
                for ack in acks {
                    ack.await.map_err(failed)?;
                }
            }
            Ok(())
        };
        let read = async {
            let config =
                pull::Config { durable_name: Some("bare".to_owned()), max_ack_pending: -1, ..Default::default() };
            let consumer = context.create_consumer_on_stream(config, "bare").await.map_err(failed)?;
            let messages = consumer.stream().max_messages_per_batch(BATCH).messages().await.map_err(failed)?;
            let mut messages = messages.take(ROWS);
            while let Some(message) = messages.next().await {
                message.map_err(failed)?.ack().await.map_err(failed)?;
            }
            Ok(())
        };
        Ok((timed(write).await?, timed(read).await?))
    };
    let client = format!("type = \"nats\"\nservers = \"{}\"\nsubject = \"squall\"", broker.address());
    compare(bare_loop, &client, &format!("{client}\nstream = \"squall\"\nconsumer = \"squall\""))
}

/// Writes and reads a Redis stream, against pipelines of the `redis` crate.
///
/// # Errors
/// Fails if a run fails or its row count is wrong.
pub fn redis(_: f64) -> Result<Figures, Error> {
    let broker = Broker::redis();
    let bare_loop = async |lines: &[&str]| {
        let client = redis::Client::open(("127.0.0.1", broker.port()));
        let mut connection = client.and_then(|client| client.get_connection()).map_err(failed)?;
        let write = timed(async {
            lines.chunks(BATCH).try_for_each(|part| {
                let mut pipeline = redis::pipe();
                part.iter().for_each(|line| _ = pipeline.cmd("XADD").arg(&["bare", "*", "json", *line]));
                pipeline.exec(&mut connection).map_err(failed)
            })
        });
        let write = write.await?;
        let read = timed(async {
            redis::cmd("XGROUP").arg(&["CREATE", "bare", "g", "0"]).exec(&mut connection).map_err(failed)?;
            let mut request = redis::cmd("XREADGROUP");
            request.arg(&["GROUP", "g", "bare", "COUNT"]).arg(BATCH).arg(&["STREAMS", "bare", ">"]);
            (0..ROWS / BATCH).try_for_each(|_| {
                let streams: Vec<(String, Vec<(String, redis::Value)>)> =
                    request.query(&mut connection).map_err(failed)?;
                let ids = Vec::from_iter(streams.iter().flat_map(|stream| &stream.1).map(|entry| &entry.0));
                redis::cmd("XACK").arg(&["bare", "g"]).arg(ids).exec(&mut connection).map_err(failed)
            })
        });
        Ok((write, read.await?))
    };
    let client =
        format!("type = \"redis\"\nserver = \"{}\"\nstream = \"squall\"\npayload_field = \"json\"", broker.address());
    compare(bare_loop, &client, &format!("{client}\ngroup = \"g\""))
}

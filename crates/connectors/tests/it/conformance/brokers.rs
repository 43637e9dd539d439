//! The MQTT, NATS and Redis connectors as subjects. Without checkpoints, all of them can repeat a record.

use std::cell::{Ref, RefCell};

use serde_json::{Value, json};
use squall_test_servers::Broker;

use super::subjects::following;
use super::{Server, Subject, check, fields, lines};
use crate::job::{Job, with};

/// The broker, and the option that names its address.
struct Running(RefCell<Broker>, &'static str);

impl Running {
    fn broker(&self) -> Ref<'_, Broker> {
        self.0.borrow()
    }
}

impl Server for Running {
    fn address(&self) -> String {
        self.broker().address()
    }

    fn password(&self) -> &'static str {
        Broker::PASSWORD
    }

    fn kill(&self) {
        self.0.borrow_mut().kill();
    }

    fn restart(&self) {
        self.0.borrow_mut().restart();
    }

    fn freeze(&self) {
        self.broker().freeze();
    }

    fn resume(&self) {
        self.broker().resume();
    }
}

struct Source<'a> {
    server: &'a Running,
    /// Prepares the broker for a case's name, and returns the source's options.
    create: &'a dyn Fn(&Broker, &str) -> Value,
    /// Sends lines to the source with the given options.
    send: fn(&Broker, &Value, &str),
}

impl Subject for Source<'_> {
    fn component(&self) -> &'static str {
        "source"
    }

    /// MQTT does not tell.
    fn measures_lag(&self) -> bool {
        self.server.1 != "broker"
    }

    fn create(&self, name: &str) -> Job {
        Job::reading(with((self.create)(&self.server.broker(), name), json!({ "fields": fields() })))
    }

    fn send(&self, job: &Job, lines: &str) {
        (self.send)(&self.server.broker(), &job.spec.source, lines);
    }

    fn is_exactly_once(&self) -> bool {
        false
    }

    /// The answer to an MQTT ping waits behind the messages.
    fn probes_while_throttled(&self) -> bool {
        self.server.1 != "broker"
    }

    fn login(&self, password: &str) -> Option<Value> {
        Some(crate::brokers::login(&self.server.broker(), self.server.1, password))
    }
}

/// A sink whose key is `id`, so that it rejects a row without one.
struct Sink<'a> {
    server: &'a Running,
    /// Prepares the broker for a case's name, and returns the sink's options.
    create: &'a dyn Fn(&Broker, &str) -> Value,
    /// Returns texts that each end with a received id, for the sink with the given options.
    received: &'a dyn Fn(&Broker, &Value) -> Vec<String>,
}

impl Subject for Sink<'_> {
    fn component(&self) -> &'static str {
        "sink"
    }

    fn create(&self, name: &str) -> Job {
        following(with(json!({ "key": ["id"] }), (self.create)(&self.server.broker(), name)))
    }

    fn received(&self, job: &Job) -> Vec<i64> {
        let id = |text: &String| text.rsplit(['/', '.', ':']).next().unwrap().parse().unwrap();
        (self.received)(&self.server.broker(), &job.spec.sink).iter().map(id).collect()
    }

    fn bad_record(&self) -> (String, &'static str) {
        match self.server.1 {
            "server" => ("{\"id\":null,\"text\":null}\n".to_owned(), "null"),
            _ => (lines(-1..0, &"x".repeat(2 << 20)), "too large"),
        }
    }

    fn is_exactly_once(&self) -> bool {
        false
    }

    fn login(&self, password: &str) -> Option<Value> {
        Some(crate::brokers::login(&self.server.broker(), self.server.1, password))
    }
}

#[cfg(feature = "mqtt")]
mod mqtt {
    use std::process::{Child, Stdio};

    use super::*;
    use crate::brokers::mqtt::{create_session, publish, sink, source};

    /// A `mosquitto_sub` that writes the topics of the sinks' messages to a file, and reconnects by itself.
    struct Observer(Child, tempfile::NamedTempFile);

    impl Drop for Observer {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }

    fn check_protocol(protocol: &str) {
        // With checkpoints, each one would otherwise cover 20 messages.
        let server = &Running(RefCell::new(Broker::mosquitto("max_inflight_messages 1000")), "broker");
        create_session(&server.broker(), "observer", "out/#");
        let (mut command, file) =
            (server.broker().client_command("mosquitto_sub"), tempfile::NamedTempFile::new().unwrap());
        command.args(["-c", "-q", "1", "-i", "observer", "-t", "out/#", "-F", "%t", "-W", "900"]);
        let observer = Observer(command.stdout(file.reopen().unwrap()).stderr(Stdio::null()).spawn().unwrap(), file);
        let source = Source {
            server,
            create: &|broker, name| {
                create_session(broker, name, name);
                source(broker, protocol, name)
            },
            send: |broker, options, lines| {
                publish(broker, options["client_id"].as_str().unwrap(), lines);
                broker.save();
            },
        };
        let sink = Sink {
            server,
            create: &|broker, name| sink(broker, protocol, &format!("out/{name}")),
            received: &|_, options| {
                let text = std::fs::read_to_string(observer.1.path()).unwrap();
                let topics = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
                topics.filter(|it| it.starts_with(options["topic"].as_str().unwrap())).map(str::to_owned).collect()
            },
        };
        #[cfg(all(feature = "avro", feature = "protobuf"))]
        if protocol == "5" {
            super::super::formats::check(&source, &|job, messages| {
                let topic = job.spec.source["client_id"].as_str().unwrap();
                for message in messages {
                    server.broker().client("mosquitto_pub", &["-s", "-q", "1", "-t", topic], message);
                }
            });
        }
        check(Some(server), &[&source, &sink]);
    }

    #[test]
    fn version_3() {
        check_protocol("3.1.1");
    }

    #[test]
    fn version_5() {
        check_protocol("5");
    }
}

#[cfg(feature = "nats")]
#[test]
fn nats() {
    use crate::brokers::nats::{create_stream, publish, sink, source, subjects};

    let server = &Running(RefCell::new(Broker::nats(None)), "servers");
    let source = Source {
        server,
        create: &|broker, name| {
            create_stream(broker, name);
            with(source(broker, name), json!({ "ack_wait": "5s" }))
        },
        send: |broker, options, lines| publish(broker, options["stream"].as_str().unwrap(), lines),
    };
    // A stream also stores what core NATS publishes to its subjects.
    let create = |broker: &Broker, name: &str, jetstream: bool| {
        let name = format!("{name}_{jetstream}");
        create_stream(broker, &name);
        with(sink(broker, &name), json!({ "jetstream": jetstream }))
    };
    let received = &|broker: &Broker, options: &Value| subjects(broker, options["subject"].as_str().unwrap());
    let stored = Sink { server, create: &|broker, name| create(broker, name, true), received };
    let core = Sink { server, create: &|broker, name| create(broker, name, false), received };
    // A full stream refuses new messages.
    super::faults::refusing_target_holds_rows(&[&stored], |job, is_broken| {
        let (name, limit) = (job.spec.sink["subject"].as_str().unwrap(), if is_broken { 1 } else { -1 });
        crate::brokers::nats::set_limit(
            &server.broker(),
            name,
            limit,
            async_nats::jetstream::stream::DiscardPolicy::New,
        );
    });
    #[cfg(all(feature = "avro", feature = "protobuf"))]
    super::formats::check(&source, &|job, messages| {
        crate::brokers::nats::publish_all(&server.broker(), job.spec.source["stream"].as_str().unwrap(), messages);
    });
    check(Some(server), &[&source, &stored, &core]);
}

#[cfg(feature = "nats")]
#[test]
fn nats_notices_lost_input() {
    use crate::brokers::nats::{create_stream, delete_stream, publish, set_limit, source};

    let server = &Running(RefCell::new(Broker::nats(None)), "servers");
    let source = Source {
        server,
        create: &|broker, name| {
            create_stream(broker, name);
            source(broker, name)
        },
        send: |broker, options, lines| publish(broker, options["stream"].as_str().unwrap(), lines),
    };
    let replace = &|name: &str| {
        delete_stream(&server.broker(), name);
        create_stream(&server.broker(), name);
    };
    let expire = &|name: &str, left: u64| set_limit(&server.broker(), name, left.cast_signed(), Default::default());
    super::loss::check(&source, &super::loss::Faults { expire, replace });
}

#[cfg(feature = "redis")]
#[test]
fn redis_notices_lost_input() {
    use crate::brokers::redis::{add_lines, cli, source};

    let server = &Running(RefCell::new(Broker::redis()), "server");
    let source = Source {
        server,
        create: &source,
        send: |broker, options, lines| add_lines(broker, options["stream"].as_str().unwrap(), lines),
    };
    let faults = super::loss::Faults {
        expire: &|name, left| drop(cli(&server.broker(), &format!("XTRIM {name} MAXLEN {left}"))),
        replace: &|name| drop(cli(&server.broker(), &format!("DEL {name}"))),
    };
    super::loss::check(&source, &faults);
}

#[cfg(feature = "redis")]
#[test]
fn redis() {
    use crate::brokers::redis::{add_lines, cli, connector, source};

    let server = &Running(RefCell::new(Broker::redis()), "server");
    let source = Source {
        server,
        create: &source,
        send: |broker, options, lines| add_lines(broker, options["stream"].as_str().unwrap(), lines),
    };
    let words = |text: String| Vec::from_iter(text.split_whitespace().map(str::to_owned));
    let stream = Sink {
        server,
        create: &|broker, name| connector(broker, json!({ "stream": name, "key": [] })),
        received: &|broker, options| {
            let ids =
                "local ids = {} for i, it in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do ids[i] = it[2][2] end";
            words(cli(broker, &format!("EVAL \"{ids} return ids\" 1 {}", options["stream"])))
        },
    };
    let hash = Sink {
        server,
        create: &|broker, name| connector(broker, json!({ "hash": format!("hash_{name}") })),
        received: &|broker, options| words(cli(broker, &format!("KEYS {}:*", options["hash"].as_str().unwrap()))),
    };
    let sorted_set = Sink {
        server,
        create: &|broker, name| {
            connector(broker, json!({ "sorted_set": format!("set_{name}"), "member": "id", "score": "id", "key": [] }))
        },
        received: &|broker, options| words(cli(broker, &format!("ZRANGE {} 0 -1", options["sorted_set"]))),
    };
    // A server that is out of memory refuses every write.
    super::faults::refusing_target_holds_rows(&[&stream, &hash, &sorted_set], |_, is_broken| {
        cli(&server.broker(), &format!("CONFIG SET maxmemory {}", u8::from(is_broken)));
    });
    #[cfg(all(feature = "avro", feature = "protobuf"))]
    super::formats::check(&source, &|job, messages| {
        crate::brokers::redis::add_all(&server.broker(), job.spec.source["stream"].as_str().unwrap(), messages);
    });
    check(Some(server), &[&source, &stream, &hash, &sorted_set]);
}

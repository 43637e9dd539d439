//! A subscription to core NATS, which has no acknowledgements.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::NatsSourceOptions;
use super::link::{Link, closed, failed};
use crate::OnLoss;
use crate::broker::{Backlog, Chunk, IDLE, Session, Task};
use crate::outage::Fault;

pub(super) struct Subscriber {
    link: Link,
    messages: Mutex<async_nats::Subscriber>,
}

impl Session for Subscriber {
    type Options = NatsSourceOptions;
    type Receipt = Infallible;

    fn server(options: &NatsSourceOptions) -> String {
        options.client.server()
    }

    fn on_loss(options: &NatsSourceOptions) -> OnLoss {
        options.on_loss
    }

    async fn connect(options: &NatsSourceOptions, task: &Task) -> Result<Self, Fault> {
        let link = Link::connect(&options.client).await?;
        if task.has_connected.load(Ordering::Relaxed) {
            task.lose("any messages that were published while the source was disconnected are lost; use JetStream", 0)?;
        }
        let subject = options.subject.clone().unwrap_or_default();
        let messages = match options.queue_group.clone() {
            Some(group) => link.client.queue_subscribe(subject, group).await,
            None => link.client.subscribe(subject).await,
        };
        Ok(Self { messages: Mutex::new(messages.map_err(failed)?), link })
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Infallible>, Fault> {
        let mut messages = self.messages.lock().await;
        let first = async { timeout(IDLE, messages.next()).await.ok().map(|it| it.ok_or_else(closed)).transpose() };
        let (mut next, now) = (self.link.guard(first).await?, task.clock.now());
        while let Some(message) = next {
            chunk.push(&message.payload, &message.subject, now);
            // Without `unconstrained`, tokio's budget would end each chunk after 128 messages.
            let more = tokio::task::unconstrained(messages.next());
            next = if chunk.is_full() { None } else { more.now_or_never().flatten() };
        }
        Ok(Vec::new())
    }

    async fn ack(&self, _: &[Infallible]) -> Result<(), Fault> {
        Ok(())
    }

    /// Also counts dropped messages, since `read` is not called during back-pressure.
    async fn backlog(&self, task: &Task) -> Result<Backlog, Fault> {
        if let dropped @ 1.. = self.link.take_dropped() {
            task.lose_own(
                "messages are lost because they arrive faster than they are processed; use JetStream",
                dropped,
            )?;
        }
        self.link.guard(async { Ok(Backlog::default()) }).await
    }

    async fn check_at_stop(&self, task: &Task, _: &[Self::Receipt]) -> Result<(), Fault> {
        self.backlog(task).await.map(drop)
    }

    fn lease(&self) -> Option<Duration> {
        None
    }

    async fn renew(&self, _: &[Infallible]) -> Result<(), Fault> {
        Ok(())
    }

    async fn close(self, _: &[Infallible]) -> Result<(), Fault> {
        Ok(())
    }
}

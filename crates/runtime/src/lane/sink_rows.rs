//! Passes the rows of a sink's lane to a task's writer, or to its outbox.

use std::sync::Arc;

use squall_component::rejected::ResentRows;
use squall_component::sink::{Chunk, Outbox, Page};
use squall_state::StoredError;
use squall_types::topology::Fields;
use squall_types::topology::rebuild::DELETED;
use squall_types::{Anchor, Batch, Schema, Value};

use super::driver::Lane;
use super::sink::SinkHead;

/// The memory charged for a chunk in addition to its values and anchors.
const CHUNK_OVERHEAD: usize = 256;
/// The number of kept rows that a task takes at once.
const RESENT_ROWS: usize = 1_024;

/// A chunk that is not committed yet.
#[derive(Default)]
pub(super) struct Held {
    pub input: u16,
    /// The rows, for as long as they may have to go to the outbox.
    pub values: Option<Arc<Vec<Value>>>,
    /// The anchors of the rows. Adjacent anchors with the same root are merged.
    pub anchors: Vec<Anchor>,
    pub rows: usize,
    pub tracked_rows: u64,
    /// The rows that count against the sources' rate.
    pub metered_rows: usize,
    /// The size of the values.
    value_bytes: usize,
    /// The memory that is charged for the chunk.
    pub bytes: usize,
    pub sent_ns: u64,
    pub taken_ns: u64,
}

impl Held {
    fn new(input: u16, rows: usize, values: Vec<Value>, heap_bytes: usize, now_ns: u64) -> Self {
        let value_bytes = heap_bytes + size_of_val(&*values);
        Self {
            input,
            values: Some(Arc::new(values)),
            rows,
            value_bytes,
            bytes: value_bytes + CHUNK_OVERHEAD,
            sent_ns: now_ns,
            taken_ns: now_ns,
            ..Self::default()
        }
    }

    #[inline]
    fn add(&mut self, anchor: Anchor) {
        match self.anchors.last_mut() {
            Some(last) if last.root == anchor.root => last.edge ^= anchor.edge,
            _ if anchor.root.is_some() => {
                self.anchors.push(anchor);
                self.bytes += size_of::<Anchor>();
            }
            _ => {}
        }
    }
}

fn heap_bytes(values: &[Value]) -> usize {
    values.iter().map(Value::heap_bytes).sum()
}

/// Moves some rows out of a batch. If `width` exceeds the batch's, each gets the field [`DELETED`].
fn take_rows(batch: &mut Batch, rows: &[usize], width: usize, now_ns: u64) -> Held {
    let own_width = usize::from(batch.width);
    let mut values = Vec::with_capacity(rows.len() * width);

    let heap_bytes = if rows.len() == batch.rows as usize && width == own_width {
        values.append(&mut batch.values);
        batch.heap_bytes
    } else {
        for row in rows {
            values.extend(batch.values[row * own_width..][..own_width].iter_mut().map(std::mem::take));
            if width > own_width {
                values.push(Value::Bool(false));
            }
        }
        Value::release_sparse_blocks(&mut values);
        heap_bytes(&values)
    };

    let mut held = Held { sent_ns: batch.sent_ns, ..Held::new(batch.input, rows.len(), values, heap_bytes, now_ns) };
    for anchor in rows.iter().filter_map(|row| batch.anchors.get(*row)) {
        held.tracked_rows += u64::from(anchor.root.is_some());
        held.add(*anchor);
    }
    for (_, anchor) in batch.more_anchors.iter().filter(|(row, _)| rows.binary_search(&(*row as usize)).is_ok()) {
        held.add(*anchor);
    }
    held
}

impl SinkHead {
    /// Gives the sink a last field with which a rebuild can delete a key.
    pub(super) fn add_deleted_field(&mut self) {
        for schema in self.parts.schemas.iter_mut().filter(|it| it.fields().position(DELETED).is_none()) {
            let fields = Fields::new(schema.fields().iter().chain([DELETED]));
            *schema = Arc::new(Schema::new(schema.component().clone(), schema.stream().clone(), fields));
        }
    }
}

impl Lane<SinkHead> {
    /// Moves the rows of a batch to their tasks.
    pub(super) fn distribute(&mut self, batch: &mut Batch) {
        let width = self.head.parts.schemas[usize::from(batch.input)].fields().len();
        let mut rows_of = vec![Vec::new(); self.head.outboxes.len()];
        for row in 0..batch.rows as usize {
            rows_of[usize::from(batch.route(row).task)].push(row);
        }

        for (index, rows) in rows_of.iter().enumerate() {
            let max_rows = self.head.tasks.get(index).map_or(RESENT_ROWS, |task| task.limits.max_rows.max(1));
            for rows in rows.chunks(max_rows) {
                let held = take_rows(batch, rows, width, self.chain.now_ns());
                self.accept(index, held);
            }
            self.chain.nodes[0].metrics.tasks()[index].executed += rows.len() as u64;
        }
    }

    fn accept(&mut self, index: usize, mut held: Held) {
        let holds_back = self.head.outboxes[index].as_ref().is_some_and(Outbox::holds_back);
        let is_attached = self.head.tasks.get(index).is_some_and(|task| !task.attachment.is_detached);
        if self.head.is_muted || holds_back || !is_attached {
            return self.keep(index, &held);
        }

        held.metered_rows = held.rows;
        self.head.meter.iter().for_each(|meter| meter.taken(held.rows));
        self.head.held_bytes += held.bytes;

        let must_wait = self.head.awaits_writer(index);
        let task = &mut self.head.tasks[index];
        if must_wait || !task.unsent.is_empty() {
            task.unsent.push_back(held);
        } else {
            self.send_chunk(index, held);
        }
    }

    /// Moves a chunk to the outbox, or drops it if the sink is muted or takes no part in a shadow.
    pub(super) fn keep(&mut self, index: usize, held: &Held) {
        if let Some(values) = held.values.as_ref().filter(|_| !self.head.is_muted) {
            self.with_outbox(index, |outbox| outbox.keep(held.input, values));
        }

        self.chain.acks.ack_all(&held.anchors);
        self.chain.acks.touch(self.chain.now_ns());
    }

    /// Gives the writer a chunk whose memory is charged already.
    pub(super) fn send_chunk(&mut self, index: usize, mut held: Held) {
        let Some(values) = held.values.take() else { return };
        self.with_outbox(index, |outbox| outbox.remember(held.input, &values));

        let check_ns = self.chain.now_ns() + self.head.check_interval_ns();
        self.head.check_ns.get_or_insert(check_ns);
        self.head.unstaged_bytes = self.head.unstaged_bytes.saturating_add(held.value_bytes);

        let can_detach = self.head.can_detach(index);
        let schema = self.head.parts.schemas[usize::from(held.input)].clone();
        let task = &mut self.head.tasks[index];
        if let Some(keeper) = &mut task.keeper {
            keeper.pass(usize::from(held.input), &values);
        }
        if can_detach && !task.transactional {
            held.values = Some(values.clone());
        }

        task.writer.send(Chunk { schema, values, rows: held.rows, bytes: held.value_bytes });
        task.held.push_back(held);
    }

    /// Gives the writer rows from the outbox. They do not slow the sources down.
    pub(super) fn send_page(&mut self, index: usize, Page { input, values }: Page) {
        let rows = values.len() / self.head.parts.schemas[usize::from(input)].fields().len().max(1);
        let heap_bytes = heap_bytes(&values);
        let held = Held::new(input, rows, values, heap_bytes, self.chain.now_ns());

        self.head.held_bytes += held.bytes;
        self.send_chunk(index, held);
    }

    /// Moves the kept rows that are due to the writers. Returns `true` if any were offered.
    pub(super) fn resend(&mut self) -> bool {
        let mut has_taken = false;

        for index in 0..self.head.tasks.len() {
            // A row in the outbox may replace a kept one.
            let holds_back = self.head.outboxes[index].as_ref().is_some_and(Outbox::holds_back);
            let must_wait = holds_back || self.head.awaits_writer(index);
            let task = &mut self.head.tasks[index];
            if must_wait || task.attachment.is_detached || !task.unsent.is_empty() {
                continue;
            }

            let Some(keeper) = task.keeper.as_mut().filter(|keeper| keeper.has_offers()) else { continue };
            has_taken = true;

            for ResentRows { input, values, rows } in keeper.resend(task.limits.max_rows.clamp(1, RESENT_ROWS)) {
                let heap_bytes = heap_bytes(&values);
                let mut held = Held::new(input as u16, rows, values, heap_bytes, self.chain.now_ns());
                // The keeper knows these rows, and the outbox knows their keys.
                let Some(values) = held.values.take() else { continue };

                self.head.held_bytes += held.bytes;
                self.head.unstaged_bytes = self.head.unstaged_bytes.saturating_add(held.value_bytes);
                self.chain.nodes[0].metrics.tasks()[index].executed += rows as u64;

                let schema = self.head.parts.schemas[input].clone();
                task.writer.send(Chunk { schema, values, rows, bytes: held.value_bytes });
                task.held.push_back(held);
            }
        }

        if has_taken {
            let check_ns = self.chain.now_ns() + self.head.check_interval_ns();
            self.head.check_ns.get_or_insert(check_ns);
        }
        has_taken
    }

    /// Runs `action` on a task's outbox, if it has one. An error ends the generation.
    pub(super) fn with_outbox<T>(
        &mut self,
        index: usize,
        action: impl FnOnce(&mut Outbox) -> Result<T, StoredError>,
    ) -> Option<T> {
        let error = match action(self.head.outboxes[index].as_mut()?) {
            Ok(value) => return Some(value),
            Err(error) => error,
        };

        let info = &self.head.parts.infos[index];
        self.checkpoints.as_ref()?.participant.fail_task(
            &info.component,
            info.task,
            &format!("{}: {error}", error.code()),
        );
        None
    }
}

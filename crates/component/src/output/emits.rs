//! A buffer for rows emitted by an asynchronous call or on another thread.

use squall_types::{IntoRow, RowWriter, TaskId, Value};

use super::StreamHandle;
use super::outputs::{Origin, Outputs};

/// Rows in the order in which they were emitted.
#[derive(Debug, Default)]
pub struct Emits {
    rows: Vec<Emit>,
    values: Vec<Value>,
    heap_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Emit {
    stream: StreamHandle,
    fields: Option<&'static [&'static str]>,
    /// The receiver of a direct emit.
    to: Option<TaskId>,
    /// The index of the row's first value.
    at: usize,
}

/// A row taken from [`Emits`], with its stream and receiver.
pub struct Emitted {
    pub stream: StreamHandle,
    /// The fields of the row's original type.
    pub fields: Option<&'static [&'static str]>,
    /// The receiver of a direct emit.
    pub to: Option<TaskId>,
    pub values: Box<[Value]>,
}

/// A buffered row's values. [`Emits::emit`] checks the fields of its original type.
struct Kept<'a>(&'a mut [Value]);

impl IntoRow for Kept<'_> {
    #[inline]
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        self.0.iter_mut().for_each(|value| row.push(std::mem::take(value)));
    }
}

impl Emits {
    /// Buffers a row, with the receiver of a direct emit.
    pub fn push<R: IntoRow>(&mut self, stream: StreamHandle, to: Option<TaskId>, row: R) {
        let at = self.values.len();
        row.write(&mut RowWriter::new(&mut self.values, &mut self.heap_bytes));
        self.rows.push(Emit { stream, fields: R::fields(), to, at });
    }

    /// Returns the heap memory of the buffered rows.
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Returns the number of buffered rows.
    #[inline]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns `true` if no row is buffered.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Emits the row at `index`, consuming its values. `outputs` records any error.
    #[inline]
    pub fn emit(&mut self, index: usize, outputs: &mut Outputs, origin: &mut Origin<'_>) {
        let Emit { stream, fields, to, at } = self.rows[index];
        let end = self.rows.get(index + 1).map_or(self.values.len(), |next| next.at);
        if outputs.accepts(stream, fields) {
            outputs.append_to(stream, to, Kept(&mut self.values[at..end]), origin);
        }
    }

    /// Returns the stream of the row at `index`.
    pub fn stream(&self, index: usize) -> StreamHandle {
        self.rows[index].stream
    }

    /// Takes all rows out, in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Emitted> {
        self.heap_bytes = 0;
        let all = self.values.len();
        let mut values = self.values.drain(..);
        let mut rows = self.rows.drain(..).peekable();
        std::iter::from_fn(move || {
            let row = rows.next()?;
            let end = rows.peek().map_or(all, |next| next.at);
            let values = values.by_ref().take(end - row.at).collect();
            Some(Emitted { stream: row.stream, fields: row.fields, to: row.to, values })
        })
    }

    /// Forgets all rows and keeps the buffers.
    pub fn clear(&mut self) {
        self.rows.clear();
        self.values.clear();
        self.heap_bytes = 0;
    }
}

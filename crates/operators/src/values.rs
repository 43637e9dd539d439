//! Emits a row from an iterator.

use squall::{IntoRow, RowWriter, Value};

/// A row that an iterator yields, so that its values go to the output without another copy.
pub(crate) struct Values<I>(pub I);

impl<I: Iterator<Item = Value>> IntoRow for Values<I> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.extend(self.0);
    }
}

/// A copy of some values, followed by one more.
pub(crate) struct WithLast<'a>(pub &'a [Value], pub Value);

impl IntoRow for WithLast<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.extend(self.0.iter().cloned());
        row.push(self.1);
    }
}

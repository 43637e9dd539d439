//! Decodes a record of the `regex` format.

use squall::{DataType, Value};

use super::{Decoded, Decoder, Output, emit};
use crate::pattern::{Pattern, logfmt, ready};

impl Decoder {
    pub(super) fn pattern(&mut self, text: &str, out: &mut impl Output) -> Decoded {
        let (plan, text) = (&*self.plan, text.trim_end_matches(['\r', '\n']));
        if let Some(Pattern::Groups(groups)) = &plan.pattern {
            groups.find(text, &mut self.captures)?;
            let (captures, may_lack_year) = (&self.captures, groups.ready.is_some_and(|it| it.time_format.is_none()));
            return emit(plan, &mut self.row, &mut self.order, out, |field, converter| {
                let Some(cell) = groups.get(text, captures, field) else { return Ok(Value::Null) };
                let is_time = may_lack_year && converter.data_type == DataType::Timestamp;
                match is_time.then(|| ready::with_year(cell, jiff::Timestamp::now())).flatten() {
                    Some(time) => converter.text(&time.to_string()),
                    None => converter.text(cell),
                }
            });
        }
        let pairs = logfmt::split(text)?;
        if !self.all_fields_seen {
            let has = |field: usize| pairs.iter().any(|(key, _)| plan.paths[field].iter().any(|path| path == key));
            let keys = || pairs.iter().map(|(key, _)| (*key).to_owned()).collect();
            self.all_fields_seen = plan.presence.observe(has, keys);
        }
        emit(plan, &mut self.row, &mut self.order, out, |field, converter| {
            let cell = plan.paths[field].iter().find_map(|key| logfmt::get(&pairs, key));
            cell.map_or(Ok(Value::Null), |cell| converter.text(cell))
        })
    }
}

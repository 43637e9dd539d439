//! Finds the declared fields among the members of a schema once, and not for each message.

use std::sync::Arc;

use super::plan::Plan;
use crate::schema::{RecordReader, Schemas, Selection, Tree};

/// The number of schemas that one decoder remembers. Messages with further schemas are decoded by name.
const MAX_SCHEMAS: usize = 32;

/// The projection of each schema that has one, by the prefix of its messages.
#[derive(Default)]
pub(super) struct Projections(Vec<(Vec<u8>, Option<Projection>)>);

impl Projections {
    /// Decodes a message. Returns `None` if its schema has no projection, or it is invalid.
    pub fn read(&mut self, plan: &Plan, schemas: &Schemas, message: &[u8]) -> Option<&Projection> {
        let prefix = schemas.prefix(message)?;
        let index = match self.0.iter().position(|(known, _)| known == prefix) {
            Some(index) => index,
            None if self.0.len() == MAX_SCHEMAS => return None,
            None => {
                let projection = schemas.record_reader(message).and_then(|reader| Projection::new(plan, reader));
                self.0.push((prefix.to_vec(), projection));
                self.0.len() - 1
            }
        };

        let projection = self.0[index].1.as_mut()?;
        let data = &message[prefix.len()..];
        projection.reader.read_members(data, &projection.parts, &mut projection.values).then_some(projection)
    }
}

/// The places of the declared fields in one schema, and their values in the last message.
pub(super) struct Projection {
    reader: Arc<dyn RecordReader>,
    /// The parts of each member that are decoded.
    parts: Vec<Option<Selection>>,
    /// The value of each member. It stays null if the member is skipped.
    values: Vec<Tree>,
    /// For each field, the position of a member and the path inside it, for each path that the schema has.
    places: Vec<Vec<(usize, Vec<String>)>>,
}

impl Projection {
    /// Returns `None` if a field is the whole record.
    fn new(plan: &Plan, reader: Arc<dyn RecordReader>) -> Option<Self> {
        let members = reader.members();
        let mut parts = Vec::from_iter(members.iter().map(|_| None::<Selection>));
        let values = members.iter().map(|_| Tree::NULL).collect();

        let mut places = Vec::new();
        for (field, paths) in plan.split_paths.iter().enumerate() {
            let is_converted = plan.early.contains(&field) || plan.late.contains(&field);
            let mut own = Vec::new();
            for path in paths {
                let (name, rest) = path.split_first()?;
                let Some(position) = members.iter().position(|member| member.name == name) else { continue };

                // Only the data tells whether an inner path exists, or whether a text field has a nested value.
                let is_checked = members[position].can_nest && plan.skipped_text.contains(&field);
                if is_converted || is_checked || !rest.is_empty() {
                    parts[position].get_or_insert_default().insert(rest);
                }
                own.push((position, rest.to_vec()));
            }
            places.push(own);
        }

        Some(Self { reader, parts, values, places })
    }

    /// Returns the values at the paths of a field that the last message has.
    #[inline]
    pub fn values(&self, field: usize) -> impl Iterator<Item = &Tree> {
        self.places[field].iter().filter_map(|(position, path)| self.values[*position].get(path))
    }
}

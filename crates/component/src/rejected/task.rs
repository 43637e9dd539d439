//! One task's access to its slot's keeper.

use std::sync::Arc;

use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
use squall_proto::live::reaches_sink;
use squall_types::rejected::{Content, Edit, Entry, EntryId, InputRow, LossKind, RESEND, Resend, Retry};
use squall_types::topology::{Component, Fields, Grouping};
use squall_types::{ComponentId, KeyGroup, Value};

use super::Keeper;

/// Adds and changes the entries of one task. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TaskKeeper {
    pub(super) keeper: Keeper,
    component: usize,
    index: usize,
    resend: Arc<Resend>,
    is_read: bool,
}

impl Keeper {
    /// Returns the handle of a component's task, or `None` if the topology lacks the component.
    pub fn task(&self, component: &ComponentId, index: usize) -> Option<TaskKeeper> {
        let topology = &self.0.topology;
        let component = topology.index_of(component)?;
        let unknown = || Resend {
            obstacle: Some("only a pipeline can resend records; print them instead".to_owned()),
            ..Resend::default()
        };

        Some(TaskKeeper {
            keeper: self.clone(),
            component,
            index,
            resend: Arc::new(RESEND.get(&topology.component(component).config).unwrap_or_else(unknown)),
            is_read: reaches_sink(topology, component, "rejected"),
        })
    }
}

impl TaskKeeper {
    /// Returns the slot's keeper.
    pub fn keeper(&self) -> &Keeper {
        &self.keeper
    }

    /// Returns the rules for resending the component's entries.
    pub fn resend(&self) -> &Resend {
        &self.resend
    }

    /// Keeps a rejected record, given its text, position and reason. Returns `None` if a sink reads the component's
    /// rejected records, or the store has no room.
    pub fn add(&self, texts: [&str; 3], content: impl FnOnce() -> Content, retry: Retry) -> Option<EntryId> {
        if self.is_read {
            return None;
        }

        let mut entry = Entry { retry, ..self.entry(texts.map(str::to_owned), content()) };
        // One value that is nested too deeply would otherwise fail the whole file.
        if squall_types::rejected::encode(&entry.content).is_err() {
            entry.content = Content::Derived;
        }

        let id = entry.id;
        self.change(Edit::Add(Box::new(entry))).then_some(id)
    }

    /// Keeps a late row, given its text, position and reason.
    pub fn add_late(&self, texts: [String; 3]) {
        let entry = Entry { obstacle: Some(Resend::LATE.to_owned()), ..self.entry(texts, Content::Late) };
        self.change(Edit::Add(Box::new(entry)));
    }

    fn entry(&self, [record, position, reason]: [String; 3], content: Content) -> Entry {
        let id = EntryId { at: self.keeper.now().micros(), serial: self.keeper.next_serial() };
        Entry { id, record, position, reason, content, retry: Retry::Never, answered: 0, obstacle: None, stamp: None }
    }

    /// Describes a row of one of the component's inputs, so that it can be resent.
    pub fn input_row<'a>(&self, input: usize, fields: impl IntoIterator<Item = &'a str>, row: &[Value]) -> Content {
        // Precomputed values belong to the current query, and a bolt computes them itself if they are null.
        let visible = fields.into_iter().take_while(|name| *name != Fields::PRECOMPUTED);
        let values = Vec::from_iter(visible.zip(row).map(|(name, value)| (name.to_owned(), value.clone())));

        // A source can decode an unused field in order to check it. The row then has that field.
        let mut unused = self.resend.unused.clone();
        unused.retain(|field| !values.iter().any(|(name, value)| name == field && !value.is_null()));

        let Ok(input) = u16::try_from(input) else { return Content::Derived };
        Content::Row(InputRow { input, values, form: self.resend.form, unused })
    }

    /// Returns the index of the input that reads a stream.
    pub fn input_of(&self, component: &ComponentId, stream: &str) -> Option<usize> {
        self.own().inputs.iter().position(|input| input.from == *component && input.stream.as_str() == stream)
    }

    /// Returns a stored row with the current fields of its input, and its key group. Returns `None` if the component no
    /// longer has that input.
    pub fn restore(&self, row: &InputRow) -> Option<(Vec<Value>, KeyGroup)> {
        let topology = &self.keeper.0.topology;
        let input = self.own().inputs.get(usize::from(row.input))?;
        let producer = topology.component(topology.index_of(&input.from)?);
        let fields = &producer.streams.iter().find(|stream| stream.id == input.stream)?.fields;

        let value = |name: &str| row.values.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone());
        if fields.visible().any(|name| value(name).is_none()) {
            return None;
        }
        let values = Vec::from_iter(fields.iter().map(|name| value(name).unwrap_or_default()));

        let group = match &input.grouping {
            Grouping::Fields(key) => self.groups().group_of(key_hash(&values, &positions(fields, key.iter()))),
            _ => KeyGroup::new(0),
        };
        Some((values, group))
    }

    /// Records that an entry has been resent. With checkpoints, it is gone once the task's next one commits.
    pub fn remove(&self, id: EntryId) {
        self.change(Edit::Remove(id));
    }

    /// Records that input has disappeared before the source could read it.
    pub fn lose_input(&self, records: u64) {
        // A source may not find the same loss again after a rollback, so this does not wait for a checkpoint.
        let edit = Edit::Lose { kind: LossKind::Input, records, at: self.keeper.now().micros() };
        self.keeper.change_now(self.stored_name(), edit);
    }

    pub(super) fn change(&self, edit: Edit) -> bool {
        self.keeper.change(self.stored_name(), self.index, edit)
    }

    pub(super) fn stored_name(&self) -> &str {
        self.own().stored_name()
    }

    /// Returns `true` if this task resends an entry: the task of its key, or else the first.
    pub(super) fn owns(&self, entry: &Entry) -> bool {
        let group = match &entry.content {
            Content::Row(row) => self.restore(row).map(|(_, group)| group),
            Content::Derived | Content::Undecoded(_) | Content::Late => None,
        };
        usize::from(group.map_or(0, |group| self.groups().task_of(group))) == self.index
    }

    fn own(&self) -> &Component {
        self.keeper.0.topology.component(self.component)
    }

    fn groups(&self) -> KeyGroups {
        let topology = &self.keeper.0.topology;
        let tasks = topology.tasks_of(self.component).count();
        // Only a component with a key is limited to one task for each group.
        KeyGroups::new(topology.topology().key_groups.max(tasks), tasks)
    }
}

/// Returns the positions of the named fields that exist.
pub(super) fn positions<'a>(fields: &Fields, names: impl Iterator<Item = &'a str>) -> Vec<u16> {
    names.filter_map(|name| u16::try_from(fields.position(name)?).ok()).collect()
}

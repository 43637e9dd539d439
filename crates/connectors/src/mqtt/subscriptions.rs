//! Decides which filters to subscribe to, and which of the broker's messages become records.
//!
//! A broker may send a message once for each subscription that matches it, and a session keeps its subscriptions until
//! they are removed. Where that cannot be settled, a message is kept: a repeat is better than a loss.

use bytes::Bytes;

use super::packet::Message;

/// The largest subscription identifier of MQTT 5.
const MAX_LABEL: u64 = (1 << 28) - 1;

/// A filter to which the source subscribes.
pub(super) struct Subscription {
    pub filter: String,
    /// The subscription identifier. It follows from the filter, because messages keep it while they wait in the session.
    pub label: usize,
    has_delivered: bool,
}

/// The subscriptions of one connection.
pub(super) struct Subscriptions {
    pub wanted: Vec<Subscription>,
    /// The topic and the payload of the last message, and the labels of its copies so far.
    last: (Bytes, Bytes, Vec<usize>),
}

/// Returns the part of a filter that topics must match, or `None` if a prefix of the broker's own may change that.
fn pattern(filter: &str) -> Option<&str> {
    match filter.strip_prefix("$share/") {
        Some(rest) => rest.split_once('/').map(|(_, pattern)| pattern),
        None => Some(filter).filter(|filter| !filter.starts_with('$') || filter.starts_with("$SYS/")),
    }
}

/// Returns `true` if a filter has no prefix that shares its messages with other clients.
fn is_plain(filter: &str) -> bool {
    pattern(filter) == Some(filter)
}

/// Returns `true` if `wide` matches every topic that `narrow` does. A topic is a filter that matches only itself.
fn covers(wide: &str, narrow: &str) -> bool {
    if narrow.starts_with('$') && wide.starts_with(['+', '#']) {
        return false;
    }
    let (mut wide, mut narrow) = (wide.split('/'), narrow.split('/'));
    loop {
        match (wide.next(), narrow.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(wide), Some(narrow)) if wide == narrow || wide == "+" && narrow != "#" => {}
            _ => return false,
        }
    }
}

impl Subscriptions {
    /// Selects the filters that no other one covers.
    pub(super) fn new(filters: &[String]) -> Self {
        let mut wanted: Vec<Subscription> = Vec::new();
        for filter in filters {
            let is_wider = |other: &String| other != filter && is_plain(other) && covers(other, filter);
            let is_covered = is_plain(filter) && filters.iter().any(is_wider);
            if !is_covered && wanted.iter().all(|it| it.filter != *filter) {
                let label = (xxhash_rust::xxh3::xxh3_64(filter.as_bytes()) % MAX_LABEL + 1) as usize;
                wanted.push(Subscription { filter: filter.clone(), label, has_delivered: false });
            }
        }
        Self { wanted, last: Default::default() }
    }

    /// Returns `false` for a message that no configured filter asks for, and for a further copy of a message.
    pub(super) fn admit(&mut self, message: &mut Message, topic: &str) -> bool {
        let labels = std::mem::take(&mut message.labels);
        let own = self.wanted.iter().position(|it| labels.contains(&it.label));
        let is_first = own.is_some_and(|own| !std::mem::replace(&mut self.wanted[own].has_delivered, true));
        let matches = |it: &Subscription| pattern(&it.filter).is_none_or(|pattern| covers(pattern, topic));
        match own {
            None if !self.wanted.iter().any(matches) => return false,
            // Each new subscription gets the retained messages by itself.
            Some(own) if message.is_retained => {
                return !self.wanted[..own].iter().any(|it| is_plain(&it.filter) && matches(it));
            }
            _ => {}
        }
        // The copies of a message are consecutive. A label that comes again belongs to another, equal message.
        let (last_topic, last_payload, seen) = &mut self.last;
        let is_copy = !labels.is_empty()
            && !seen.is_empty()
            && labels.iter().all(|label| !seen.contains(label))
            && (&*last_topic, &*last_payload) == (&message.topic, &message.payload);
        // The first message of a filter may follow an equal one that waited under the filter that it replaces.
        if is_copy && (!is_first || self.wanted.iter().any(|it| seen.contains(&it.label))) {
            seen.extend(labels);
            return false;
        }
        self.last = (message.topic.clone(), message.payload.clone(), labels);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscriptions(filters: &[&str]) -> Subscriptions {
        Subscriptions::new(&Vec::from_iter(filters.iter().map(|it| (*it).to_owned())))
    }

    /// Returns whether each of the equal messages is admitted. Each comes for the subscription to a filter.
    fn admitted<const N: usize>(filters: &[&str], topic: &'static str, copies: [&str; N]) -> [bool; N] {
        let mut current = subscriptions(filters);
        copies.map(|filter| {
            let (labels, payload) = (vec![subscriptions(&[filter]).wanted[0].label], Bytes::new());
            current.admit(&mut Message { id: None, topic: topic.into(), payload, is_retained: false, labels }, topic)
        })
    }

    #[test]
    fn covered_filters_are_left_out() {
        let filters = ["a/b", "a", "a/#", "a/#", "+/c", "b/c", "b/#", "$SYS/c", "$share/g/a/b"];
        let wanted = Vec::from_iter(subscriptions(&filters).wanted.into_iter().map(|it| it.filter));
        assert_eq!(wanted, ["a/#", "+/c", "b/#", "$SYS/c", "$share/g/a/b"]);
    }

    #[test]
    fn copies_are_dropped_and_equal_messages_are_kept() {
        assert_eq!(admitted(&["a/+", "+/b"], "a/b", ["a/+", "+/b", "+/b", "a/+"]), [true, false, true, false]);
        assert_eq!(admitted(&["a/+", "+/b"], "a/c", ["a/+", "a/+"]), [true, true]);
        assert_eq!(admitted(&["a/#"], "a/b", ["a/b", "a/b", "a/#"]), [true, true, true]);
    }

    #[test]
    fn only_messages_that_no_filter_can_match_are_dropped() {
        assert_eq!(admitted(&["a/#"], "b", ["b"]), [false]);
        assert_eq!(admitted(&["$share/g/b"], "b", ["#"]), [true]);
        assert_eq!(admitted(&["$queue/b"], "b", ["#"]), [true]);
    }
}

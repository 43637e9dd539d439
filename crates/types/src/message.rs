//! Messages that keep the values of rows apart from the text that every role may read.

use std::fmt;

use crate::{Code, codes};

/// A message about a problem, with a summary for those who may not see rows.
///
/// Text is private unless its author says otherwise, because decoders, user code and servers all quote their input. A
/// string therefore converts to a message without a summary.
///
/// ```
/// use squall_types::Message;
///
/// let reason = Message::new("field `qty` has an invalid value", r#"field `qty`: "two" is not a number"#);
/// assert_eq!(reason.to_string(), r#"field `qty`: "two" is not a number"#);
/// assert_eq!(reason.redacted(), "field `qty` has an invalid value (details hidden, as they may quote a row)");
///
/// assert_eq!(Message::public("the JVM has ended").redacted(), "the JVM has ended");
/// assert_eq!(Message::from("duplicate key (7)").redacted(), Message::HIDDEN);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message(Box<Parts>);

/// Boxed, so that the result of decoding a record fits in a register.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Parts {
    text: String,
    public: Public,
}

/// The part of a message that every role may read.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Public {
    Nothing,
    Summary(String),
    Everything,
}

impl Message {
    /// The words that stand in for private text.
    pub const HIDDEN: &str = "details hidden, as they may quote a row";

    /// Creates a message whose `text` may quote rows.
    ///
    /// `summary` must contain nothing from a row, a decoder or a server's answer. It may name components and declared
    /// fields. Problems with the same cause have the same summary, so they can be counted by it.
    pub fn new(summary: impl Into<String>, text: impl Into<String>) -> Self {
        Self::of(text.into(), Public::Summary(summary.into()))
    }

    /// Creates a message that contains nothing from a row, a decoder or a server's answer.
    pub fn public(text: impl Into<String>) -> Self {
        Self::of(text.into(), Public::Everything)
    }

    /// Creates the message of an issue. It is public if Squall builds all issues with this code from names, counts and
    /// errors of the checkpoint store.
    pub fn of_issue(code: Code, cause: impl Into<String>) -> Self {
        if PUBLIC_ISSUES.contains(&code) { Self::public(cause) } else { Self::from(cause.into()) }
    }

    fn of(text: String, public: Public) -> Self {
        Self(Box::new(Parts { text, public }))
    }

    /// Gives the message a summary, unless it has one.
    #[must_use]
    pub fn or_summary(mut self, summary: &str) -> Self {
        if self.0.public == Public::Nothing {
            self.0.public = Public::Summary(summary.to_owned());
        }
        self
    }

    /// Returns the whole text, which may quote rows.
    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// Converts the message to its whole text.
    pub fn into_text(self) -> String {
        self.0.text
    }

    /// Returns the summary, which quotes no row. A public message is its own summary.
    pub fn summary(&self) -> Option<&str> {
        match &self.0.public {
            Public::Nothing => None,
            Public::Summary(summary) => Some(summary),
            Public::Everything => Some(&self.0.text),
        }
    }

    /// Returns the text for those who may not see rows. It says so if something is left out.
    pub fn redacted(&self) -> String {
        match &self.0.public {
            Public::Nothing => Self::HIDDEN.to_owned(),
            Public::Summary(summary) => Self::with_hidden_details(summary),
            Public::Everything => self.0.text.clone(),
        }
    }

    /// Returns `summary`, followed by a note that its details are hidden.
    pub fn with_hidden_details(summary: &str) -> String {
        format!("{summary} ({})", Self::HIDDEN)
    }
}

/// The codes of the issues whose causes quote no row. A list of codes also covers programs of earlier releases.
const PUBLIC_ISSUES: &[Code] = &[
    codes::CHECKPOINT_CLEANUP_FAILED,
    codes::CHECKPOINT_NEAR_LIMIT,
    codes::CHECKPOINT_STORE_FAILED,
    codes::CHECKPOINT_STORE_FULL,
    codes::CLOCK_SKEW,
    codes::LATE_ROWS_DROPPED,
    codes::NO_METRICS,
    codes::SINK_BACKLOG,
    codes::SLOT_OUT_OF_MEMORY,
    codes::SLOT_UNREACHED,
    // A slot's disk is full.
    Code::new(2318),
    // A component is slow to prepare, or to clean up.
    Code::new(2405),
    Code::new(2406),
    // A checkpoint is late, or its pauses are long.
    Code::new(2903),
    Code::new(2906),
    // The output of a removed sink is kept.
    Code::new(2948),
    // A change has matched no row.
    Code::new(9014),
    // A rebuild is in progress.
    Code::new(9040),
];

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self::of(text, Public::Nothing)
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for Message {
    fn from(text: &T) -> Self {
        Self::from(text.as_ref().to_owned())
    }
}

/// Writes the whole text.
impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_summary_replaces_no_other() {
        let summary = |message: Message| message.or_summary("default").summary().map(str::to_owned);

        assert_eq!(summary(Message::from("row")).as_deref(), Some("default"));
        assert_eq!(summary(Message::new("own", "row")).as_deref(), Some("own"));
        assert_eq!(summary(Message::public("all")).as_deref(), Some("all"));
    }

    #[test]
    fn an_issue_is_private_unless_its_code_is_listed() {
        assert_eq!(Message::of_issue(codes::LATE_ROWS_DROPPED, "7 late rows").redacted(), "7 late rows");
        assert_eq!(Message::of_issue(codes::COMPONENT_PROBLEM, "row").redacted(), Message::HIDDEN);
    }
}

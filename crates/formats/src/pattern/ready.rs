//! The patterns of common logs, which `pattern` selects by name.

use std::sync::OnceLock;

use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::{SignedDuration, tz::Offset};
use regex::Regex;

use crate::FieldType::{Int, Text, Timestamp};
use crate::{FieldType, Fields};

/// A time without a year can be this far in the future, which allows for time zones and wrong clocks.
const MAX_AHEAD: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The layout of one kind of log.
pub(crate) struct Ready {
    /// The values of `pattern` that select it.
    pub names: &'static [&'static str],
    /// Describes a line, for messages.
    pub subject: &'static str,
    /// The format of the group `time`, if it has only one.
    pub time_format: Option<&'static str>,
    /// `TEXT` stands for one character between quotes, and a `-` that no group captures is null.
    layouts: &'static [&'static str],
    groups: &'static [(&'static str, FieldType)],
    compiled: OnceLock<Vec<Regex>>,
}

pub(crate) static ALL: [Ready; 4] = [
    Ready {
        names: &["apache", "nginx"],
        subject: "a line of an access log in the common or combined format",
        time_format: Some("%d/%b/%Y:%H:%M:%S %z"),
        layouts: &[concat!(
            r"(?<client>[^ ]+) [^ ]+ (?:-|(?<user>[^ ]+)) \[(?<time>[0-9]{2}/[^\]]+)\] ",
            r#""(?:(?<method>[A-Z]+) (?<path>TEXT+?)(?: (?<protocol>HTTP/[0-9.]+))?|TEXT*)" "#,
            r"(?<status>[0-9]{3}) (?:-|(?<bytes>[0-9]+))",
            r#"(?: "(?:-|(?<referer>TEXT*))" "(?:-|(?<agent>TEXT*))")?(?: .*)?"#,
        )],
        groups: &[
            ("time", Timestamp),
            ("client", Text),
            ("user", Text),
            ("method", Text),
            ("path", Text),
            ("protocol", Text),
            ("status", Int),
            ("bytes", Int),
            ("referer", Text),
            ("agent", Text),
        ],
        compiled: OnceLock::new(),
    },
    Ready {
        names: &["apache-error"],
        subject: "a line of Apache's error log",
        time_format: Some("%a %b %d %H:%M:%S%.f %Y"),
        layouts: &[concat!(
            r"\[(?<time>[A-Z][a-z]{2} [A-Z][a-z]{2} [^\]]+ [0-9]{4})\] ",
            r"\[(?:(?<module>[^:\] ]*):)?(?<level>[a-z0-9]+)\] ",
            r"(?:\[pid (?<pid>[0-9]+)[^\]]*\] )?(?:\[client (?<client>[^ ]+)\] )?(?<message>.*)",
        )],
        groups: &[
            ("time", Timestamp),
            ("module", Text),
            ("level", Text),
            ("pid", Int),
            ("client", Text),
            ("message", Text),
        ],
        compiled: OnceLock::new(),
    },
    Ready {
        names: &["nginx-error"],
        subject: "a line of nginx's error log",
        time_format: Some("%Y/%m/%d %H:%M:%S"),
        layouts: &[concat!(
            r"(?<time>[0-9]{4}/[0-9]{2}/[0-9]{2} [0-9:]{8}) \[(?<level>[a-z]+)\] (?<pid>[0-9]+)#[0-9]+: ",
            r"(?:\*(?<connection>[0-9]+) )?(?<message>.*)",
        )],
        groups: &[("time", Timestamp), ("level", Text), ("pid", Int), ("connection", Int), ("message", Text)],
        compiled: OnceLock::new(),
    },
    Ready {
        names: &["syslog"],
        subject: "a syslog message",
        time_format: None,
        layouts: &[
            // RFC 3164, and the files of syslog daemons.
            concat!(
                r"(?:<(?<priority>[0-9]{1,3})>)?",
                r"(?<time>[A-Z][a-z]{2} [ 0-9]?[0-9] [0-9:]{8}(?:\.[0-9]+)?|[0-9-]{10}T[0-9:.]+(?:Z|[+-][0-9:]+)) ",
                r"(?<host>[^ ]+) +(?:(?<app>[^ \[:]+)(?:\[(?<pid>[^\] ]*)\])?:(?: |$))?(?<message>.*)",
            ),
            // RFC 5424.
            concat!(
                r"<(?<priority>[0-9]{1,3})>1 (?:-|(?<time>[^ ]+)) (?:-|(?<host>[^ ]+)) (?:-|(?<app>[^ ]+)) ",
                r"(?:-|(?<pid>[^ ]+)) (?:-|(?<message_id>[^ ]+)) ",
                r#"(?:-|(?<structured_data>(?:\[(?:[^\]"]|"TEXT*")*\])+))(?: \x{feff}?(?<message>.*))?"#,
            ),
        ],
        groups: &[
            ("time", Timestamp),
            ("host", Text),
            ("app", Text),
            ("pid", Text),
            ("message", Text),
            ("priority", Int),
            ("message_id", Text),
            ("structured_data", Text),
        ],
        compiled: OnceLock::new(),
    },
];

pub(crate) fn find(name: &str) -> Option<&'static Ready> {
    ALL.iter().find(|ready| ready.names.contains(&name))
}

impl Ready {
    pub fn fields(&self) -> Fields {
        self.groups.iter().fold(Fields::new(), |all, (name, kind)| all.with(*name, *kind))
    }

    pub fn regexes(&self) -> &[Regex] {
        let compile = |layout: &&str| {
            let pattern = format!("(?s)^{}$", layout.replace("TEXT", r#"(?:[^"\\]|\\.)"#));
            Regex::new(&pattern).expect("the ready patterns are valid")
        };
        self.compiled.get_or_init(|| self.layouts.iter().map(compile).collect())
    }
}

/// Completes a syslog time such as `Mar  4 10:00:00` with the latest year that does not put it in the future. Returns
/// `None` for other text.
pub(crate) fn with_year(text: &str, now: jiff::Timestamp) -> Option<DateTime> {
    let parts = strtime::parse("%b %e %H:%M:%S%.f", text).ok()?;
    let (month, day, time) = (parts.month()?, parts.day()?, parts.to_time().ok()?);
    let limit = Offset::UTC.to_datetime(now).checked_add(MAX_AHEAD).ok()?;
    // Leap days are at most eight years apart.
    let dates = (0..=8).filter_map(|back| Date::new(limit.year() - back, month, day).ok());
    dates.map(|date| date.to_datetime(time)).find(|time| *time <= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_year_is_in_the_last_twelve_months() {
        let at = |text, now: &str| with_year(text, now.parse().unwrap()).map(|time| time.to_string());
        assert_eq!(at("Mar  4 10:00:00", "2026-12-01T00:00:00Z").unwrap(), "2026-03-04T10:00:00");
        assert_eq!(at("Dec 31 23:59:59.5", "2027-01-01T00:00:01Z").unwrap(), "2026-12-31T23:59:59.5");
        assert_eq!(at("Jan 1 00:30:00", "2026-12-31T23:30:00Z").unwrap(), "2027-01-01T00:30:00");
        assert_eq!(at("Feb 29 00:00:00", "2026-12-01T00:00:00Z").unwrap(), "2024-02-29T00:00:00");
        assert_eq!(at("Feb 30 00:00:00", "2026-12-01T00:00:00Z"), None);
    }
}

//! Displays trending hashtags: redrawn in place on a terminal, otherwise one line per refresh.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::ops::RangeInclusive;
use std::time::Duration;

use squall::{Cause, Outcome, Progress};
use squall_demo::{Metrics, Results, Trend};

use crate::output::{Grouped, Micros};

/// How often the display is refreshed.
pub const REFRESH: Duration = Duration::from_secs(1);
/// The range of useful lengths for the longest bar, in columns.
const BARS: RangeInclusive<usize> = 8..=32;

/// A terminal's size.
#[derive(Clone, Copy, Debug)]
struct Size {
    columns: usize,
    lines: usize,
}

impl Size {
    /// The size of output that is not a terminal.
    const UNBOUNDED: Self = Self { columns: usize::MAX, lines: usize::MAX };

    fn now() -> Self {
        let size = terminal_size::terminal_size();
        size.map_or(Self::UNBOUNDED, |(width, height)| Self { columns: width.0.into(), lines: height.0.into() })
    }
}

/// Writes the demo's results.
pub struct Display<W> {
    out: W,
    title: String,
    /// Returns the terminal's current size. `None` if the output is not a terminal.
    terminal: Option<fn() -> Size>,
    /// Lines that the next refresh overwrites.
    drawn: usize,
    before: Metrics,
    /// The number of notes already shown.
    notes_shown: usize,
    /// Notices to show with the next refresh.
    announcements: Vec<String>,
}

impl<W: Write + IsTerminal> Display<W> {
    /// Creates a display that writes to `out`.
    pub fn new(out: W, title: String) -> Self {
        let terminal = out.is_terminal().then_some(Size::now as fn() -> Size);
        Self { out, title, terminal, drawn: 0, before: Metrics::default(), notes_shown: 0, announcements: Vec::new() }
    }
}

impl<W: Write> Display<W> {
    /// Prints the title.
    pub fn start(&mut self) -> io::Result<()> {
        writeln!(self.out, "{}", self.title)?;
        self.out.flush()
    }

    /// Queues a notice for the next refresh.
    pub fn note(&mut self, announcements: String) {
        self.announcements.push(announcements);
    }

    /// Shows the current results. Without `rate`, the rate is computed since the last refresh.
    pub fn refresh(&mut self, progress: &Progress<'_>, rate: Option<u64>) -> io::Result<()> {
        let metrics = Metrics::of(progress.snapshot);
        let rate = rate.unwrap_or_else(|| metrics.rate_since(&self.before));
        let found = Results::of(progress.snapshot);
        self.erase()?;
        self.show_notes(&found.notes);
        if let Some(size) = self.terminal {
            self.draw(&found, &metrics, rate, progress.draining, size())?;
        } else {
            writeln!(self.out, "{}", plain(&found, &metrics, rate))?;
        }
        self.before = metrics;
        self.out.flush()
    }

    /// Prints any problems, the last window, the totals and the delivery statistics.
    pub fn end(&mut self, outcome: &Outcome, has_checkpoints: bool) -> io::Result<()> {
        let found = Results::of(&outcome.last);
        self.erase()?;
        self.show_notes(&found.notes);
        crate::output::write_stderr(&outcome.report());
        let metrics = Metrics::of(&outcome.last);
        let columns = self.terminal.map_or(usize::MAX, |size| size().columns);
        for line in summary(&found, &metrics, columns) {
            writeln!(self.out, "{line}")?;
        }
        writeln!(self.out, "{}", delivery(outcome, has_checkpoints))?;
        self.out.flush()
    }

    fn show_notes(&mut self, notes: &[String]) {
        for note in notes.iter().skip(self.notes_shown).chain(&self.announcements) {
            // The note may come from another machine, so control characters are removed.
            let shown: String = note.chars().filter(|letter| !letter.is_control()).collect();
            crate::output::write_stderr(&format!("{shown}\n"));
        }
        self.notes_shown = self.notes_shown.max(notes.len());
        self.announcements.clear();
    }

    /// Erases the last refresh.
    fn erase(&mut self) -> io::Result<()> {
        match std::mem::take(&mut self.drawn) {
            0 => Ok(()),
            // Notes go to stderr, so the erase must be flushed first.
            lines => write!(self.out, "\x1b[{lines}A\x1b[J").and_then(|()| self.out.flush()),
        }
    }

    fn draw(&mut self, found: &Results, metrics: &Metrics, rate: u64, draining: bool, size: Size) -> io::Result<()> {
        let lines = live(found, metrics, rate, draining, size);
        // Turning off line wrap keeps the line count right if the terminal has become narrower. Excess text would
        // overwrite the last column, so lines are cut first.
        write!(self.out, "\x1b[?7l")?;
        for line in &lines {
            writeln!(self.out, "{}", cut(line, size.columns))?;
        }
        write!(self.out, "\x1b[?7h")?;
        self.drawn = lines.len();
        Ok(())
    }
}

/// Renders the live display, at most as high as the terminal.
fn live(found: &Results, now: &Metrics, rate: u64, draining: bool, size: Size) -> Vec<String> {
    let mut lines = match &found.window {
        Some(window) => trend(&format!("Window ending {}", window.end), window, size.columns),
        None => vec![String::new(), "no window is complete yet".to_owned()],
    };
    let mut metrics = fold(&format!("{} posts/s    {}", Grouped(rate), latency(now)), size.columns);
    metrics.extend(fold(&counts(now), size.columns));
    // Leaves room for an empty line, the metrics and the cursor's line.
    lines.truncate(size.lines.saturating_sub(metrics.len() + 3));
    lines.push(String::new());
    lines.extend(metrics);
    lines.push(match &found.next_post {
        _ if draining => "draining".to_owned(),
        Some(away) => format!("next post in {away}; press Ctrl-C to stop"),
        None => "Press Ctrl-C to stop".to_owned(),
    });
    lines
}

/// Wraps text at spaces, so that a narrow terminal cuts no number.
fn fold(text: &str, columns: usize) -> Vec<String> {
    if columns_at_most(text) <= columns {
        return vec![text.to_owned()];
    }
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if columns_at_most(line) + 1 + columns_at_most(word) <= columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Returns the part of a line that fits in `columns`.
fn cut(line: &str, columns: usize) -> Cow<'_, str> {
    if columns_at_most(line) <= columns {
        return line.into();
    }
    let mut room = columns.saturating_sub(1);
    let fits = |letter: &char| room.checked_sub(columns_of(*letter)).map(|left| room = left).is_some();
    let mut kept: String = line.chars().take_while(fits).collect();
    kept.push('…');
    kept.into()
}

/// Formats one refresh as a single line.
fn plain(found: &Results, now: &Metrics, rate: u64) -> String {
    let window = found.window.as_ref().map_or_else(
        || "no window is complete yet".to_owned(),
        |window| {
            let ranked: Vec<_> =
                window.ranked.iter().map(|(tag, count)| format!("#{tag} {}", Grouped(*count))).collect();
            format!("window ending {}: {}", window.end, ranked.join(", "))
        },
    );
    let next = found.next_post.as_ref().map_or_default(|away| format!(", next post in {away}"));
    format!("{window} | {} posts/s, {}, {}{next}", Grouped(rate), latency(now), counts(now))
}

fn latency(metrics: &Metrics) -> String {
    if metrics.latency.count == 0 {
        return "emit to merge -".to_owned();
    }
    let (p50, p99) = (Micros(metrics.latency.p50), Micros(metrics.latency.p99));
    format!("emit to merge p50 {p50}, p99 {p99}")
}

fn counts(metrics: &Metrics) -> String {
    let Metrics { pending, acked, failed, late, bad_lines, .. } = metrics;
    let mut text = format!("{} pending, {} acked, {} failed", Grouped(*pending), Grouped(*acked), Grouped(*failed));
    for (count, what) in [(late, "late"), (bad_lines, "skipped")] {
        if *count > 0 {
            text += &format!(", {} {what}", Grouped(*count));
        }
    }
    text
}

/// Returns the last line, with the delivery statistics. With checkpoints, the `lost` counter holds posts that were
/// rolled back and are read again.
fn delivery(outcome: &Outcome, has_checkpoints: bool) -> String {
    if !has_checkpoints || outcome.books.lost == 0 {
        return outcome.to_string();
    }
    let mut outcome = outcome.clone();
    let rolled_back = Grouped(std::mem::take(&mut outcome.books.lost));
    // A run that was stopped early may not have replayed the rows that were rolled back.
    let replayed = if outcome.cause == Cause::Finished { " and replayed" } else { "" };
    format!("{outcome} ({rolled_back} rolled back{replayed})")
}

/// Returns the final output, without the delivery statistics.
fn summary(found: &Results, metrics: &Metrics, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(window) = &found.window {
        lines.extend(trend(&format!("Last window, ending {}", window.end), window, columns));
    }
    if let Some(overall) = &found.overall {
        lines.extend(trend("Over all posts", overall, columns));
    }
    let Metrics { posts, again, hashtags, late, bad_lines, .. } = metrics;
    let repeated = if *again > 0 { format!(", replayed {}", Grouped(*again)) } else { String::new() };
    lines.push(String::new());
    let (posts, hashtags) = (Grouped(posts.saturating_sub(*again)), Grouped(*hashtags));
    lines.push(format!("posts {posts}{repeated}, hashtags {hashtags}, {}", latency(metrics)));
    lines.push(format!("late hashtags {}, bad lines skipped {}", Grouped(*late), Grouped(*bad_lines)));
    lines
}

/// Renders a ranking within `columns`. The bars shrink before the hashtags do.
fn trend(title: &str, trend: &Trend, columns: usize) -> Vec<String> {
    const RANK_AND_COUNT: usize = 3 + 2 + 11 + 2;
    let most = trend.ranked.first().map_or(1, |(_, count)| *count).max(1);
    let tags = trend.ranked.iter().map(|(tag, _)| columns_at_most(tag) + 1).max().unwrap_or(0);
    let room = columns.saturating_sub(RANK_AND_COUNT + 2 + tags).min(*BARS.end());
    let rows = trend.ranked.iter().enumerate().map(|(place, (tag, count))| {
        let rank = format!("{:>3}  {:>11}  ", place + 1, Grouped(*count));
        if !BARS.contains(&room) {
            return format!("{rank}#{tag}");
        }
        let bar = "█".repeat((u128::from(*count) * room as u128 / u128::from(most)) as usize);
        // The tag comes last, because its display width is unknown for some scripts.
        format!("{rank}{bar:<room$}  #{tag}")
    });
    let none = trend.ranked.is_empty().then(|| "no hashtags".to_owned());
    [String::new(), title.to_owned()].into_iter().chain(rows).chain(none).collect()
}

/// Returns an upper bound of the display width. Letters of some scripts take two columns.
fn columns_at_most(text: &str) -> usize {
    text.chars().map(columns_of).sum()
}

fn columns_of(letter: char) -> usize {
    if letter.is_ascii() || matches!(letter, '█' | '…') { 1 } else { 2 }
}

#[cfg(test)]
mod tests {
    use squall::metrics::{ComponentSnapshot, Snapshot, UserSnapshot};
    use squall::{Delivery, DeliveryStats, Timestamp};

    use super::*;

    fn ranked(tags: &[(&str, u64)]) -> Trend {
        let ranked = tags.iter().map(|(tag, count)| ((*tag).to_owned(), *count)).collect();
        Trend { end: Timestamp::from_millis(60_000), ranked }
    }

    fn found(window: Trend) -> Results {
        Results { window: Some(window), ..Results::default() }
    }

    /// A minimal terminal emulator, which knows only the sequences that the display writes.
    struct Screen {
        lines: Vec<String>,
    }

    impl Screen {
        fn after(written: &str, columns: usize) -> Self {
            let mut screen = Self { lines: vec![String::new()] };
            let mut rest = written;
            while let Some(letter) = rest.chars().next() {
                if let Some(sequence) = rest.strip_prefix("\x1b[") {
                    let end = sequence.find(|letter: char| letter.is_ascii_alphabetic()).expect("a sequence ends");
                    screen.control(&sequence[..=end]);
                    rest = &sequence[end + 1..];
                    continue;
                }
                let line = screen.lines.last_mut().expect("the cursor is on a line");
                match letter {
                    '\n' => screen.lines.push(String::new()),
                    letter if line.chars().count() < columns => line.push(letter),
                    // Without line wrap, excess text overwrites the last column.
                    letter => {
                        line.pop();
                        line.push(letter);
                    }
                }
                rest = &rest[letter.len_utf8()..];
            }
            screen
        }

        fn control(&mut self, sequence: &str) {
            match sequence {
                "?7l" | "?7h" | "J" => {}
                up => {
                    let up: usize = up.strip_suffix('A').expect("else the cursor goes up").parse().expect("by lines");
                    let left = self.lines.len().checked_sub(up).expect("no further than the top");
                    self.lines.truncate(left);
                    self.lines.last_mut().expect("a line is left").clear();
                }
            }
        }
    }

    fn small() -> Size {
        Size { columns: 40, lines: 12 }
    }

    /// Returns a snapshot in which `show` publishes these tags.
    fn snapshot(tags: &[(&str, u64)]) -> Snapshot {
        let window = serde_json::json!({"end_us": 60_000_000, "ranked": tags}).to_string();
        let user = UserSnapshot { texts: [("window".to_owned(), window)].into(), ..UserSnapshot::default() };
        let (total, tasks, lanes, inputs) = Default::default();
        let components = vec![ComponentSnapshot {
            id: "show".into(),
            is_spout: false,
            total,
            tasks,
            lanes,
            inputs,
            senders_blocked_ns: 0,
            blocked_ns: 0,
            user,
        }];
        Snapshot { at_ns: 0, components }
    }

    fn shown(display: &mut Display<Vec<u8>>, tags: &[(&str, u64)], draining: bool) {
        let snapshot = snapshot(tags);
        display.refresh(&Progress { snapshot: &snapshot, running_for: Duration::ZERO, draining }, None).unwrap();
    }

    #[test]
    fn each_refresh_and_the_summary_replace_the_previous_output() {
        let (title, before) = ("the title".to_owned(), Metrics::default());
        let mut display = Display {
            out: Vec::new(),
            title,
            terminal: Some(small),
            drawn: 0,
            before,
            notes_shown: 0,
            announcements: Vec::new(),
        };
        display.start().unwrap();
        let screen = |display: &Display<Vec<u8>>| Screen::after(std::str::from_utf8(&display.out).unwrap(), 40).lines;
        shown(&mut display, &[("music", 30), ("news", 20), ("sport", 10)], false);
        let first = screen(&display);
        assert!(first.contains(&"0 pending, 0 acked, 0 failed".to_owned()), "{first:?}");
        assert_eq!(first[..2], ["the title", ""]);
        assert!(first[3].ends_with("#music") && first[5].ends_with("#sport"), "{first:?}");
        assert_eq!(first[first.len() - 2..], ["Press Ctrl-C to stop", ""]);
        shown(&mut display, &[("news", 31)], true);
        let second = screen(&display);
        assert!(second[3].ends_with("#news") && second.len() == first.len() - 2, "{second:?}");
        assert!(!second.concat().contains("#music") && second.contains(&"draining".to_owned()), "{second:?}");
        let outcome = Outcome {
            books: DeliveryStats::default(),
            last: Snapshot::default(),
            cause: Cause::Stopped,
            ran_for: Duration::ZERO,
            drained_in: Duration::ZERO,
            delivery: Delivery::AtLeastOnce,
        };
        display.end(&outcome, false).unwrap();
        let last = screen(&display);
        assert_eq!(last[0], "the title");
        assert!(!last.contains(&"draining".to_owned()), "{last:?}");
        assert!(last[last.len() - 2].starts_with("drained in 0.0 s: 0 emitted"), "{last:?}");
    }

    #[test]
    fn posts_that_were_rolled_back_are_not_reported_as_lost() {
        let line = |cause, has_checkpoints| {
            let (books, last) = (DeliveryStats { lost: 875, ..DeliveryStats::default() }, Snapshot::default());
            let (ran_for, drained_in) = (Duration::ZERO, Duration::ZERO);
            let outcome = Outcome { books, last, cause, ran_for, drained_in, delivery: Delivery::AtLeastOnce };
            delivery(&outcome, has_checkpoints)
        };
        assert!(line(Cause::Finished, true).ends_with(" 0 lost, 0 left (875 rolled back and replayed)"));
        assert!(line(Cause::Stopped, true).ends_with(" 0 lost, 0 left (875 rolled back)"));
        assert!(line(Cause::Finished, false).ends_with(" 875 lost, 0 left"));
    }

    #[test]
    fn a_display_is_never_higher_than_the_terminal() {
        let tags: Vec<_> = (0..50).map(|tag| (tag.to_string(), 50 - tag)).collect();
        let tags: Vec<_> = tags.iter().map(|(tag, count)| (tag.as_str(), *count)).collect();
        for lines in [5, 12, 30] {
            let size = Size { columns: 80, lines };
            let drawn = live(&found(ranked(&tags)), &Metrics::default(), 0, false, size);
            assert_eq!(drawn.len(), lines - 1, "the cursor has the last line");
        }
    }

    #[test]
    fn a_narrow_terminal_wraps_metrics_and_cuts_hashtags() {
        let metrics = Metrics { pending: 1_264, acked: 159_912, failed: 7, ..Metrics::default() };
        let trending = found(ranked(&[("southernsunset_and_more_of_it", 1_000)]));
        for columns in [24, 30, 40] {
            let size = Size { columns, lines: 24 };
            let drawn = live(&trending, &metrics, 0, false, size);
            let drawn: Vec<_> = drawn.iter().map(|line| cut(line, columns)).collect();
            assert!(drawn.iter().all(|line| line.chars().count() <= columns), "{drawn:?}");
            let words = drawn.join(" ");
            assert!(words.contains("1,264 pending, 159,912 acked, 7 failed"), "{drawn:?}");
            assert!(drawn[2].ends_with('…'), "{drawn:?}");
        }
    }

    #[test]
    fn a_narrow_terminal_shrinks_bars_before_hashtags() {
        let trending = ranked(&[("actonclimate", 1_000), ("東京", 500)]);
        let at = |columns| trend("t", &trending, columns)[2..].to_vec();
        assert_eq!(at(40), ["  1        1,000  #actonclimate", "  2          500  #東京"]);
        let wide = at(120);
        assert_eq!(wide[0], format!("  1        1,000  {}  #actonclimate", "█".repeat(32)));
        assert_eq!(wide[1], format!("  2          500  {}{}  #東京", "█".repeat(16), " ".repeat(16)));
        for columns in 33..120 {
            assert!(at(columns).iter().all(|line| line.chars().count() <= columns), "at {columns}");
        }
        assert!(at(50)[0].contains('█'), "a short bar where there is room for one");
    }
}

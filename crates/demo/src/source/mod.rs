//! The `posts` spout, which emits generated or replayed posts.

mod generated;
mod generator;
mod lines;
mod post;
mod replayed;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use squall::{Declarer, Next, Result, Spout, SpoutCollector, SpoutContext, Timestamp, WindowSpec};

use super::rows;
use super::settings::{Posts, Settings, SettingsContext as _};
use generated::Generated;
#[cfg(test)]
pub use lines::Ready;
pub use lines::{Input, OpenError};
use replayed::Replayed;
pub use replayed::{BAD_LINES, NEXT_POST, NOTES, READ_FAILED};

/// The input that all instances of a spout read from, once it is open.
type Shared = Arc<Mutex<Option<Input>>>;

/// The spout: posts that are made up or read, as the settings say.
pub struct Source {
    input: Shared,
    open: Option<Open>,
}

enum Open {
    Generated(Generated),
    Replayed(Replayed),
}

impl Source {
    /// A spout that reads, if it is to read, from this input, and opens it if it isn't open.
    pub const fn new(input: Shared) -> Self {
        Self { input, open: None }
    }

    fn input(&self, settings: &Settings) -> Result<Option<Input>, OpenError> {
        let Posts::Read { path, .. } = &settings.posts else { return Ok(None) };
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        if input.is_none() {
            *input = Some(Input::open(path)?);
        }
        Ok(input.clone())
    }
}

impl Spout for Source {
    /// [`squall::Replay`] knows which post is which.
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<rows::Post>();
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let settings = context.settings()?;
        let slides = Slides::new(settings.window()?);
        self.open = Some(match (&settings.posts, self.input(&settings)?) {
            (Posts::Read { speed, .. }, Some(input)) => {
                Open::Replayed(Replayed::new(input, *speed, settings.end, slides, context))
            }
            (Posts::MadeUp { seed, rate }, _) => {
                Open::Generated(Generated::new(*seed, *rate, settings.end, slides, context))
            }
            (Posts::Read { .. }, None) => unreachable!("the input of posts that are read was opened"),
        });
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        match self.open.as_mut().expect("`open` comes first") {
            Open::Generated(generated) => Ok(generated.next(out)),
            Open::Replayed(replayed) => Ok(replayed.next(out)),
        }
    }
}

/// How long a spout may wait before it looks at the time again.
const LOOK: Duration = Duration::from_millis(100);

/// Follows event time from one slide of the window to the next. A watermark has to go out only where one ends.
struct Slides {
    window: WindowSpec,
    end: Option<Timestamp>,
}

impl Slides {
    fn new(window: WindowSpec) -> Self {
        Self { window, end: None }
    }

    /// Whether event time has come to another slide.
    fn crosses(&mut self, at: Timestamp) -> bool {
        let (before, end) = (self.end, Some(self.window.end_of(at)));
        self.end = before.max(end);
        before.is_some() && before < end
    }

    /// The watermark that closes the last window.
    fn last(&self) -> Option<Timestamp> {
        self.end.map(|end| end + Duration::from_micros(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slide_is_crossed_once_and_never_back() {
        let second = Duration::from_secs(1);
        let mut slides = Slides::new(WindowSpec::new(60 * second, second).unwrap());
        let crossed = [500, 1_000, 1_001, 2_000, 900, 2_001, 9_000, 8_500, 9_000];
        let crossed = crossed.map(|millis| slides.crosses(Timestamp::from_millis(millis)));
        assert_eq!(crossed, [false, false, true, false, false, true, true, false, false]);
        assert_eq!(slides.last(), Some(Timestamp::from_micros(9_000_001)));
    }
}

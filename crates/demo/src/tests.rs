//! Compares the topology's results with a naive computation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use squall::testing::BoltHarness;
use squall::{Bolt, Checkpoints, Collector, Delivery, Outcome, Runner, Timestamp, Tuple};
use squall_sql::hashtags;

use super::count::Count;
use super::merge::Merge;
use super::metrics::Metrics;
use super::results::Results;
use super::rows::{Partial, Tagged};
use super::settings::{Posts, Settings};
use super::show::{Show, Trend};
use super::topology::{Shape, trending};

const SECOND: Duration = Duration::from_secs(1);
const TOP: usize = 3;
const WINDOW_SECONDS: i64 = 60;
const SLIDE_SECONDS: i64 = 1;

/// Test posts, each with its time in seconds after the epoch.
type Written<'a> = &'a [(i64, &'a str)];

fn run(posts: Written<'_>, parallelism: u32, delivery: Delivery) -> (Vec<Trend>, Outcome) {
    run_breaking(posts, parallelism, delivery, None)
}

fn run_breaking(
    posts: Written<'_>,
    parallelism: u32,
    delivery: Delivery,
    panic_every: Option<NonZeroU64>,
) -> (Vec<Trend>, Outcome) {
    let mut lines = String::new();
    for (second, text) in posts {
        let at = Timestamp::from_millis(second * 1_000);
        writeln!(lines, "{}", serde_json::json!({"created_at": at.to_string(), "text": text})).unwrap();
    }
    run_input(&lines, Shape { parallelism, delivery }, panic_every)
}

fn run_input(input: &str, shape: Shape, panic_every: Option<NonZeroU64>) -> (Vec<Trend>, Outcome) {
    // The name is also a valid glob pattern and implies another format.
    let file = tempfile::Builder::new().suffix("[1].csv").tempfile().unwrap();
    std::fs::write(file.path(), input).unwrap();
    let (window, slide) = (Duration::from_secs(WINDOW_SECONDS as u64), Duration::from_secs(SLIDE_SECONDS as u64));
    let posts = Posts::Read { path: file.path().into(), speed: None };
    let mut settings = Settings::new(posts, window, slide, TOP).unwrap();
    settings.panic_every = panic_every;
    let found = Arc::new(Mutex::new(Vec::new()));
    let mut topology = trending(&settings, shape);
    let into = found.clone();
    topology.bolt("collect", move || Collect(into.clone())).shuffle("merge");
    let runner = Runner::new(topology.build().unwrap()).without_signals();
    let outcome = runner.run_for(Duration::from_secs(60)).run().unwrap();
    let trends: Vec<Trend> = found.lock().clone();
    // The published trends are the last ones.
    let (window, overall) = Show::shown(&outcome.last.component(Show::NAME).unwrap().user.texts);
    assert_eq!((window.as_ref(), overall.as_ref()), (trends.iter().rev().nth(1), trends.last()));
    (trends, outcome)
}

/// Collects all trends.
struct Collect(Arc<Mutex<Vec<Trend>>>);

impl Bolt for Collect {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        self.0.lock().push(Trend::of(tuple.read()?));
        Ok(())
    }
}

fn top(counts: BTreeMap<String, u64>) -> Vec<(String, u64)> {
    let mut ranked: Vec<_> = counts.into_iter().collect();
    ranked.sort_by(|one, other| other.1.cmp(&one.1).then_with(|| one.0.cmp(&other.0)));
    ranked.truncate(TOP);
    ranked
}

fn counted<'a>(posts: impl IntoIterator<Item = &'a (i64, &'a str)>) -> Vec<(String, u64)> {
    let mut counts = BTreeMap::new();
    for tag in posts.into_iter().flat_map(|(_, text)| hashtags(text)) {
        *counts.entry(tag.into_owned()).or_default() += 1;
    }
    top(counts)
}

/// Computes the ranking of the whole input, and of each non-empty window up to the first one that contains the last
/// post.
fn naive(posts: Written<'_>) -> Vec<Trend> {
    let (first, last) = (posts[0].0, posts[posts.len() - 1].0);
    let windows = (first..=last).filter_map(|end| {
        let ranked = counted(posts.iter().filter(|(at, _)| (end - WINDOW_SECONDS + 1..=end).contains(at)));
        (!ranked.is_empty()).then(|| Trend { end: Timestamp::from_millis(end * 1_000), ranked })
    });
    windows.chain([Trend { end: Timestamp::MAX, ranked: counted(posts) }]).collect()
}

#[test]
fn every_window_matches_a_naive_computation() {
    let texts = ["#a", "#A #b", "no tag", "#b #c #d", "#a#b", "#e", "#ü", "#Ü #a #a"];
    let gaps = [0, 0, 1, 1, 3, 20, 59, 60, 61, 400];
    let mut posts = Vec::new();
    let mut second = 1_400_000_000;
    for number in 0..200usize {
        second += gaps[(number * 7 + number / 11) % gaps.len()];
        posts.push((second, texts[(number * 5 + number / 7) % texts.len()]));
    }
    for parallelism in [1, 3] {
        let (trends, outcome) = run(&posts, parallelism, Delivery::AtLeastOnce);
        assert_eq!(trends, naive(&posts));
        assert_eq!((outcome.books.emitted, outcome.books.acked, outcome.books.left), (200, 200, 0));
    }
}

#[test]
fn windows_are_right_however_far_posts_run_ahead_of_the_watermark() {
    let posts: Vec<_> = (0..1_500).map(|second| (second, ["#a", "#b", "#c"][second as usize % 3])).collect();
    for delivery in [Delivery::AtLeastOnce, Delivery::AtMostOnce] {
        let (trends, outcome) = run(&posts, 2, delivery);
        assert_eq!(trends, naive(&posts));
        assert_eq!(outcome.last.component("count").unwrap().user.counters["late"], 0);
    }
}

#[test]
fn at_most_once_gives_the_same_results_and_tracks_nothing() {
    let posts = [(10, "#a"), (11, "#b"), (11, "#b"), (90, "#c")];
    let (trends, outcome) = run(&posts, 2, Delivery::AtMostOnce);
    assert_eq!(trends, naive(&posts));
    assert_eq!((outcome.books.emitted, outcome.books.acked), (4, 0));
}

#[test]
fn a_bolt_that_panics_over_and_over_loses_no_post_and_counts_none_twice() {
    let posts: Vec<_> = (0..300).map(|second| (second, ["#a", "#b #a", "#c"][second as usize % 3])).collect();
    let (trends, outcome) = run_breaking(&posts, 2, Delivery::AtLeastOnce, NonZeroU64::new(40));
    assert_eq!(trends.last(), naive(&posts).last(), "over all");
    let books = outcome.books;
    assert_eq!((books.acked, books.given_up, books.left), (300, 0, 0));
    assert!(books.failed >= 3, "{books:?}");
    assert_eq!(books.emitted, 300 + books.failed, "each that failed was emitted again");
    let Metrics { posts, again, .. } = Metrics::of(&outcome.last);
    assert_eq!((posts - again, again), (300, books.failed));
}

/// Panics twice, at fixed numbers of rows seen over all generations.
struct Crash(Arc<AtomicU64>);

impl Bolt for Crash {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        let seen = self.0.fetch_add(1, Ordering::Relaxed);
        assert!(![150, 400].contains(&seen), "a crash that the test injects");
        Ok(())
    }
}

#[test]
fn with_checkpoints_crashes_change_no_count() {
    let posts: Vec<_> = (0..500).map(|second| (second, ["#a", "#b #a", "#c"][second as usize % 3])).collect();
    let line = |(second, text): &(i64, &str)| {
        format!(
            "{}\n",
            serde_json::json!({"created_at": Timestamp::from_millis(second * 1_000).to_string(), "text": text})
        )
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("bad\n{}", posts.iter().map(line).collect::<String>())).unwrap();
    // At this speed, checkpoints fall in the middle of the file's batches.
    let input = Posts::Read { path: file.path().into(), speed: Some(500.0) };
    let mut settings = Settings::new(input, 60 * SECOND, SECOND, TOP).unwrap();
    settings.checkpoints = true;
    let mut topology = trending(&settings, Shape { parallelism: 2, delivery: Delivery::AtLeastOnce });
    topology.checkpoints(Checkpoints::new(Duration::from_millis(20)));
    let seen = Arc::new(AtomicU64::new(0));
    topology.bolt("crash", move || Crash(seen.clone())).shuffle("posts");
    let outcome = Runner::new(topology.build().unwrap()).without_signals().run().unwrap();
    assert!(outcome.is_success(), "{}", outcome.report());

    let (results, metrics) = (Results::of(&outcome.last), Metrics::of(&outcome.last));
    let mut expected = naive(&posts);
    assert_eq!((results.overall, results.window), (expected.pop(), expected.pop()));
    assert_eq!((metrics.posts - metrics.again, metrics.hashtags, metrics.late, metrics.bad_lines), (500, 667, 0, 1));
    assert_eq!(results.notes.len(), 1);
}

#[test]
fn posts_centuries_apart_have_no_empty_windows_between_them() {
    let posts = [(-62_000_000_000, "#a"), (0, "#b"), (1_500_000_000, "#c")];
    let (trends, _) = run(&posts, 2, Delivery::AtLeastOnce);
    let ends: Vec<_> = trends.iter().map(|trend| trend.end.millis() / 1_000).collect();
    let windows = |from: i64| from..from + WINDOW_SECONDS;
    let mut expected: Vec<_> = windows(posts[0].0).chain(windows(0)).chain([posts[2].0]).collect();
    expected.push(Timestamp::MAX.millis() / 1_000);
    assert_eq!(ends, expected);
}

#[test]
fn a_post_out_of_order_counts_in_its_open_windows_and_overall() {
    let settings = Settings::new(Posts::MadeUp { seed: 1, rate: None }, 60 * SECOND, SECOND, TOP).unwrap();
    let (key, value) = settings.entry();
    let mut count = BoltHarness::new(Count::new).input(["tag", "at", "emitted"]).keyed(["tag"]).config(key, value);
    count.prepare().unwrap();
    let at = |second: i64| Timestamp::from_millis(second * 1_000);
    count.watermark(at(1_100));
    count.execute(Tagged { tag: "within", at: at(1_050), emitted: at(0) });
    count.execute(Tagged { tag: "too_late", at: at(1_000), emitted: at(0) });
    assert_eq!(count.metrics().counters["late"], 1);

    let posts = [(1_000, "#a"), (1_100, "#a"), (1_050, "#within"), (1_000, "#too_late"), (1_101, "#a")];
    let (trends, _) = run(&posts, 1, Delivery::AtMostOnce);
    assert_eq!(trends[trends.len() - 2].ranked, [("a".into(), 2), ("within".into(), 1)]);
    assert_eq!(trends[trends.len() - 1].ranked, counted(&posts));
}

/// Returns the overall ranking as text, with the metrics and the notes.
fn overall(input: &str) -> (String, Metrics, Vec<String>) {
    let (trends, outcome) = run_input(input, Shape { parallelism: 2, delivery: Delivery::AtLeastOnce }, None);
    let ranked: Vec<_> = trends.last().unwrap().ranked.iter().map(|(tag, count)| format!("{tag}={count}")).collect();
    (ranked.join(" "), Metrics::of(&outcome.last), Results::of(&outcome.last).notes)
}

#[test]
fn files_saved_by_common_editors_are_read() {
    let first = r##"{"created_at": "2024-05-06T07:08:09Z", "text": "#tea #scone"}"##;
    let second = r##"{"created_at": "2024-05-06 09:08:10+0200", "text": "more #Tea"}"##;
    for input in [
        format!("{first}\r{second}\r"),
        format!("\u{FEFF}{first}\r\n\r\n{second}"),
        format!("[\n  {},\n  {second}\n]\n", first.replace(", ", ",\n    ")),
    ] {
        let (ranking, metrics, notes) = overall(&input);
        assert_eq!((ranking.as_str(), metrics.posts, notes), ("tea=2 scone=1", 2, vec![]), "{input:?}");
    }
}

#[test]
fn twitter_mastodon_and_jetstream_files_are_read_and_their_other_events_ignored() {
    let twitter = r##"
        {"created_at": "Mon May 06 07:08:09 +0000 2024", "text": "#te…", "extended_tweet": {"full_text": "#tea #scone"}}
        {"delete": {"status": {"id": 1}}}
        {"limit": {"track": 12}}
        {"created_at": "Mon May 06 07:08:10 +0000 2024", "full_text": "RT #t…", "retweeted_status": {"full_text": "#Tea"}}"##;
    let mastodon = r##"
        {"created_at": "2024-05-06T07:08:09.000Z", "reblog": null, "content": "<p>it&#39;s<br><a href=\"/tags/#x\">#<span>tea</span></a></p><p>#scone <a><span>https://</span><span>x/#no</span></a></p>"}
        {"created_at": "2024-05-06T07:08:10.000Z", "content": "", "reblog": {"content": "<a>#<span>Tea</span></a>"}}"##;
    let jetstream = r##"
        {"time_us": 1714979289000000, "kind": "commit", "commit": {"operation": "create", "collection": "app.bsky.feed.post", "record": {"createdAt": "soon", "text": "#tea #scone"}}}
        {"time_us": 1714979289000001, "kind": "commit", "commit": {"operation": "delete", "collection": "app.bsky.feed.post"}}
        {"time_us": 1714979289000002, "kind": "commit", "commit": {"operation": "create", "collection": "org.example.chat", "record": {"text": "#no"}}}
        {"time_us": 1714979289000003, "kind": "identity", "identity": {}}
        {"payload": {"seq": 5, "time": "2024-05-06T07:08:10Z", "operation": "create", "collection": "app.bsky.feed.post", "record": {"text": "#Tea"}}}"##;
    for input in [twitter, mastodon, jetstream] {
        let (ranking, metrics, notes) = overall(input);
        assert_eq!((ranking.as_str(), metrics.posts, notes), ("tea=2 scone=1", 2, vec![]), "{input}");
    }
}

#[test]
fn a_post_from_the_future_makes_no_other_post_late() {
    let post = |at: &str, tag: &str| format!("{}\n", serde_json::json!({"created_at": at, "text": tag}));
    let posts = |seconds: std::ops::Range<i64>| -> String {
        seconds
            .map(|second| post(&Timestamp::from_millis(1_700_000_000_000 + second * 10).to_string(), "#now"))
            .collect()
    };
    let (ranking, metrics, notes) =
        overall(&(posts(0..1_000) + &post("2126-01-01T00:00:00Z", "#then") + &posts(1_000..20_000)));
    assert_eq!((ranking.as_str(), metrics.late, metrics.bad_lines), ("now=20000", 0, 1));
    assert_eq!(notes, ["a post dated 2126-01-01T00:00:00Z was skipped: it is in the future"]);
}

#[test]
fn an_input_without_posts_has_no_windows() {
    let (trends, outcome) = run(&[], 2, Delivery::AtLeastOnce);
    assert_eq!(trends, [Trend { end: Timestamp::MAX, ranked: Vec::new() }]);
    assert_eq!(outcome.books.emitted, 0);
}

#[test]
fn metrics_include_the_latency_from_emission_to_merge() {
    let posts = Posts::MadeUp { seed: 1, rate: None };
    let second = Duration::from_secs(1);
    let (key, value) = Settings::new(posts, second, second, TOP).unwrap().entry();
    let mut merge =
        BoltHarness::new(Merge::default).input(["end", "counts", "emitted"]).keyed(["end"]).config(key, value);
    merge.prepare().unwrap();
    for millis in 1..=100 {
        let emitted = Some(merge.now());
        merge.advance(Duration::from_millis(millis));
        merge.execute(Partial { end: merge.now(), counts: BTreeMap::new(), emitted });
        merge.execute(Partial { end: merge.now(), counts: BTreeMap::new(), emitted: None });
    }
    let latency = merge.metrics().histograms[Merge::LATENCY];
    let near = |value: u64, expected: u64| value.abs_diff(expected) <= expected / 50;
    assert_eq!(latency.count, 100, "a task that has counted nothing has no say");
    assert!(near(latency.p50, 50_000) && near(latency.p99, 99_000), "{latency:?}");
}

//! Rotations that compress the files which a source has read.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::ops::Range;

use super::support::Scratch;

fn lines(range: Range<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    flate2::read::GzEncoder::new(text.as_bytes(), flate2::Compression::fast()).read_to_end(&mut bytes).unwrap();
    bytes
}

/// Replaces a file with its archive.
fn compress(scratch: &Scratch, name: &str, archive: &str) {
    scratch.write(archive, gzip(&scratch.read(name)));
    fs::remove_file(scratch.path(name)).unwrap();
}

/// Delivers a new file with the next line, and waits for it. The source has then had a turn for each earlier file.
fn expect_only(scratch: &Scratch, count: u32) {
    scratch.write(&format!("in/log.z{count}"), lines(count..count + 1));
    scratch.expect(&lines(0..count + 1));
}

#[test]
fn an_archive_of_a_followed_file_repeats_nothing() {
    let scratch = Scratch::new();
    scratch.write("in/log", lines(0..100));
    let run = scratch.copy("in/log*", true);
    scratch.expect(&lines(0..100));

    // The original is still open.
    scratch.rename("in/log", "in/log.1");
    scratch.write("in/log", "");
    compress(&scratch, "in/log.1", "in/log.1.gz");
    expect_only(&scratch, 100);
    scratch.append("in/log", &lines(101..2_000));
    scratch.expect(&lines(0..2_000));

    // The source has left the original, and sees the archive while it is being written.
    scratch.rename("in/log.1.gz", "in/log.2.gz");
    scratch.rename("in/log", "in/log.1");
    scratch.write("in/log", lines(2_000..2_001));
    scratch.expect(&lines(0..2_001));
    let archive = gzip(&scratch.read("in/log.1"));
    let mut writer = File::create(scratch.path("in/log.1.gz")).unwrap();
    for (piece, count) in archive.chunks(archive.len() / 2 + 1).zip(2_001..) {
        writer.write_all(piece).unwrap();
        expect_only(&scratch, count);
    }
    fs::remove_file(scratch.path("in/log.1")).unwrap();
    expect_only(&scratch, 2_003);
    run.stop();

    let run = scratch.copy("in/log*", true);
    expect_only(&scratch, 2_004);
    run.stop();
    assert_eq!(scratch.read("out"), lines(0..2_005));
}

#[test]
fn an_archive_that_is_made_between_two_runs_gives_only_its_unread_records() {
    for (follow, count) in [(false, 3), (false, 1_000), (true, 1_000)] {
        let scratch = Scratch::new();
        scratch.write("in/log", lines(0..count));
        scratch.copy("in/log*", false).finish();

        scratch.append("in/log", &lines(count..count + 2));
        scratch.write("in/log.1.zst", zstd::encode_all(scratch.read("in/log").as_bytes(), 1).unwrap());
        fs::remove_file(scratch.path("in/log")).unwrap();

        let run = scratch.copy("in/log*", follow);
        scratch.expect(&lines(0..count + 2));
        if follow {
            run.stop();
        } else {
            run.finish();
        }
        assert_eq!(scratch.read("out"), lines(0..count + 2));
    }
}

#[test]
fn an_archive_with_the_same_first_lines_is_read_in_full() {
    let scratch = Scratch::new();
    let first = lines(0..1_000);
    let other = lines(0..900) + &lines(5_000..5_200);
    scratch.write("in/a", &first);
    let run = scratch.copy("in/*", true);
    scratch.expect(&first);

    scratch.write("in/b.gz", gzip(&other));
    scratch.expect(&(first + &other));
    run.stop();
}

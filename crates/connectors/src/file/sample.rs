//! Infers the options of a file source from the files that it will read.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use glob::Pattern;
use squall_formats::{Disorder, Format, Hints, Sample, Survey};

use super::listing;

/// The number of files among which one with records is looked for.
const MAX_CANDIDATES: usize = 8;
/// The bytes that opening a file counts for, so that a limit also bounds the number of files.
const FILE_BYTES: u64 = 16 << 10;
/// The note of a sample that does not cover its input.
pub const PARTIAL_NOTE: &str = "the fields are inferred from the start of the input; the rest may differ";

/// The result of [`survey`].
#[derive(Debug)]
pub struct Surveyed {
    /// The source's `path`.
    pub source: String,
    /// The inferred options.
    pub sample: Sample,
    /// The inference, which can be continued.
    pub survey: Survey,
    files: Vec<String>,
}

/// Infers the options of a source that reads a file, a folder or a pattern. Returns the source's `path` with them,
/// which is a pattern if a folder has only subfolders or holds files of several kinds. It reads up to 256 MiB.
///
/// # Errors
/// Returns the cause if no file matches, or if the first one that is not empty cannot be understood.
pub fn sample(path: &str) -> Result<(String, Sample), String> {
    let Surveyed { source, mut sample, files, .. } = survey(path, &Hints::default(), &|bytes| bytes < 256 << 20)?;
    sample.disorder = Disorder::of_files(&sample.options, &files);
    Ok((source, sample))
}

/// Like [`sample`], but reads only the first 1 MiB, so the disorder may be unknown or incomplete.
///
/// # Errors
/// Fails as [`sample`] does.
pub fn sample_fields(path: &str) -> Result<(String, Sample), String> {
    survey(path, &Hints::default(), &|bytes| bytes < 1 << 20).map(|it| (it.source, it.sample))
}

/// Like [`sample_fields`], but reads on while `proceed` accepts the number of bytes read so far.
///
/// # Errors
/// Fails as [`sample`] does, or if a hint is invalid.
pub fn survey(path: &str, hints: &Hints, proceed: &dyn Fn(u64) -> bool) -> Result<Surveyed, String> {
    let (source, mut notes) =
        if Path::new(path).is_dir() { select(path, hints)? } else { (path.to_owned(), Vec::new()) };
    let is_empty = |file: &String| std::fs::metadata(file).is_ok_and(|it| it.len() == 0);
    let mut files = listing::list(&source)?;
    files.sort_by_cached_key(is_empty);
    let Some(first) = files.first() else { return Err(listing::no_match(path)) };

    // A file that has only a header says little about the layout.
    let has_records = |file| open(file, hints).ok().filter(|survey| !survey.is_empty()).map(|survey| (file, survey));
    let (model, mut survey) = match files.iter().take(MAX_CANDIDATES).map(String::as_str).find_map(has_records) {
        Some(found) => found,
        None => (first.as_str(), open(first, hints)?),
    };

    // The folders that `path` spells out are the same for all files.
    let fixed = path.split('/').filter(|it| !matches!(*it, "" | ".")).take_while(|it| !listing::is_pattern(it)).count();
    for file in &files {
        survey.add_folders(file.trim_start_matches('/').splitn(fixed + 1, '/').nth(fixed).unwrap_or_default());
    }

    let mut is_complete = true;
    let skips_model = survey.covers_first_input();
    for (file, number) in files.iter().filter(|file| !(is_empty(file) || (skips_model && *file == model))).zip(0..) {
        match add(&mut survey, file, hints, &|bytes| proceed(bytes + number * FILE_BYTES)) {
            Ok(true) => {}
            Ok(false) => {
                notes.push(PARTIAL_NOTE.to_owned());
                is_complete = false;
                break;
            }
            Err(cause) => notes.extend((notes.len() < MAX_CANDIDATES).then_some(cause)),
        }
    }

    let mut sample = survey.sample().map_err(|error| error.to_string())?;
    // The other files may have data in those rows.
    if let Some(rows) = sample.options.skip_rows_after_header
        && hints.options.skip_rows_after_header.is_none()
        && files.len() > 1
    {
        return Err(format!(
            "{model} seems to have units below its header; set `skip_rows_after_header` to {rows} if all files have \
             them, or to 0 to read them as data"
        ));
    }

    sample.is_complete = is_complete;
    sample.disorder.take_if(|_| files.len() > 1);
    sample.notes.extend(notes);
    Ok(Surveyed { source, sample, survey, files })
}

/// Adds a file to a survey. Returns `false` if `proceed` stops that.
fn add(survey: &mut Survey, path: &str, hints: &Hints, proceed: &dyn Fn(u64) -> bool) -> Result<bool, String> {
    if survey.has_schema() {
        if !proceed(0) {
            return Ok(false);
        }
        survey.merge_schema(open(path, hints)?, path);
    } else if survey.needs_records() {
        return survey.read(open_file(path)?, path, proceed).map_err(|error| error.to_string());
    }
    Ok(true)
}

/// Returns the extension that names a file's format, which is `csv` for `a.csv.2.gz`, and that format.
fn data_extension(file: &str) -> Option<(&str, Format)> {
    let is_suffix =
        |part: &&str| matches!(*part, "gz" | "zst") || part.bytes().all(|it| it.is_ascii_digit() || it == b'-');
    let (_, extensions) = file.rsplit('/').next()?.split_once('.')?;
    let extension = extensions.rsplit('.').find(|part| !is_suffix(part))?;
    let extension = extension.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
    Some((extension, Format::of_path(Path::new(&format!("a.{extension}")))?))
}

/// Returns a `path` that selects the data files of a folder, and a note if it leaves files out.
fn select(folder: &str, hints: &Hints) -> Result<(String, Vec<String>), String> {
    let format = |file: &String| data_extension(file).map(|(_, format)| format);
    let escaped = Pattern::escape(folder.trim_end_matches('/'));
    let nested = listing::list(&format!("{escaped}/**/*"))?;
    let top = listing::list(folder)?;

    let is_partition = |file: &String| file.contains('=') && format(file).is_some();
    let is_nested = top.is_empty() || (top.iter().all(|it| format(it).is_none()) && nested.iter().any(is_partition));
    let pattern = if is_nested { format!("{escaped}/**/*") } else { format!("{escaped}/*") };
    let mut source = if is_nested { pattern.clone() } else { folder.to_owned() };
    let mut files = if is_nested { nested.clone() } else { top };

    let count = |wanted: Format| files.iter().filter(|file| format(file) == Some(wanted)).count();
    let formats = [Format::Avro, Format::Csv, Format::Json, Format::Parquet].into_iter().filter(|it| count(*it) > 0);
    let chosen = formats.max_by_key(|it| (hints.options.format == Some(*it), count(*it)));
    if chosen.is_some_and(|it| count(it) < files.len()) {
        files.retain(|file| format(file) == chosen);
        source = exact_pattern(&pattern, &files).ok_or_else(|| {
            format!("{folder} has files of several kinds; select some with a pattern such as '*.csv'")
        })?;
    }

    let left_out = nested.iter().find(|file| files.binary_search(file).is_err());
    let share = format!("{} of the {}", files.len(), nested.len());
    let note = left_out.map(|file| format!("`path` selects {share} files below {folder}, and not {file}"));
    Ok((source, note.into_iter().collect()))
}

/// Extends a pattern that ends with `*` so that it lists exactly `files`. Patterns have no alternatives.
fn exact_pattern(pattern: &str, files: &[String]) -> Option<String> {
    let (extension, _) = data_extension(files.first()?)?;
    let endings = String::from_iter(BTreeSet::from_iter(files.iter().filter_map(|file| file.chars().last())));
    let start = extension.get(..2)?;

    let suffixes =
        [format!(".{extension}"), format!(".{extension}*"), format!(".{start}*[{endings}]"), format!("[{endings}]")];
    let mut patterns = suffixes.into_iter().map(|suffix| format!("{pattern}{suffix}"));
    patterns.find(|pattern| listing::list(pattern).is_ok_and(|listed| listed == files))
}

fn open_file(path: &str) -> Result<File, String> {
    File::open(path).map_err(|error| format!("cannot read {path}: {error}"))
}

fn open(path: &str, hints: &Hints) -> Result<Survey, String> {
    let mut magic = [0; 5];
    let has_magic = open_file(path)?.read_exact(&mut magic).is_ok() && magic == *b"PAR1\x15";
    if has_magic || hints.options.format.or(Format::of_path(Path::new(path))) == Some(Format::Parquet) {
        return Ok(Survey::of_schema(sample_parquet(path)?, hints));
    }
    Survey::new(open_file(path)?, path, hints).map_err(|error| error.to_string())
}

#[cfg(not(feature = "s3"))]
fn sample_parquet(path: &str) -> Result<Sample, String> {
    Err(format!(
        "{path} is a Parquet file, and this build cannot read Parquet; build with the feature `s3`, which \
         `cargo install --locked --path crates/cli` includes"
    ))
}

#[cfg(feature = "s3")]
fn sample_parquet(path: &str) -> Result<Sample, String> {
    use parquet::file::reader::{FileReader as _, SerializedFileReader};

    let file = open_file(path)?;
    // The library panics on some damaged files.
    let columns = std::panic::catch_unwind(|| {
        let reader = SerializedFileReader::new(file).map_err(|error| error.to_string())?;
        let columns = reader.metadata().file_metadata().schema().get_fields().iter();
        Ok(columns
            .map(|column| {
                (column.name().to_owned(), crate::parquet::column_type(column).map(squall_formats::FieldType::of))
            })
            .collect::<Vec<_>>())
    });
    let columns = columns.unwrap_or_else(|_| Err("the file is damaged".to_owned()));
    let columns = columns.map_err(|cause: String| format!("cannot read {path} as Parquet: {cause}"))?;
    let supported: Vec<_> = columns.iter().filter_map(|(name, kind)| Some((name.clone(), (*kind)?))).collect();
    let mut sample = Sample::of_columns(Format::Parquet, &supported);
    let unsupported = columns.iter().filter(|(_, kind)| kind.is_none());
    sample
        .notes
        .extend(unsupported.map(|(name, _)| format!("the column {name:?} is an INTERVAL, which cannot be read")));
    Ok(sample)
}

//! Infers the options of a file source from the files that it will read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use glob::Pattern;
use squall_formats::{Disorder, Format, Sample, infer};

use super::listing;

/// The number of files of a folder or a pattern that are sampled.
const MAX_FILES: usize = 8;

/// Infers the options of a source that reads a file, a folder or a pattern. Returns the source's `path` with them,
/// which is a pattern if a folder has only subfolders or holds files of several kinds.
///
/// # Errors
/// Returns the cause if no file matches, or if the first one that is not empty cannot be understood.
pub fn sample(path: &str) -> Result<(String, Sample), String> {
    let (source, mut sample, files) = sample_files(path)?;
    sample.disorder = Disorder::of_files(&sample.options, &files);
    Ok((source, sample))
}

/// Like [`sample`], but reads only the start of each file, so the disorder may be unknown or incomplete.
///
/// # Errors
/// Fails as [`sample`] does.
pub fn sample_fields(path: &str) -> Result<(String, Sample), String> {
    sample_files(path).map(|(source, sample, _)| (source, sample))
}

/// Returns the source's `path`, the merged sample and all files.
fn sample_files(path: &str) -> Result<(String, Sample, Vec<String>), String> {
    let (source, notes) = if Path::new(path).is_dir() { select(path)? } else { (path.to_owned(), Vec::new()) };
    let mut files = listing::list(&source)?;
    files.sort_by_key(|file| std::fs::metadata(file).is_ok_and(|it| it.len() == 0));
    let Some((first, others)) = files.split_first() else { return Err(listing::no_match(path)) };
    let mut sample = sample_file(first)?;
    for file in others.iter().take(MAX_FILES - 1).filter(|file| std::fs::metadata(file).is_ok_and(|it| it.len() > 0)) {
        match sample_file(file) {
            Ok(other) => sample.merge(other, file),
            Err(cause) => sample.notes.push(cause),
        }
    }
    if files.len() > MAX_FILES {
        sample.notes.push(format!("only the first {MAX_FILES} of {} files were sampled", files.len()));
    }
    sample.notes.extend(notes);
    Ok((source, sample, files))
}

/// Returns a `path` that selects the data files of a folder, and a note if it leaves files out.
fn select(folder: &str) -> Result<(String, Vec<String>), String> {
    let escaped = Pattern::escape(folder.trim_end_matches('/'));
    let (mut source, mut pattern, mut files) = (folder.to_owned(), format!("{escaped}/*"), listing::list(folder)?);
    let nested = listing::list(&format!("{escaped}/**/*"))?;
    let total = nested.len();
    if files.is_empty() {
        pattern = format!("{escaped}/**/*");
        (source, files) = (pattern.clone(), nested);
    }
    let format = |file: &String| Format::of_path(Path::new(file));
    let mut count = files.len();
    if files.iter().any(|file| Some(format(file)) != files.first().map(format)) {
        let mut extensions = BTreeMap::<&str, usize>::new();
        for file in files.iter().filter(|file| format(file).is_some()) {
            *extensions.entry(file.rsplit('.').next().unwrap_or_default()).or_default() += 1;
        }
        if let Some((extension, most)) = extensions.into_iter().max_by_key(|(_, count)| *count) {
            (source, count) = (format!("{pattern}.{extension}"), most);
        }
    }
    let note = (count < total).then(|| format!("`path` selects {count} of the {total} files below {folder}"));
    Ok((source, note.into_iter().collect()))
}

fn sample_file(path: &str) -> Result<Sample, String> {
    let mut magic = [0; 5];
    let has_magic = File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"PAR1\x15";
    if has_magic || Format::of_path(Path::new(path)) == Some(Format::Parquet) {
        return sample_parquet(path);
    }
    infer(Path::new(path)).map_err(|error| error.to_string())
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

    let file = File::open(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    // The library panics on some damaged files.
    let columns = std::panic::catch_unwind(|| {
        let reader = SerializedFileReader::new(file).map_err(|error| error.to_string())?;
        let columns = reader.metadata().file_metadata().schema().get_fields().iter();
        Ok(columns.map(|column| (column.name().to_owned(), parquet_type(column))).collect::<Vec<_>>())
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

/// Returns the field type that holds every value of a top-level column, or `None` if it cannot be read.
#[cfg(feature = "s3")]
fn parquet_type(column: &parquet::schema::types::Type) -> Option<squall_formats::FieldType> {
    use parquet::basic::{ConvertedType as Converted, LogicalType as Logical, Repetition, Type as Physical};
    use squall_formats::FieldType;

    let info = column.get_basic_info();
    if column.is_group() || (info.has_repetition() && info.repetition() == Repetition::REPEATED) {
        return Some(FieldType::Json);
    }
    Some(match (info.converted_type(), info.logical_type_ref(), column.get_physical_type()) {
        (Converted::INTERVAL, ..) => return None,
        (Converted::DECIMAL, ..) if column.get_precision() <= 38 => {
            FieldType::Decimal { precision: column.get_precision() as u8, scale: column.get_scale() as u8 }
        }
        (Converted::DATE, ..) => FieldType::Date,
        (
            Converted::DECIMAL | Converted::UTF8 | Converted::ENUM | Converted::TIME_MILLIS | Converted::TIME_MICROS,
            ..,
        )
        | (_, Some(Logical::Uuid | Logical::Time(_)), _) => FieldType::Text,
        (Converted::TIMESTAMP_MILLIS | Converted::TIMESTAMP_MICROS, ..)
        | (_, Some(Logical::Timestamp(_)), _)
        | (.., Physical::INT96) => FieldType::Timestamp,
        (Converted::JSON, ..) => FieldType::Json,
        (_, Some(Logical::Float16), _) | (.., Physical::FLOAT | Physical::DOUBLE) => FieldType::Float,
        (.., Physical::BOOLEAN) => FieldType::Bool,
        (.., Physical::INT32 | Physical::INT64) => FieldType::Int,
        (.., Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY) => FieldType::Bytes,
    })
}

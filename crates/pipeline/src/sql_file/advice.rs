//! Rewords the advice of the checks that scripts share with TOML files.

/// Parts of messages, each with its form for a script.
pub(crate) const REPLACEMENTS: [(&str, &str); 8] = [
    ("set event_time on its source", "add a WATERMARK to its table"),
    ("set `event_time` on its source", "add a WATERMARK to its table"),
    ("set event_time on the source", "add a WATERMARK to the table"),
    ("set event_time on both sources", "add a WATERMARK to both tables"),
    ("set shared = true", "give the table 'squall.shared' = 'true'"),
    ("a `tag` that", "a 'squall.tag' that"),
    ("remove `parallelism`", "remove 'scan.parallelism' or 'sink.parallelism'"),
    (
        "set `schema_file`, or for a broker `schema_registry = { url = \"...\" }`",
        "name an .avsc or .proto file in 'squall.schema_file', or use a schema registry",
    ),
];

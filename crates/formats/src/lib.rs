//! Decoders and encoders for JSON, CSV, text lines and bytes.

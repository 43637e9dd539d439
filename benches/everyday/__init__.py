"""Everyday queries over files, beside DuckDB."""

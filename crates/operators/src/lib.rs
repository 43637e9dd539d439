//! Bolts for SQL queries, windows, joins and deduplication.

"""The pipeline benchmark: filters and windows JSON ad events."""

"""Measures how the cost of each operator grows with its input."""

"""The parts of `freeze.py`."""

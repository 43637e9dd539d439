"""Compares a Storm jar on Squall with the same jar on a Storm cluster."""

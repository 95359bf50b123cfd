"""Compares each generated handler with itself, with and without a key."""

"""Generates scenarios from a model of a call, and plays them."""

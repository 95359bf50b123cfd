"""Plays scenarios against the drivers of the clients, and judges what happens."""

"""Deprecated: import this from :mod:`tenure`."""

from tenure.defaults import LEASE
from tenure.threads.client import Client

__all__ = ["LEASE", "Client"]

"""Deprecated: import this from :mod:`tenure`."""

from tenure.threads.lease import Lease, Lost

__all__ = ["Lease", "Lost"]

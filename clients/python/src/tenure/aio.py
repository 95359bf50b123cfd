"""Deprecated: import these from :mod:`tenure`."""

from tenure.tasks.client import AsyncClient
from tenure.tasks.lease import AsyncLease, AsyncLost

__all__ = ["AsyncClient", "AsyncLease", "AsyncLost"]

"""Deprecated: use :mod:`tenure.deadline`."""

from tenure.deadline import LeaseDeadline as Term

__all__ = ["Term"]

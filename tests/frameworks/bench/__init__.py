"""The benchmark of the middleware: `scripts/bench --middleware`."""

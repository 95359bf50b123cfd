"""The examples of the last release's user docs, with a module for each language.

Their text comes from that release's commit, so today's manual changes freely. They run with today's
libraries and binary. `stand_ins` has the code that the examples leave to the reader.
"""

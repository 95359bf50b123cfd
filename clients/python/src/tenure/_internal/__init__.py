"""The private modules. ``pyproject.toml`` lists their layers, and import-linter checks them.

A module that defines an exported class stays in ``tenure``, because pickles contain its name.
"""

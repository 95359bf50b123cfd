"""The isolation levels, and their order."""

from tenure.errors import InvalidArgument

LEVELS = ("read committed", "repeatable read", "serializable")


def _normalized(level: object) -> str:
    return str(level).lower().replace("_", " ")


def checked_level(level: str | None) -> str | None:
    if level is not None and _normalized(level) not in LEVELS:
        raise InvalidArgument(f"must be one of: {', '.join(LEVELS)}", "isolation")
    return level and _normalized(level)


def is_higher(wanted: str, actual: str) -> bool:
    rank = {level: place for place, level in enumerate(LEVELS)}
    return rank.get(_normalized(wanted), -1) > rank.get(_normalized(actual), -1)


def require_level(wanted: str, actual: str) -> None:
    if is_higher(wanted, actual):
        raise InvalidArgument(
            f"a body asks for {wanted}, but its receipt's transaction runs at {actual}: "
            f'set the option isolation="{_normalized(wanted)}"',
            "isolation",
        )

"""Draws the pictures of concepts.md. Run it after a change."""

from pathlib import Path

# The columns of each picture, and its messages: from, to, text. One to the sender itself is a note.
PICTURES = {
    "duplicate": (
        ["worker A", "Tenure", "worker B"],
        [
            (0, 1, "acquire"),
            (1, 0, "acquired, token 7"),
            (0, 0, "runs the action"),
            (2, 1, "acquire, and wait"),
            (0, 1, "complete 7, with the result"),
            (1, 2, "replay: the result"),
        ],
    ),
    "steal": (
        ["worker A", "Tenure", "worker B"],
        [
            (1, 0, "acquired, token 7"),
            (0, 0, "is paused"),
            (1, 1, "the lease expires"),
            (2, 1, "acquire"),
            (1, 2, "token 8, took over from A"),
            (0, 1, "complete 7"),
            (1, 0, "lease_lost"),
        ],
    ),
    "fence": (
        ["worker A", "your database", "worker B"],
        [
            (2, 1, "write with token 8"),
            (1, 1, "remembers 8"),
            (0, 0, "wakes up"),
            (0, 1, "write with token 7"),
            (1, 0, "refused: 7 is less than 8"),
        ],
    ),
}


def draw(columns, messages):
    height = 60 + 38 * len(messages)
    places = [90 + 220 * column for column in range(len(columns))]
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="620" viewBox="0 0 620 {height}"'
    yield ' font-family="sans-serif" font-size="14" text-anchor="middle">'
    yield '<rect width="100%" height="100%" rx="6" fill="#fff"/>'
    for x, name in zip(places, columns):
        yield f'<text x="{x}" y="26" font-weight="bold">{name}</text>'
        yield f'<path d="M{x} 36V{height - 8}" stroke="#bbb"/>'
    for row, (sender, receiver, text) in enumerate(messages):
        start, end, y = places[sender], places[receiver], 74 + 38 * row
        if start == end:
            yield f'<rect x="{start - 72}" y="{y - 24}" width="144" height="25" fill="#fdf0d0"/>'
        else:
            back = -8 if start < end else 8
            arrow = f"M{start} {y}H{end}l{back} -4v8L{end} {y}"
            yield f'<path d="{arrow}" stroke="#1d5fbf" fill="#1d5fbf"/>'
        yield f'<text x="{(start + end) // 2}" y="{y - 7}">{text}</text>'
    yield "</svg>\n"


def files():
    for name, picture in PICTURES.items():
        yield Path(__file__).parents[1] / f"pictures/{name}.svg", "\n".join(draw(*picture))


if __name__ == "__main__":
    for file, text in files():
        file.write_text(text)

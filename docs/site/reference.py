"""Writes docs/reference/http.md from openapi.json. build.py fails if the page is out of date."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/reference/http.md"
HEAD = """<!-- Written by docs/site/reference.py from crates/api/openapi.json. -->

# HTTP API reference

Send any request to any node, as JSON. In a secured cluster, use HTTPS and add
`Authorization: Bearer CREDENTIAL`. [The HTTP guide](../use/http.md) has examples.
Each node serves the [OpenAPI document](../../crates/api/openapi.json) at `/openapi.json`.

- A field marked `?` is optional. A field without a type is one of the
  [common fields](#common-fields). Fields that need an explanation follow in a nested list.
- Unknown or repeated fields in a request are refused. A `null` field counts as omitted.
- Tokens, IDs and counts are at most 2^53 - 1, so JSON parsers read them exactly.
- Fields that end in `_ms` are in milliseconds.
- Percent-encode `{scope}` and `{key}` in paths, including `/` as `%2F`.
- `HEAD` works wherever `GET` does, and `OPTIONS` on `/livez` and `/readyz`.
  Other methods get 405, and unknown paths get 404.
- A request gets 403 if its `Origin` is not the node's own, or if its `Host` is not an IP address,
  `localhost` or a configured name. `/livez` and `/readyz` are exempt.
- A client that half-closes its connection counts as disconnected, and gets no response."""
# Errors that routes do not list, by the requests that can get them.
COMMON_ERRORS = {
    "Any request": (
        "invalid_argument",
        "unauthenticated",
        "forbidden",
        "permission_denied",
        "overloaded",
        "internal",
        "no_leader",
        "shutting_down",
        "restoring",
    ),
    "A request with a body": ("payload_too_large",),
    "A request with `not_after_ms`": ("too_late",),
    "A request with `X-No-Forward`": ("not_leader",),
    "A request that goes through the log": ("outcome_unknown",),
    "A new command during [an upgrade](../operate/upgrade.md)": ("version_not_finalized",),
}
# The OpenAPI document repeats these phrases. The manual states each in one place.
REPEATED = re.compile(r" Needs cluster version \d+\.|, in milliseconds(?=\.)")
PROBLEM_FIELDS = ("type", "title", "status", "detail", "code", "retryable", "outcome")
LARGEST_INTEGER = 2**53 - 1
LONG_DESCRIPTION = 45


def name_of(reference: Json) -> str:
    return str(reference.get("$ref", "")).split("/")[-1]


def is_problem(name: str) -> bool:
    return name.endswith("Problem")


def anchor(heading: str) -> str:
    return "#" + re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def codes(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def table(head: list[str], rows: list[list[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    escaped = ([cell.replace("|", "\\|").replace("<", "&lt;") for cell in line] for line in lines)
    return "\n".join("| " + " | ".join(line) + " |" for line in escaped)


def choices(schema: Json) -> list[Json]:
    found: list[Json] = schema.get("oneOf", schema.get("anyOf", [schema]))
    return found


def bodies(message: Json) -> Iterator[Json]:
    for content in message.get("content", {}).values():
        yield from choices(content.get("schema", {}))


def objects(schema: Json) -> list[Json]:
    """The unnamed objects that a value, or each item of an array, can be."""
    return [it for it in choices(schema.get("items", schema)) if "properties" in it]


def properties(part: Any) -> Iterator[tuple[str, Json]]:
    """Every field and query parameter below `part`."""
    if isinstance(part, dict):
        yield from part.get("properties", {}).items()
        if part.get("in") == "query":
            yield part["name"], as_field(part)
    if isinstance(part, dict | list):
        for below in part.values() if isinstance(part, dict) else part:
            yield from properties(below)


def as_field(parameter: Json) -> Json:
    return {**parameter["schema"], "description": parameter.get("description", "")}


def bounds(schema: Json) -> list[str]:
    low, high = schema.get("minimum", 0), schema.get("maximum", LARGEST_INTEGER)
    if high < LARGEST_INTEGER:
        return [f"{low} to {high}"]
    return [f"from {low}"] if low else []


class Reference:
    def __init__(self, api: Json) -> None:
        self.api = api
        self.schemas: Json = api["components"]["schemas"]
        self.routes: dict[str, Json] = {
            f"{method.upper()} {path}": route
            for tag in api["tags"]
            for path, methods in api["paths"].items()
            for method, route in methods.items()
            if route["tags"][0] == tag["name"] and method != "options"
        }
        # A body is spelled out under the first route that has it. The others link there.
        self.homes: dict[str, str] = {}
        for title, route in self.routes.items():
            for message in (route.get("requestBody", {}), *route["responses"].values()):
                for body in bodies(self.resolved(message)):
                    self.homes.setdefault(name_of(body), title)
        self.common = self.common_fields()

    def resolved(self, part: Json) -> Json:
        if "$ref" not in part:
            return part
        *_, group, name = part["$ref"].split("/")
        found: Json = self.api["components"][group][name]
        return found

    def types(self, schema: Json) -> list[str]:
        """What a value can be, with links to the named schemas."""
        if name := name_of(schema):
            target = anchor(self.homes.get(name, name))
            return ["[error](#errors)" if is_problem(name) else f"[{name}]({target})"]
        if choices(schema) != [schema]:
            return list(dict.fromkeys(it for one in choices(schema) for it in self.types(one)))
        if values := [schema["const"]] if "const" in schema else schema.get("enum"):
            return ["null" if it is None else f"`{json.dumps(it)}`" for it in values]
        types = schema.get("type", "any")
        types = [types] if isinstance(types, str) else types
        if "items" in schema:
            items = self.types(schema["items"])
            array = "array of " + (items[0] if len(items) == 1 else f"({' or '.join(items)})")
            return [array if it == "array" else it for it in types]
        return [" ".join([it, *bounds(schema)]) if it == "integer" else it for it in types]

    def meaning(self, schema: Json) -> tuple[str, str]:
        kind = " or ".join(it for it in self.types(schema) if it != "null")
        return kind, schema.get("description", "")

    def common_fields(self) -> dict[str, tuple[str, str]]:
        """The most frequent meaning of each name, if enough fields share it."""
        fields = properties([self.schemas, self.api["paths"]])
        counts = Counter((name, self.meaning(it)) for name, it in fields if not objects(it))
        common: dict[str, tuple[str, str]] = {}
        for (name, (kind, text)), count in counts.most_common():
            is_repeated = count > (1 if len(text) > LONG_DESCRIPTION else 2)
            if (is_repeated and text) or (count > 5 and kind.startswith("[")):
                common.setdefault(name, (kind, text))
        return common

    def fields(self, lead: str, schema: Json, depth: int = 0) -> Iterator[str]:
        """A list item with the fields that need no explanation, and one below for each other."""
        brief: list[str] = []
        below: list[str] = []
        indent = "  " * depth
        for name, field in schema["properties"].items():
            is_required = name in schema.get("required", [])
            label = f"`{name}{'' if is_required else '?'}`"
            kind, text = self.meaning(field)
            is_common = self.common.get(name) == (kind, text)
            notes = [] if is_common else [kind]
            if is_required and "null" in self.types(field):
                notes.append("nullable")
            if field.get("default"):
                notes.append(f"default {field['default']}")
            label += f" ({', '.join(notes)})" if notes else ""
            nested = objects(field)
            if is_common or not (text or nested):
                brief.append(label)
            elif len(nested) == 1:
                below += self.fields(f"{label}: {text}", nested[0], depth + 1)
            else:
                below.append(f"{indent}  - {label}: {text or 'One of:'}")
                below += (line for it in nested for line in self.fields("", it, depth + 2))
        if brief and lead.endswith("."):
            lead += " Fields:"
        yield f"{indent}- " + f"{lead.strip()} {', '.join(brief)}".strip()
        yield from below

    def message(self, label: str, message: Json, title: str) -> Iterator[str]:
        """A request or a response: its description, and each body that it can have."""
        text = message.get("description", "").removeprefix("OK.")
        text = text.removesuffix("The Content-Type is not checked.").strip()
        links: list[str] = []
        own: list[Json] = []
        for body in bodies(message):
            is_here = self.homes[name_of(body)] == title if name_of(body) else "properties" in body
            if is_here:
                own.append(self.resolved(body))
            elif name_of(body):
                links += self.types(body)
        if len(own) == 1 and not links:
            lead = " ".join(filter(None, [f"{label}:", text, own[0].get("description")]))
            yield from self.fields(lead, own[0])
        elif own:
            yield f"- {label}: " + f"{text} One of:".strip()
            for body in own:
                yield from self.fields(body.get("description", ""), body, 1)
            yield from (f"  - {link}" for link in links)
        else:
            yield f"- {label}: " + ". ".join(filter(None, [" or ".join(links), text]))

    def facts(self, title: str, route: Json) -> Iterator[str]:
        for place, label in (("query", "Query:"), ("header", "Headers:")):
            if given := [it for it in route.get("parameters", []) if it.get("in") == place]:
                schema = {
                    "properties": {it["name"]: as_field(it) for it in given},
                    "required": [it["name"] for it in given if it.get("required")],
                }
                yield from self.fields(label, schema)
        if "requestBody" in route:
            yield from self.message("Request", route["requestBody"], title)
        errors: list[str] = []
        for status, reference in route["responses"].items():
            response = self.resolved(reference)
            names = [name_of(it) for it in bodies(response)]
            if names and all(map(is_problem, names)):
                errors += [self.schemas[name]["properties"]["code"]["const"] for name in names]
            else:
                yield from self.message(status, response, title)
        if errors := [it for it in errors if all(it not in c for c in COMMON_ERRORS.values())]:
            yield f"- Errors: {codes(errors)}"

    def headers(self) -> Iterator[str]:
        for key, header in self.api["components"]["parameters"].items():
            titles = [
                title
                for title, route in self.routes.items()
                if key in map(name_of, route.get("parameters", []))
            ]
            is_rare = len(titles) < len(self.routes) / 4
            where = f" Accepted by {codes(titles)}." if is_rare else ""
            kind, text = self.meaning(as_field(header))
            yield f"- `{header['name']}` ({kind}): {text}{where}"

    def response_headers(self) -> Iterator[str]:
        found = {
            name: self.resolved(header)
            for route in self.routes.values()
            for response in route["responses"].values()
            for name, header in self.resolved(response).get("headers", {}).items()
            if name_of(header)
        }
        for name, header in sorted(found.items()):
            kind, text = self.meaning(as_field(header))
            yield f"- `{name}` ({kind}): {text}"

    def errors(self) -> Iterator[str]:
        yield (
            "[Errors and exit codes](errors.md) explains each code. "
            "Routes list their errors, except for these common ones:"
        )
        yield "\n".join(f"- {who}: {codes(names)}" for who, names in COMMON_ERRORS.items())
        yield f"Every error has the fields {codes(PROBLEM_FIELDS)}. Some errors have more:"
        lines: list[str] = []
        for name, schema in self.schemas.items():
            fields = schema.get("properties", {}) if is_problem(name) else {}
            if more := {field: it for field, it in fields.items() if field not in PROBLEM_FIELDS}:
                lines += self.fields(f"`{fields['code']['const']}`:", schema | {"properties": more})
        yield "\n".join(lines)

    def shared_types(self) -> Iterator[str]:
        for name, schema in self.schemas.items():
            if name in self.homes or is_problem(name):
                continue
            yield f"### {name}"
            yield schema.get("description", "")
            if "properties" not in schema:
                yield f"Type: {' or '.join(self.types(schema))}"
            yield "\n".join(line for it in objects(schema) for line in self.fields("Fields:", it))

    def parts(self) -> Iterator[str]:
        yield HEAD
        tags = [tag["name"] for tag in self.api["tags"]]
        links = ", ".join(f"[{tag}](#routes-{tag})" for tag in tags)
        yield f"Routes: {links}. See also [headers](#request-headers) and [errors](#errors)."
        for tag in tags:
            yield f"## Routes: {tag}"
            for title, route in self.routes.items():
                if route["tags"][0] == tag:
                    yield f"### `{title}`"
                    yield f"{route['summary']}. {route.get('description', '')}".strip()
                    yield "\n".join(self.facts(title, route))
        yield "## Common fields"
        rows = [[f"`{name}`", *meaning] for name, meaning in sorted(self.common.items())]
        yield table(["field", "type", "meaning"], rows)
        yield "## Request headers"
        yield "\n".join(self.headers())
        yield "## Response headers"
        yield "\n".join(self.response_headers())
        yield "## Errors"
        yield from self.errors()
        yield "## Types"
        yield from self.shared_types()


def page() -> str:
    text = REPEATED.sub("", (ROOT / "crates/api/openapi.json").read_text())
    text = text.replace("in milliseconds of cluster time", "in cluster time")
    schemas = json.loads(text)["components"]["schemas"]

    def inline_field(part: Json) -> Json:
        """A field of another schema has no heading to link to."""
        if "/properties/" not in part.get("$ref", ""):
            return part
        *_, name, _, field = part.pop("$ref").split("/")
        return inline_field(dict(schemas[name]["properties"][field])) | part

    api = json.loads(text, object_hook=inline_field)
    return "\n\n".join(filter(None, Reference(api).parts())) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())

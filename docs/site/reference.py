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
  [common fields](#common-fields), or else a string.
- Responses and errors about records and credentials usually also have `at` ([At](#at)).
- Unknown or repeated fields in a request are refused. A `null` field counts as omitted.
- Tokens, IDs and counts are at most 2^53 - 1, so JSON parsers read them exactly.
- Fields that end in `_ms` are integers, in milliseconds. `http` and `rpc` are `host:port`.
- Percent-encode `{scope}` and `{key}` in paths, including `/` as `%2F`.
- `HEAD` works wherever `GET` does, and `OPTIONS` on `/livez` and `/readyz`.
  Other methods get 405, and unknown paths get 404.
- A request gets 403 if its `Origin` is not the node's own, or if its `Host` is not an IP address,
  `localhost` or a configured name. `/livez`, `/readyz` and `/stopz` are exempt.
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
REPEATED = re.compile(
    r" Needs cluster version \d+\.|,? in milliseconds(?=[.,])|, up to (24 hours|3650 days)(?=\.)"
    r"| Omitted if empty\."
)
# The descriptions of these fields only spell out their names, or repeat errors.md.
SELF_EVIDENT = {
    "applied_index",
    "cause",
    "cluster_version",
    "committed_index",
    "created_ms",
    "deleted",
    "field",
    "http",
    "last_index",
    "lease_left_ms",
    "rpc",
    "term",
    "verb",
}
# Operators use these routes through a command, so only the OpenAPI document has their fields.
COMMANDS = {
    "POST /v1/purge": "`tenure purge`",
    "POST /v1/log-name": "`tenure log-name`",
    "GET /v1/scopes/{scope}/keys/{key}/history": "`tenure history`",
    "GET /v1/cluster/history": "`tenure top`",
    "GET /v1/cluster/time": "`tenure erase --completed-since`",
    "POST /v1/cluster/members": "`tenure cluster add`",
    "POST /v1/cluster/members/{id}/address": "`tenure cluster address`",
    "POST /v1/cluster/members/{id}/promote": "`tenure cluster promote`",
    "DELETE /v1/cluster/members/{id}": "`tenure cluster remove`",
    "POST /v1/cluster/prefer": "`tenure cluster prefer`",
    "POST /v1/cluster/transfer": "`tenure cluster transfer`",
    "POST /v1/cluster/create": "`tenure cluster create`",
    "POST /v1/cluster/finalize": "`tenure cluster finalize`",
    "POST /v1/cluster/scrub": "`tenure erase --scrub`",
    "POST /v1/cluster/snapshot": "`tenure cluster snapshot`",
    "POST /v1/backup/confirm": "`tenure backup save`",
    "GET /v1/policies": "`tenure lease policies`",
    "POST /v1/policies": "`tenure lease policy`",
    "PUT /v1/credentials/{id}": "`tenure apply`",
    "GET /v1/quotas": "`tenure quota list`",
    "POST /v1/quotas": "`tenure quota set`",
    "DELETE /v1/quotas": "`tenure quota rm`",
}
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
    return [f"from {low}"] if low > 1 else []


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
        self.used: set[str] = set()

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
            if is_repeated and text and name not in SELF_EVIDENT:
                common.setdefault(name, (kind, text))
        return common

    def fields(self, lead: str, schema: Json, depth: int = 0) -> Iterator[str]:
        """A list item with the fields that need no explanation, and one below for each other."""
        brief: list[str] = []
        below: list[str] = []
        indent = "  " * depth
        for name, field in schema["properties"].items():
            if name == "at":
                continue
            self.used.add(name)
            is_required = name in schema.get("required", [])
            label = f"`{name}{'' if is_required else '?'}`"
            kind, text = self.meaning(field)
            is_common = self.common.get(name) == (kind, text)
            is_implied = kind == ("integer" if name.endswith("_ms") else "string")
            is_implied &= self.common.get(name, (kind, text))[0] == kind
            notes = [] if is_common or is_implied else [kind]
            if is_required and "null" in self.types(field):
                notes.append("nullable")
            if field.get("default"):
                notes.append(f"default {field['default']}")
            label += f" ({', '.join(notes)})" if notes else ""
            nested = objects(field)
            if is_common or name in SELF_EVIDENT or not (text or nested):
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
            "[Errors and exit codes](errors.md) explains each code and `cause`. "
            "Routes list their errors, except for these common ones:"
        )
        yield "\n".join(f"- {who}: {codes(names)}" for who, names in COMMON_ERRORS.items())
        yield f"Every error has the fields {codes(PROBLEM_FIELDS)}. Some errors have more:"
        lines: list[str] = []
        for name, schema in self.schemas.items():
            fields = schema.get("properties", {}) if is_problem(name) else {}
            known = (*PROBLEM_FIELDS, "at")
            if more := {field: it for field, it in fields.items() if field not in known}:
                lines += self.fields(f"`{fields['code']['const']}`:", schema | {"properties": more})
        yield "\n".join(lines)

    def shared_types(self, text: str) -> Iterator[str]:
        """The types that `text` links to, directly or through another type."""
        yield "## Types"
        names = re.findall(r"\[(\w+)\]\(#", text)
        for name in names:
            if name in self.schemas and name not in self.homes:
                below = re.findall(r'schemas/(\w+)"', json.dumps(self.schemas[name]))
                names += [it for it in below if it not in names]
        for name, schema in self.schemas.items():
            if name in self.homes or name not in names:
                continue
            yield f"### {name}"
            yield schema.get("description", "")
            if "properties" not in schema:
                yield f"Type: {' or '.join(self.types(schema))}"
            yield "\n".join(line for it in objects(schema) for line in self.fields("Fields:", it))

    def parts(self) -> Iterator[str]:
        yield HEAD
        routes = {title: it for title, it in self.routes.items() if title not in COMMANDS}
        tags = dict.fromkeys(route["tags"][0] for route in routes.values())
        links = ", ".join(f"[{tag}](#routes-{tag})" for tag in tags)
        links += ", and [those behind commands](#routes-behind-commands)"
        yield f"Routes: {links}. See also [headers](#request-headers) and [errors](#errors)."
        for tag in tags:
            yield f"## Routes: {tag}"
            for title, route in routes.items():
                if route["tags"][0] == tag:
                    yield f"### `{title}`"
                    yield f"{route['summary']}. {route.get('description', '')}".strip()
                    yield "\n".join(self.facts(title, route))
        yield "## Routes behind commands"
        yield "Each command's `--help` explains its route, and the OpenAPI document has the fields."
        yield "\n".join(f"- `{title}`: {command}" for title, command in COMMANDS.items())
        errors = list(self.errors())
        yield "## Common fields"
        common = sorted(it for it in self.common.items() if it[0] in self.used)
        yield "\n".join(f"- `{name}` ({kind}): {text}" for name, (kind, text) in common)
        yield "## Request headers"
        yield "\n".join(self.headers())
        yield "## Response headers"
        yield "\n".join(self.response_headers())
        yield "## Errors"
        yield from errors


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
    reference = Reference(api)
    parts = list(reference.parts())
    parts += reference.shared_types("".join(parts))
    return "\n\n".join(filter(None, parts)) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())

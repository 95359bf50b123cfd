"""The reference of the HTTP API, as Markdown from openapi.json."""

import json


def kind(schema):
    """A schema in a few words, with links to the named ones."""
    if "$ref" in schema:
        name = schema["$ref"].split("/")[-1]
        return f"[{name}](#{name.lower()})"
    if choices := schema.get("oneOf", schema.get("anyOf")):
        return " or ".join(map(kind, choices))
    if values := [schema["const"]] if "const" in schema else schema.get("enum"):
        return " or ".join(f"`{json.dumps(value)}`" for value in values)
    if "items" in schema:
        return f"array of {kind(schema['items'])}"
    if "properties" in schema:
        return (
            "{"
            + ", ".join(f"`{name}`: {kind(it)}" for name, it in schema["properties"].items())
            + "}"
        )
    types = schema.get("type", "any")
    limits = [
        f"{word} {schema[word]}" for word in ("minimum", "maximum", "default") if schema.get(word)
    ]
    return ", ".join([types if isinstance(types, str) else " or ".join(types), *limits])


def table(head, rows):
    lines = [head, ["---"] * len(head), *rows] if rows else []
    escaped = ([cell.replace("|", "\\|").replace("<", "&lt;") for cell in line] for line in lines)
    return "\n".join("| " + " | ".join(line) + " |" for line in escaped)


def body(message):
    return " or ".join(kind(it.get("schema", {})) for it in message.get("content", {}).values())


def operation(title, described, components):
    def resolved(part):
        if "$ref" not in part:
            return part
        *_, group, name = part["$ref"].split("/")
        return components[group][name]

    yield f"### `{title}`"
    yield f"{described['summary']}. {described.get('description', '')}"
    parameters = map(resolved, described.get("parameters", []))
    rows = [
        [f"`{it['name']}`", it["in"], kind(it["schema"]), it.get("description", "")]
        for it in parameters
    ]
    yield table(["parameter", "in", "type", "meaning"], rows)
    if "requestBody" in described:
        yield f"Body: {body(described['requestBody'])}"
    answers = [(status, resolved(answer)) for status, answer in described["responses"].items()]
    yield table(
        ["status", "body", "meaning"],
        [[status, body(it), it["description"]] for status, it in answers],
    )


def page(file):
    api = json.loads(file.read_text())
    parts = ["# HTTP", api["info"]["description"], "## Requests"]
    for path, methods in api["paths"].items():
        for method, described in methods.items():
            parts += operation(f"{method.upper()} {path}", described, api["components"])
    parts.append("## Bodies")
    for name, schema in api["components"]["schemas"].items():
        rows = [
            [
                f"`{field}`",
                "yes" if field in schema.get("required", []) else "",
                kind(it),
                it.get("description", ""),
            ]
            for field, it in schema.get("properties", {}).items()
        ]
        fields = table(["field", "required", "type", "meaning"], rows) or kind(schema)
        parts += [f"### {name}", schema.get("description", ""), fields]
    return "\n\n".join(parts)

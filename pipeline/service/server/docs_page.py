"""The OpenAPI document as a web page.

It is plain HTML. Swagger UI and ReDoc need inline scripts or styles, which the content security
policy of the server forbids.
"""

from html import escape
from typing import Any

from vsodpipe import __version__


def render_docs_page(document: dict[str, Any]) -> str:
    """Return a page with the requests, and the fields of each schema."""
    rows = [
        f"<dt><code>{method.upper()} {escape(path)}</code>{_format_operation(operation)}"
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    ]
    parts = [f"<h2>Requests</h2><dl>{''.join(rows)}</dl>"]
    for title, schema in document["components"]["schemas"].items():
        required_names = schema.get("required", ())
        fields = [
            f"<tr><td><code>{escape(name)}</code>{' *' if name in required_names else ''}"
            f"<td>{_format_type(field)}<td>{escape(field.get('description', ''))}"
            for name, field in schema["properties"].items()
        ]
        parts.append(f'<h2 id="{title}">{title}</h2><p>{escape(schema.get("description", ""))}</p>')
        parts.append(f'<table cellpadding="4">{"".join(fields)}</table>')
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width"><meta name="color-scheme" '
        'content="light dark"><title>vsodpipe API</title>'
        f'<h1>vsodpipe {escape(__version__)}</h1><p>OpenAPI document: <a href="openapi.json">'
        "openapi.json</a>. Example: <code>POST /api/jobs {&quot;kind&quot;: &quot;flow&quot;, "
        "&quot;arguments&quot;: {&quot;names&quot;: [&quot;DAVIS_train&quot;]}}</code>. "
        f"* required.</p>{''.join(parts)}</html>"
    )


def _format_operation(operation: dict[str, Any]) -> str:
    def list_types(body: dict[str, Any]) -> list[str]:
        return [
            _format_type(content["schema"]) if media_type == "application/json" else media_type
            for media_type, content in body.get("content", {}).items()
        ]

    taken = [each["name"] for each in operation.get("parameters", ()) if each["in"] != "path"]
    taken += list_types(operation.get("requestBody", {}))
    returned = list_types(operation["responses"][min(operation["responses"])])
    facts = (("Takes", taken), ("Returns", returned))
    details = " ".join(f"{verb} {', '.join(names)}." for verb, names in facts if names)
    return f"<dd>{escape(operation['summary'])} <small>{details}</small><p>"


def _format_type(field: dict[str, Any]) -> str:
    if "$ref" in field:
        title = field["$ref"].rpartition("/")[2]
        return f'<a href="#{title}">{title}</a>'
    if "anyOf" in field:
        return " or ".join(_format_type(choice) for choice in field["anyOf"])
    if "enum" in field:
        return escape(", ".join(field["enum"]))
    if field.get("type") == "array":
        return f"list of {_format_type(field['items'])}"
    return str(field.get("const") or field.get("type", ""))

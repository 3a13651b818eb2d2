"""The OpenAPI description, generated from the routes and typed requests, also as a web page.

The page is plain HTML without scripts or external files.
"""

import re
from collections.abc import Sequence
from html import escape
from typing import Any

from starlette.routing import BaseRoute, Route

from vsodpipe import __version__
from vsodpipe.service.jobs import requests
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.jobs.routes import JobView

_REF = "#/components/schemas/{model}"
_QUERIES = {
    "/api/jobs": {"state": "string", "limit": "integer", "before": "integer"},
    "/api/data/{dataset}/frames": {"video": "string"},
    "/api/data/{dataset}/image": {"video": "string", "frame": "integer", "key": "string"},
    "/api/data/{dataset}/selection": {"where": "string", "version": "string"},
    "/api/data/{dataset}/overlay": {"video": "string", "frame": "string"},
    "/api/data/{dataset}/thumbnail": {"video": "string"},
    "/api/events": {"job": "integer"},
}
"""Query parameters of GET requests."""


def describe_api(routes: Sequence[BaseRoute], token: bool) -> dict[str, Any]:
    """Return an OpenAPI 3.1 document for the `routes`."""
    paths: dict[str, Any] = {}
    for route in routes:
        if isinstance(route, Route) and route.include_in_schema:
            path = re.sub(r":\w+}", "}", route.path)
            for method in sorted((route.methods or set()) - {"HEAD"}):
                paths.setdefault(path, {})[method.lower()] = _describe_operation(
                    route, path, method
                )
    schemas = {
        "Job": JobView.model_json_schema(ref_template=_REF),
        "Error": _build_object_schema({"error": {"type": "string"}}, ["error"]),
    }
    for kind in KINDS:
        schemas[_get_schema_name(kind)] = requests.build_arguments_model(kind).model_json_schema(
            ref_template=_REF
        )
        submission = {"kind": {"const": kind}, "arguments": _build_ref(_get_schema_name(kind))}
        submission["after"] = {"type": "integer"}
        schemas[f"{_get_schema_name(kind)}Job"] = _build_object_schema(submission, ["kind"])
    document: dict[str, Any] = {
        "openapi": "3.1.0",
        "info": {"title": "vsodpipe", "version": __version__},
        "paths": paths,
        "components": {"schemas": schemas},
    }
    if token:
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        document["security"] = [{"token": []}]
    return document


def _get_schema_name(kind: str) -> str:
    return f"{kind.capitalize()}Arguments"


def _build_ref(model: str) -> dict[str, Any]:
    return {"$ref": _REF.format(model=model)}


def _build_object_schema(properties: dict[str, Any], required: list[str]) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "required": required}


def _build_json_content(schema: dict[str, Any]) -> dict[str, Any]:
    return {"content": {"application/json": {"schema": schema}}}


def _describe_operation(route: Route, path: str, method: str) -> dict[str, Any]:
    path_id = re.sub(r"\W+", "_", path).strip("_")
    places = [(name, "path", "string") for name in re.findall(r"{(\w+)}", path)]
    if method == "GET":
        places += [(name, "query", kind) for name, kind in _QUERIES.get(path, {}).items()]
    success: dict[str, Any] = {"description": "Done."}
    is_job = path.startswith("/api/jobs") and path.rpartition("/")[2] in ("jobs", "{job}", "cancel")
    if is_job and method != "DELETE":
        many = {"jobs": {"type": "array", "items": _build_ref("Job")}, "next": {}}
        listed = (method, path) == ("GET", "/api/jobs")
        success |= _build_json_content(
            _build_object_schema(many, ["jobs", "next"]) if listed else _build_ref("Job")
        )
    operation = {
        "summary": (route.endpoint.__doc__ or "").strip().partition("\n")[0],
        "operationId": f"{method.lower()}_{path_id}",
        "parameters": [
            {"name": name, "in": place, "required": place == "path", "schema": {"type": kind}}
            for name, place, kind in places
        ],
        "responses": {
            "2XX": success,
            "4XX": {"description": "An error message.", **_build_json_content(_build_ref("Error"))},
        },
    }
    if (method, path) == ("POST", "/api/jobs"):
        choices = [_build_ref(f"{_get_schema_name(kind)}Job") for kind in KINDS]
        operation["requestBody"] = {"required": True, **_build_json_content({"oneOf": choices})}
    return operation


def render_docs_page(document: dict[str, Any]) -> str:
    """Return the description as a web page."""
    rows = [
        f"<tr><td><code>{method.upper()} {escape(path)}</code><td>{escape(operation['summary'])}"
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    ]
    parts = [f"<h2>Requests</h2><table>{''.join(rows)}</table>"]
    for kind in KINDS:
        schema = document["components"]["schemas"][_get_schema_name(kind)]
        required_names = schema.get("required", ())
        fields = [
            f"<tr><td><code>{escape(name)}</code>{' *' if name in required_names else ''}"
            f"<td>{escape(_format_type(field))}<td>{escape(field.get('description', ''))}"
            for name, field in schema["properties"].items()
        ]
        parts.append(f"<h2>Job: {kind}</h2><table>{''.join(fields)}</table>")
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width"><meta name="color-scheme" '
        'content="light dark"><title>vsodpipe API</title>'
        f'<h1>vsodpipe {escape(__version__)}</h1><p>OpenAPI document: <a href="/openapi.json">'
        "openapi.json</a>. Example: <code>POST /api/jobs {&quot;kind&quot;: &quot;flow&quot;, "
        "&quot;arguments&quot;: {&quot;names&quot;: [&quot;DAVIS_train&quot;]}}</code>. "
        f"* required.</p>{''.join(parts)}</html>"
    )


def _format_type(field: dict[str, Any]) -> str:
    if "anyOf" in field:
        return " or ".join(_format_type(choice) for choice in field["anyOf"])
    if "enum" in field:
        return ", ".join(field["enum"])
    if field.get("type") == "array":
        return f"list of {_format_type(field['items'])}"
    return str(field.get("type", ""))

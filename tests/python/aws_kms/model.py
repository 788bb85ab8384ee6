"""Validates raw responses against botocore's model. botocore itself ignores unknown fields and values."""

import base64
import json
import re
import time

import botocore.session

MODEL = botocore.session.Session().get_service_model("kms")
# Any action may return these, so the model does not declare them.
COMMON_ERRORS = {
    "AccessDeniedException",
    "IncompleteSignatureException",
    "InvalidSignatureException",
    "ThrottlingException",
    "UnrecognizedClientException",
    "ValidationException",
}
SERVER_ERRORS = {"DependencyTimeoutException", "KMSInternalException", "KeyUnavailableException"}
REFUSED = {name for name in MODEL.operation_names if re.search("Grant$|KeyStore|Replicate|Region", name)}
JSON_TYPES = {
    "blob": [str],
    "boolean": [bool],
    "integer": [int],
    "list": [list],
    "string": [str],
    "structure": [dict],
    "timestamp": [int, float],
}
DAY = 86400


def validate(value, shape, path):
    kind, rules = shape.type_name, shape.metadata
    assert type(value) in JSON_TYPES[kind], f"{path} is no {kind}: {value!r}"
    if kind == "structure":
        assert set(shape.required_members) <= set(value) <= set(shape.members), (path, list(value))
        for name, member in value.items():
            validate(member, shape.members[name], f"{path}.{name}")
    elif kind == "list":
        for item in value:
            validate(item, shape.member, f"{path}[]")
    elif kind == "timestamp":
        assert -DAY < value - time.time() < 2561 * DAY, (path, value)
    elif kind == "blob":
        value = base64.b64decode(value, validate=True)
    elif kind == "string":
        assert value in rules.get("enum", [value]), (path, value)
        assert re.fullmatch(rules.get("pattern", "(?s).*"), value), (path, value)
    size = len(value) if hasattr(value, "__len__") else value
    assert rules.get("min", size) <= size <= rules.get("max", size), (path, size)


def validate_response(http_response, model, **_):
    """Handles botocore's `after-call` event."""
    assert http_response.headers["Content-Type"] == "application/x-amz-json-1.1"
    assert http_response.status_code != 200 or http_response.headers["x-amzn-RequestId"]
    body = json.loads(http_response.content or "{}")
    if http_response.status_code != 200:
        declared = COMMON_ERRORS | {shape.name for shape in model.error_shapes}
        assert body["__type"] in declared or model.name in REFUSED, f"{model.name} does not declare {body}"
        assert set(body) == {"__type", "message"} and body["message"], body
        assert http_response.status_code in ([500, 503] if body["__type"] in SERVER_ERRORS else [400]), body
    elif model.output_shape:
        validate(body, model.output_shape, model.name)
    else:
        assert body == {}, (model.name, body)

"""botocore's serializers and parsers as the oracle for Quorate's codecs.

codec_oracle.py requests SERVICE FOLDER [PATTERN]   writes model.json, and cases.json with a serialized request for each operation
codec_oracle.py responses SERVICE FOLDER            parses responses.json, and fails unless each gives the case's output or error
"""

import base64
import datetime
import json
import pathlib
import re
import sys
import urllib.parse

import botocore.parsers
import botocore.serialize
import botocore.session

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "node" / "aws"))
import reduce

TEXT = "a <b> & \"c\" /+=%20 \u00e9"
TIME = datetime.datetime(2026, 11, 22, 18, 30, 5, tzinfo=datetime.UTC)
SCALARS = {"blob": b"\x00\xff", "boolean": True, "integer": 7, "long": 2**40, "double": 1.5, "timestamp": TIME}


def sample(shape, above=(), label=""):
    """A value with every member, or with the first member of a union. Strings hold their member's name, so that a swap is noticed."""
    if shape.type_name == "structure":
        inside = (*above, shape.name)
        members = list(shape.members.items())[: 1 if shape.is_tagged_union else None]
        return {name: sample(one, inside, name) for name, one in members if shape.name not in above}
    if shape.type_name == "list":
        return [sample(shape.member, above, f"{label}{place}") for place in range(2)]
    if shape.type_name == "map":
        return {f"key {place}": sample(shape.value, above, f"{label}{place}") for place in range(2)}
    return SCALARS.get(shape.type_name, f"{label} {TEXT}")


def as_json(value):
    """As JSON 1.1 has it."""

    def other(one):
        return base64.b64encode(one).decode() if isinstance(one, bytes) else one.timestamp()

    return json.loads(json.dumps(value, default=other))


def requests(service, folder, pattern):
    names = [name for name in service.operation_names if re.search(pattern, name)]
    model = reduce.reduced_model(service.service_name, names)
    for shape in model["shapes"].values():
        # Samples ignore patterns, and not all of them are valid outside Java.
        shape.pop("pattern", None)
    serializer = botocore.serialize.create_serializer(service.protocol, include_validation=False)
    cases = []
    for operation in map(service.operation_model, names):
        given = sample(operation.input_shape) if operation.input_shape else {}
        request = serializer.serialize_to_request(given, operation)
        body, query = request["body"], urllib.parse.urlencode(request["query_string"], doseq=True)
        cases.append({
            "operation": operation.name,
            "method": request["method"],
            "uri": request["url_path"] + (f"?{query}" if query else ""),
            "headers": request["headers"],
            "body": urllib.parse.urlencode(body) if isinstance(body, dict) else body.decode(),
            "input": as_json(given),
            "output": as_json(sample(operation.output_shape)) if operation.output_shape else {},
            "errors": [{"__type": error.name, "message": TEXT} for error in operation.error_shapes]
            or [{"__type": "InvalidThing.NotFound", "message": TEXT}],
        })
    (folder / "model.json").write_text(json.dumps(model))
    (folder / "cases.json").write_text(json.dumps(cases))


def responses(service, folder):
    parser = botocore.parsers.create_parser(service.protocol)
    cases = json.loads((folder / "cases.json").read_text())
    for case, answers in zip(cases, json.loads((folder / "responses.json").read_text()), strict=True):
        operation = service.operation_model(case["operation"])
        parsed = [
            parser.parse({"status_code": status, "headers": {}, "body": body.encode()}, operation.output_shape) for status, body in answers
        ]
        del parsed[0]["ResponseMetadata"]
        assert as_json(parsed[0]) == case["output"], (operation.name, parsed[0], case["output"])
        for sent, got in zip(case["errors"], parsed[1:], strict=True):
            declared = [one.metadata.get("error", {}) for one in operation.error_shapes if one.name == sent["__type"]]
            declared = declared[0] if declared else {}
            assert got["Error"]["Code"] == declared.get("code", sent["__type"]), (sent, got)
            assert got["Error"]["Message"] == TEXT, got
            assert got["ResponseMetadata"]["HTTPStatusCode"] == declared.get("httpStatusCode", 400), (sent, got)


def main(step, name, folder, pattern=""):
    service = botocore.session.get_session().get_service_model(name)
    if step == "requests":
        requests(service, pathlib.Path(folder), pattern)
    else:
        responses(service, pathlib.Path(folder))


main(*sys.argv[1:])

"""Holds answers against the AWS model of their operation, as botocore has it: no unknown member, no wrong type, no required member that
is missing, no value that an enumeration does not know. What is wrong comes as lines that say where and what."""

import datetime
import functools
import json
import xml.etree.ElementTree as xml

import botocore.session

# What AWS's front doors say before an operation is reached; the model of a service does not name them.
FRONT_DOORS = {
    "AccessDeniedException",
    "IncompleteSignatureException",
    "InvalidSignatureException",
    "MissingAuthenticationTokenException",
    "SerializationException",
    "ThrottlingException",
    "UnknownOperationException",
    "UnrecognizedClientException",
    # The model has it for a few operations only; it is what ECS says where a feature is not offered.
    "UnsupportedFeatureException",
}
# What no enumeration of AWS has a word for: the type of a machine that is not Amazon's, and a setting that Terraform sends.
# EC2 documents `available` for an attached internet gateway, and omits it from the enumeration. It sends an endpoint's state in lower case.
BEYOND = {"InstanceType": {"external"}, "SettingName": {"dualStackIPv6"}, "AttachmentStatus": {"available"}, "State": {"available"}}
# The types that a value of JSON may have for a shape. A bool is an int in Python, and is sorted out before.
SCALARS = {
    "string": str,
    "character": str,
    "blob": str,
    "integer": int,
    "long": int,
    "float": (int, float),
    "double": (int, float),
    "timestamp": (int, float),
    "boolean": bool,
}

session = botocore.session.get_session()
# Whose answers are judged.
SERVICES = {"acm", "elasticloadbalancing", "ecr", "ecs", "kms", "logs", "sns", "sts", "ec2", "ssm", "secretsmanager", "servicediscovery"}


@functools.cache
def model_of(service):
    """Read when it is needed: EC2's has four megabytes."""
    return session.get_service_model("elbv2" if service == "elasticloadbalancing" else service)


def walk(value, shape, at):
    """What is wrong with a value of a shape: lines that say where and what."""
    kind = shape.type_name
    if value is None:
        yield f"{at}: null"
    elif kind == "structure":
        yield from walk_structure(value, shape, at)
    elif kind == "list":
        if not isinstance(value, list):
            yield f"{at}: {type(value).__name__} where a list is due"
            return
        for each in value:
            yield from walk(each, shape.member, f"{at}[]")
    elif kind == "map":
        if not isinstance(value, dict):
            yield f"{at}: {type(value).__name__} where a map is due"
            return
        for key, each in value.items():
            yield from walk(key, shape.key, f"{at} key")
            yield from walk(each, shape.value, f"{at}{{}}")
    elif isinstance(value, bool) != (kind == "boolean") or not isinstance(value, SCALARS[kind]):
        yield f"{at}: {type(value).__name__} where a {kind} is due"
    elif kind == "string" and shape.enum and value not in {*shape.enum, *BEYOND.get(shape.name, ())}:
        yield f"{at}: {value!r} is none of {shape.name}"


def walk_structure(value, shape, at):
    if not isinstance(value, dict):
        yield f"{at}: {type(value).__name__} where a {shape.name} is due"
        return
    for missing in set(shape.required_members) - set(value):
        yield f"{at}: {shape.name} lacks {missing}"
    for name, each in value.items():
        if name in shape.members:
            yield from walk(each, shape.members[name], f"{at}.{name}")
        else:
            yield f"{at}: {shape.name} has no {name}"


def judge_json(operation, status, body, service="ecs"):
    model = model_of(service).operation_model(operation)
    document = json.loads(body)
    if status < 300:
        if model.output_shape is not None:
            yield from walk(document, model.output_shape, operation)
        elif document != {}:
            yield f"{operation} has no output"
        return
    name = document.pop("__type", "nothing").rsplit("#", 1)[-1]
    # Quorate's own code for the reason, which AWS's clients ignore.
    document.pop("quorateReason", None)
    shapes = {shape.name: shape for shape in model.error_shapes}
    if name in shapes:
        # Clients of the JSON protocols take either spelling.
        if "Message" in shapes[name].members and "message" in document:
            document["Message"] = document.pop("message")
        yield from walk(document, shapes[name], f"{operation} {name}")
    elif name in FRONT_DOORS:
        unknown = set(document) - {"message", "Message"}
        if unknown:
            yield f"{operation} {name} has {sorted(unknown)}"
    else:
        yield f"{operation} has no error {name}"


def local(element):
    return element.tag.rsplit("}", 1)[-1]


def read(element, shape):
    """An element as the value that JSON would have for it. What is not as the shape says stays a text, or gets a name that no shape has."""
    kind, text = shape.type_name, element.text or ""
    if kind == "structure":
        names = {member.serialization.get("name", name): name for name, member in shape.members.items()}
        known = {names[local(each)]: each for each in element if local(each) in names}
        unknown = {f"element {local(each)}": None for each in element if local(each) not in names}
        return {name: read(each, shape.members[name]) for name, each in known.items()} | unknown
    if kind == "list":
        item = shape.member.serialization.get("name", "member")
        return [read(each, shape.member) if local(each) == item else None for each in element]
    if kind == "map" and all([local(part) for part in (each, *each)] == ["entry", "key", "value"] for each in element):
        return {key.text: read(value, shape.value) for key, value in element}
    readers = {
        "boolean": {"true": True, "false": False}.__getitem__,
        "integer": int,
        "long": int,
        "float": float,
        "double": float,
        "timestamp": lambda text: datetime.datetime.fromisoformat(text).timestamp(),
    }
    try:
        return readers.get(kind, str)(text)
    except (KeyError, ValueError):
        return text


def judge_xml(operation, status, body, service):
    """STS, whose answers hold a result, and EC2, whose answers are one."""
    root = xml.fromstring(body)
    if status >= 300:
        due = "Response" if service == "ec2" else "ErrorResponse"
        if local(root) != due:
            yield f"{operation}: an error is {local(root)}"
        return
    shape = model_of(service).operation_model(operation).output_shape
    if service == "ec2":
        ids = [each for each in root if local(each) == "requestId"]
        for each in ids:
            root.remove(each)
        results = [root] if len(ids) == 1 else []
    else:
        results = [each for each in root if local(each) == f"{operation}Result"]
    if local(root) != f"{operation}Response" or len(results) != 1:
        yield f"{operation}: {local(root)} with {len(results)} results"
        return
    if shape is not None:
        yield from walk(read(results[0], shape), shape, operation)
    elif len(results[0]) > 0:
        yield f"{operation} has no output"

#!/usr/bin/env python3
"""Writes a service's reduced model from botocore's model (Apache-2.0).

usage: reduce.py SERVICE OUTPUT.json [OPERATION...] [SHAPE=MEMBER,...]

Without operations it keeps all of them, as for ECS. rust_types.py then makes the Rust types.
SHAPE=MEMBER,... keeps only those members of a large structure. Run it with the botocore
of tests/requirements.txt. The model's `arguments` are those of the last run.

The model has one operation or shape a line, sorted and without documentation. The same input gives the same bytes.
`unsupported` has the names and routes of the service's other operations.
"""

import json
import pathlib
import re
import sys
from typing import Any

import botocore
import botocore.session

Shape = dict[str, Any]
Shapes = dict[str, Shape]

# What Amazon's own agent sends beyond the public model.
EXTRA_MEMBERS = {"RegisterContainerInstanceRequest": {"clientToken": "String"}}
# What Terraform's provider sends, and the model has dropped.
EXTRA_VALUES = {"SettingName": ["dualStackIPv6"]}
# The id of an instance is one character longer than in EC2.
LONGER = {"XmlStringMaxLen19": 20}
# Parts of Java's regular expressions that the regex crate spells differently.
PATTERN_SPELLINGS = {r"\uD800\uDC00-\uDBFF\uDFFF": r"\x{10000}-\x{10FFFF}", r"\p{Print}": "[[:print:]]"}
# What validation needs of a shape.
KEPT = ("type", "required", "enum", "min", "max", "pattern", "union", "document", "exception", "sensitive")
# What protocols other than JSON 1.1 need of a member.
TRAITS = ("locationName", "queryName", "location", "flattened", "timestampFormat")
# Longer enumerations, such as EC2's instance types, are not checked.
ENUM_MAX = 500
# A cluster's region can have any name.
OPEN_ENUMS = {"VPCRegion"}


def reduced(name: str, shape: Shape) -> Shape:
    """One shape with only what validation needs; references become shape names."""
    out = {key: shape[key] for key in KEPT if key in shape}
    if "members" in shape:
        members = {member: value["shape"] for member, value in shape["members"].items()}
        out["members"] = dict(sorted({**members, **EXTRA_MEMBERS.get(name, {})}.items()))
    # The regex crate has no lookahead. Handlers check these members themselves.
    if re.search(r"\(\?[=!]", shape.get("pattern", "")):
        del out["pattern"]
    for java, rust in PATTERN_SPELLINGS.items():
        if java in out.get("pattern", ""):
            out["pattern"] = out["pattern"].replace(java, rust)
    if name in LONGER:
        out["max"] = LONGER[name]
    if name in EXTRA_VALUES:
        out["enum"] = out["enum"] + EXTRA_VALUES[name]
    for reference in ("member", "key", "value"):
        if reference in shape:
            out[reference] = shape[reference]["shape"]
    return out


def wire(shapes: Shapes, shape: Shape) -> Shapes:
    """The traits of each member, list item, map key and map value that has some."""
    references = {**shape.get("members", {}), **{key: shape[key] for key in ("member", "key", "value") if key in shape}}
    merged = {name: {**shapes[one["shape"]], **one} for name, one in sorted(references.items())}
    traits = {name: {key: one[key] for key in TRAITS if key in one} for name, one in merged.items()}
    return {name: one for name, one in traits.items() if one}


def check_rest(name: str, operation: Shape, shapes: Shapes, is_xml: bool) -> None:
    """Exits if the operation needs a part of a REST protocol that the codec lacks."""
    lacking = ["a query string in its path"] * ("?" in operation["http"]["requestUri"])
    for side, places in (("input", (None, "uri", "querystring", "header")), ("output", (None, "header") if is_xml else (None,))):
        shape = shapes[operation[side]["shape"]] if side in operation else {}
        lacking += [f"a payload in its {side}"] * ("payload" in shape)
        for member, one in shape.get("members", {}).items():
            place = one.get("location")
            if place not in places or (place and shapes[one["shape"]]["type"] == "map"):
                lacking.append(f"{member} in the {place} of its {side}")
    if lacking:
        sys.exit(f"{name} has {lacking[0]}, which the codec does not support")


def reachable(shapes: Shapes, roots: list[str]) -> set[str]:
    """The names of all shapes that the roots lead to."""
    seen: set[str] = set()
    todo = list(roots)
    while todo:
        name = todo.pop()
        if name not in seen:
            seen.add(name)
            shape = shapes[name]
            todo += shape.get("members", {}).values()
            todo += [shape[key] for key in ("member", "key", "value") if key in shape]
    return seen


def json_lines(table: Shapes) -> str:
    return ",\n".join(f"    {json.dumps(name)}: {json.dumps(table[name], separators=(',', ':'))}" for name in sorted(table))


def reduced_model(service: str, arguments: list[str]) -> Shape:
    model = botocore.session.get_session().get_component("data_loader").load_service_model(service, "service-2")
    metadata, source = model["metadata"], model["shapes"]
    for name, _, members in (argument.partition("=") for argument in arguments if "=" in argument):
        source[name]["members"] = {member: source[name]["members"][member] for member in members.split(",") if member}
    shapes = {name: reduced(name, shape) for name, shape in source.items()}
    for name, shape in source.items():
        if len(shape.get("enum", [])) > ENUM_MAX or name in OPEN_ENUMS:
            del shapes[name]["enum"]
        if metadata["protocol"] != "json":
            extra = {"wire": wire(source, shape), "error": shape.get("exception") and shape.get("error", {"code": name})}
            shapes[name].update({key: value for key, value in extra.items() if value})
    shapes["Unit"] = {"type": "structure", "members": {}}
    operations: Shapes = {}
    for name in [argument for argument in arguments if "=" not in argument] or model["operations"]:
        operation = model["operations"][name]
        operations[name] = {side: operation.get(side, {"shape": "Unit"})["shape"] for side in ("input", "output")}
        operations[name]["errors"] = sorted(error["shape"] for error in operation.get("errors", []))
        if metadata["protocol"] in ("rest-json", "rest-xml"):
            check_rest(name, operation, source, metadata["protocol"] == "rest-xml")
            operations[name]["http"] = operation["http"]
    kept = reachable(shapes, [name for one in operations.values() for name in (one["input"], one["output"], *one["errors"])])
    head = {"source": f"botocore {botocore.__version__}", "arguments": " ".join(arguments), "targetPrefix": metadata.get("targetPrefix")}
    is_rest = metadata["protocol"].startswith("rest-")
    head["unsupported"] = {name: one["http"] if is_rest else None for name, one in sorted(model["operations"].items()) if name not in operations}
    if "xmlNamespace" in metadata:
        head["xmlNamespace"] = metadata["xmlNamespace"].rstrip("/") + "/"
    return {**{key: value for key, value in head.items() if value}, "operations": operations, "shapes": {name: shapes[name] for name in kept}}


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    service, output, arguments = sys.argv[1], pathlib.Path(sys.argv[2]), sys.argv[3:]
    model = reduced_model(service, arguments)
    operations, shapes = model.pop("operations"), model.pop("shapes")
    head = "".join(f'  "{key}": {json.dumps(value)},\n' for key, value in model.items())
    output.write_text(f'{{\n{head}  "operations": {{\n{json_lines(operations)}\n  }},\n  "shapes": {{\n{json_lines(shapes)}\n  }}\n}}\n')
    print(f"{service}: {len(operations)} operations, {len(shapes)} shapes")


if __name__ == "__main__":
    main()

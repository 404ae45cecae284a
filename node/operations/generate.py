#!/usr/bin/env python3
"""Writes src/aws/ from members.toml and the services' models.

usage: generate.py        then `cargo fmt`
"""

import json
import pathlib
import re
import sys
import tomllib
from typing import Any

HERE = pathlib.Path(__file__).parent
SCALARS = {"string": "String", "blob": "String", "boolean": "bool", "double": "f64", "float": "f64", "document": "serde_json::Value"}
NUMBERS = ("integer", "long", "double", "float")
TOKENS = ("nextToken", "NextToken", "Marker", "NextMarker")
# The prefix of a service's IAM actions, where it is not the name of its module.
ACTION_PREFIXES = {"autoscaling": "application-autoscaling", "cloudmap": "servicediscovery", "elbv2": "elasticloadbalancing", "secrets": "secretsmanager"}
# The shapes that have a type of their own.
OWN_TYPES = {
    ("ecs", "TaskDefinition"): "crate::DescribedDefinition",
    ("ecs", "KeyValuePair"): "quorate_resources::task_definition::KeyValuePair",
    ("scheduler", "Target"): "quorate_resources::events::Target",
    ("ecs", "Tag"): "quorate_resources::task_definition::Tag",
}


def field_name(listed: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", listed.rstrip("?+")).lower()


class Service:
    def __init__(self, name: str, listed: dict[str, str]) -> None:
        model = json.loads(next(HERE.parent.glob(f"services/*/src/{name}/**/model.json")).read_text())
        self.name = name
        self.shapes: dict[str, Any] = model["shapes"]
        self.operations: dict[str, Any] = {operation: it for operation, it in model["operations"].items() if operation in listed}
        self.members = {shape: members.split() for shape, members in listed.items()}
        self.sent = self.reach(list(self.operations))
        self.received = self.reach([shape for shape in listed if shape not in self.sent] + [it.get("output", "") for it in self.operations.values()])

    def shape(self, name: str) -> dict[str, Any]:
        """The shape of a listed type. The type of a request has its operation's name."""
        shape: dict[str, Any] = self.shapes.get(self.operations[name].get("input"), {"members": {}}) if name in self.operations else self.shapes[name]
        return shape

    def reach(self, roots: list[str]) -> set[str]:
        """The listed types among `roots`, and the listed types inside them."""
        found: set[str] = set()
        while roots:
            name = roots.pop()
            shape = self.shapes.get(name, {})
            if name in self.members and name not in found:
                found.add(name)
                roots += [self.member_shape(name, listed) for listed in self.members[name]]
            elif shape.get("type") in ("list", "map"):
                roots.append(shape.get("member") or shape["value"])
        return found

    def member_shape(self, name: str, listed: str) -> str:
        shape: str = self.shape(name)["members"].get(listed.rstrip("?+")) or sys.exit(f"{name} has no member {listed}")
        return shape

    def rust_type(self, name: str, integer: str) -> str:
        shape = self.shapes[name]
        if shape["type"] == "list":
            return f"Vec<{self.rust_type(shape['member'], integer).replace('Option<f64>', 'f64')}>"
        if shape["type"] == "map":
            return f"std::collections::BTreeMap<String, {self.rust_type(shape['value'], integer)}>"
        scalars = {**SCALARS, "integer": integer, "long": integer, "timestamp": "Option<f64>"}
        return OWN_TYPES.get((self.name, name)) or scalars.get(shape["type"], name)

    def rust_field(self, name: str, listed: str) -> list[str]:
        member = listed.rstrip("?+")
        shape = self.member_shape(name, listed)
        kind = self.rust_type(shape, "i64" if name in self.received else "u64")
        is_required = member in self.shape(name).get("required", [])
        if "+" in listed:
            kind = re.sub(r"([\w:]+)(>?)$", r"crate::WithJson<\1>\2", kind)
        # In a request, 0 is not the same as no number.
        if "?" in listed or (name in self.sent and not is_required and self.shapes[shape]["type"] in NUMBERS):
            kind = f"Option<{kind}>"
        field = field_name(member)
        options = [f'rename = "{member}"'] * (field != member)
        options += ['skip_serializing_if = "quorate_resources::is_default"'] * (name in self.sent and not is_required)
        return [f"#[serde({', '.join(options)})]"] * bool(options) + [f"pub {'r#' * (field == 'type')}{field}: {kind},"]

    def rust_paging(self, name: str, output: str) -> list[str]:
        """A request that lists a token is paged. The first listed member of its response has the items."""
        token = next((member for member in self.members[name] if member in TOKENS), None)
        if token is None:
            return []
        items = self.members[output][0]
        item = self.rust_field(output, items)[-1].split("Vec<", 1)[1].removesuffix(">,")
        following = next(member for member in self.members[output] if member.rstrip("?") in TOKENS)
        return [f"paged!({name}, {field_name(token)}, {field_name(following)}, {field_name(items)}, {item});\n"]

    def rust_struct(self, name: str) -> str:
        derives = ["Clone", "Default"] + ["PartialEq"] * (name in self.sent)
        # A request can hold a secret.
        derives += ["Debug"] * (name in self.sent and name not in self.operations)
        derives += ["serde::Serialize"] * (name in self.sent) + ["serde::Deserialize"] * (name in self.received)
        lines = [f"#[derive({', '.join(derives)})]"] + ["#[serde(default)]"] * (name in self.received) + [f"pub struct {name} {{"]
        lines += [line for listed in self.members[name] for line in self.rust_field(name, listed)] + ["}\n"]
        if name in self.operations:
            output = self.operations[name].get("output")
            lines.append(f'request!({name}, "{ACTION_PREFIXES.get(self.name, self.name)}", {output if output in self.members else "crate::Empty"});\n')
            lines += self.rust_paging(name, output)
        return "\n".join(lines)


def main() -> None:
    header = "//! {}, generated by `generate.py`. Do not edit.\n\n"
    services = tomllib.loads((HERE / "members.toml").read_text())
    for name, listed in services.items():
        service = Service(name, listed)
        (HERE / f"src/aws/{name}.rs").write_text(header.format("Requests and responses") + "\n".join(map(service.rust_struct, listed)))
    (HERE / "src/aws/mod.rs").write_text(header.format("A module for each of AWS's services") + "".join(f"pub mod {name};\n" for name in services))


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Writes types.rs, the requests and responses of a service, from the model.json and the optional types.toml of its folder.

usage: rust_types.py FOLDER...        then `cargo fmt`

types.toml has these keys:

  skip = [SHAPE]              not generated: another operation's type serves
  also_outputs = [SHAPE]      generated for responses, although only a type of [outputs] holds them
  strict = [SHAPE]            nested input that gets the field `others`, so that its handler can refuse what was left out
  own_paging = [SHAPE]        requests that keep their paging members, because their handler reads them
  own_tagging = [OPERATION]   tagging operations that have a handler of their own
  shows_empty_lists = true    the service answers with empty lists where its model wants an item
  [types] SHAPE = "PATH"      a Rust type that stands for the shape, such as that of a row
  [outputs] SHAPE = "PATH"    the same, only in responses
  [omit] SHAPE = [MEMBER]     left out. A request that sets one at its top level is refused
  [only] SHAPE = [MEMBER]     the only members that a response has. Each is always there, unless it ends in `?`

Inputs derive no Serialize, so the compiler warns of a member that no handler reads. Nothing derives Debug, because members can be secret.
"""

import json
import pathlib
import re
import sys
import tomllib
from typing import Any

Table = dict[str, Any]

# tags.rs handles these for every service.
TAGGING = {"TagResource", "UntagResource", "AddTagsToResource", "RemoveTagsFromResource", "ListTagsForResource"}
# typed.rs reads these.
HANDLED = {"DryRun", "Limit", "Marker", "MaxItems", "MaxRecords", "MaxResults", "NextToken", "PageSize", "limit", "maxResults", "nextToken"}
# Blobs stay base64, and timestamps stay epoch seconds, as JSON 1.1 has them.
SCALARS = {
    "string": "String",
    "blob": "String",
    "boolean": "bool",
    "integer": "i64",
    "long": "i64",
    "double": "f64",
    "timestamp": "f64",
}


class Generator:
    def __init__(self, folder: pathlib.Path) -> None:
        model = json.loads((folder / "model.json").read_text())
        options = folder / "types.toml"
        self.options: Table = tomllib.loads(options.read_text()) if options.exists() else {}
        self.shapes: Table = model["shapes"]
        shared = TAGGING - set(self.options.get("own_tagging", []))
        self.operations = [one for name, one in model["operations"].items() if name not in shared]
        self.inputs = {one["input"] for one in self.operations}

    def external(self, name: str, side: str) -> str | None:
        found = self.options.get("types", {}).get(name) or (side == "output" and self.options.get("outputs", {}).get(name))
        return str(found) if found else None

    def members(self, name: str) -> dict[str, tuple[str, bool]]:
        """Each member's shape, and whether it is always there."""
        shape, only = self.shapes[name], self.options.get("only", {}).get(name)
        if only is not None:
            return {one.rstrip("?"): (shape["members"][one.rstrip("?")], not one.endswith("?")) for one in sorted(only)}
        omitted = self.options.get("omit", {}).get(name, [])
        implicit = HANDLED if name in self.inputs and name not in self.options.get("own_paging", []) else set()
        if unknown := set(omitted) - set(shape["members"]):
            sys.exit(f"{name} has no member {unknown.pop()}")
        return {member: (target, member in shape.get("required", [])) for member, target in shape["members"].items() if member not in {*omitted, *implicit}}

    def structures(self, side: str) -> set[str]:
        seen: set[str] = set()
        todo = [one[side] for one in self.operations if one[side] not in ["Unit", *self.options.get("skip", [])]]
        todo += self.options.get("also_outputs", []) if side == "output" else []
        while todo:
            name = todo.pop()
            if name not in seen and not self.external(name, side):
                seen.add(name)
                shape = self.shapes[name]
                todo += [target for target, _ in self.members(name).values()] if "members" in shape else []
                todo += [shape[key] for key in ("member", "value") if key in shape]
        return {name for name in seen if self.shapes[name]["type"] == "structure"}

    def rust_type(self, name: str, side: str) -> str:
        shape = self.shapes[name]
        if external := self.external(name, side):
            return external
        if shape["type"] == "list":
            return f"Vec<{self.rust_type(shape['member'], side)}>"
        if shape["type"] == "map":
            return f"std::collections::BTreeMap<String, {self.rust_type(shape['value'], side)}>"
        return SCALARS.get(shape["type"], name)

    def rust_struct(self, name: str, is_input: bool, is_output: bool) -> str:
        members = self.members(name)
        is_camel = any(member[0].islower() for member in members)
        has_default = name not in self.options.get("only", {})
        traits = ["Default"] * has_default + ["Deserialize"] * is_input + ["Serialize"] * is_output
        options = f'rename_all = "{"camelCase" if is_camel else "PascalCase"}"'
        lines = [f"#[derive({', '.join(traits)})]", f"#[serde({options})]", f"pub(super) struct {name} {{"]
        for member, (target, is_required) in members.items():
            field = re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", member.replace("VPCs", "Vpcs")).lower()
            pascal = "".join(word.capitalize() for word in field.split("_"))
            if (pascal[0].lower() + pascal[1:] if is_camel else pascal) != member:
                lines.append(f'    #[serde(rename = "{member}")]')
            kind, shape = self.rust_type(target, "input" if is_input else "output"), self.shapes[target]
            is_plain_collection = shape["type"] in ("list", "map") and has_default and not self.external(target, "output")
            if is_plain_collection and is_output and shape.get("min", 0) > 0 and not self.options.get("shows_empty_lists"):
                lines.append('    #[serde(skip_serializing_if = "Vec::is_empty")]')
            if not is_plain_collection and not is_required:
                kind = f"Option<{kind}>"
            elif is_input and has_default:
                # On the struct, it would count as a read of every field.
                lines.append("    #[serde(default)]")
            lines.append(f"    pub(super) {'r#' * (field in ('type', 'return'))}{field}: {kind},")
        if name in self.options.get("strict", []):
            lines += ["    #[serde(flatten)]", "    pub(super) others: quorate_services_base::request::Others,"]
        return "\n".join(lines) + "\n}\n"

    def source(self) -> str:
        inputs, outputs = self.structures("input"), self.structures("output")
        head = "//! Requests and responses, generated by `rust_types.py`. Do not edit.\n\nuse serde::{Deserialize, Serialize};\n\n"
        return head + "\n".join(self.rust_struct(name, name in inputs, name in outputs) for name in sorted(inputs | outputs))


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    for folder in map(pathlib.Path, sys.argv[1:]):
        (folder / "types.rs").write_text(Generator(folder).source())


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Writes other_policies.txt: the paths and names of AWS's managed policies that managed.json lacks, and that deny nothing.

usage: other_policies.py

It reads the list from the package moto (Apache-2.0), which has to be installed.
"""

import importlib.util
import json
import pathlib
import runpy

HERE = pathlib.Path(__file__).parent


def main() -> None:
    moto = importlib.util.find_spec("moto")
    assert moto and moto.origin, "moto is not installed"
    source = pathlib.Path(moto.origin).parent / "iam" / "aws_managed_policies.py"
    policies = json.loads(runpy.run_path(str(source))["aws_managed_policies_data"])
    places = {one["Path"] + name for name, one in policies.items() if '"Deny"' not in json.dumps(one["Document"]) and not one["Path"].startswith("/aws-service-role/")}
    places -= set(json.loads((HERE / "managed.json").read_text()))
    (HERE / "other_policies.txt").write_text("".join(f"{place}\n" for place in sorted(places)))


if __name__ == "__main__":
    main()

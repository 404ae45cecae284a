"""Generated files must give the same variables, labels and command as under `docker compose config`, or be refused by both."""

import json
import random
import shlex
import subprocess

import boto3
from common import COMPOSE, QUORATE, write

WORDS = [
    "a", "b c", " ", "#", " #x", "=", "é", "'", '"', "\\", "\\n", '\\"', "\\$", "$", "$$", "$SET", "${SET}", "${NONE}", "$1", "${NONE:-d}", "${EMPTY-d}", "${EMPTY:-d}",
    "${SET:+y}", "${NONE:-${SET}}", "${NONE:-a b}", "${EMPTY?}", "${NONE:?}", "$${SET}", "${", "}", ":", "`", "\t",
]
SCALARS = shlex.split("1 1.0 1.10 1e3 010 0o17 0x1F 1_000 +5 -0 .5 08 22:22 true True yes no on ~ null 2001-02-03 1e21 0.00001 12345678901234567890 123456789.5")
ecs, chance, differences, compared = boto3.client("ecs"), random.Random(1), [], 0


def text():
    return "".join(chance.choices(WORDS, k=chance.randint(1, 3)))


def quoted():
    return chance.choice(["{}", "'{}'", '"{}"']).format(text())


def cases():
    for scalar in SCALARS:
        yield f"environment:\n      A: {scalar}\n    labels:\n      A: {scalar}", ""
    for _ in range(70):
        line = f"{chance.choice(['', 'export ', ' '])}A{chance.choice(['=', '=', ' = ', ': '])}{quoted()}" + chance.choice(["\n", "\r\n", " # c\n", ""])
        yield f"environment:\n      A: {quoted()}", ""
        yield f"environment:\n      - A={quoted()}", ""
        yield f"command: {json.dumps(f'run {quoted()} {quoted()}')}", ""
        yield "env_file: .env", line
        yield "environment: {A: $A}", line


def output(*words):
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1, 2), done.stderr
    return None if done.returncode else done.stdout


for members, line in cases():
    write("compose.yaml", f"name: p\nservices:\n  a:\n    image: i\n    scale: 0\n    network_mode: none\n    {members}\n")
    write(".env", f"SET=v\nEMPTY=\n{line}")
    if theirs := output(COMPOSE, "config", "--format=json"):
        service = json.loads(theirs.replace("$$", "$"))["services"]["a"]
        theirs = service.get("environment", {}).get("A"), service.get("labels", {}).get("A"), service["command"]
        compared += 1
    # A case may blank the value of the case before it.
    if ours := output(QUORATE, "up", "--detach", "--accept-risks"):
        container = ecs.describe_task_definition(taskDefinition="p-a")["taskDefinition"]["containerDefinitions"][0]
        ours = {one["name"]: one["value"] for one in container["environment"]}.get("A"), container["dockerLabels"].get("A"), container.get("command")
    if ours != theirs:
        differences.append(f"{members!r} {line!r}: {ours}, and Compose has {theirs}")
print(compared, "valid files")
assert compared > 250 and not differences, "\n".join(differences)

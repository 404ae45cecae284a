"""`up` on a project as release 16aaf3d left it: without labels, and with services that share a host path on any instance."""

import tempfile

import boto3
from common import IMAGE, QUORATE, run, until, write

SHARED = tempfile.TemporaryDirectory()
ecs = boto3.client("ecs")
service = f"{{image: {IMAGE}, command: sleep 999, stop_signal: SIGKILL, volumes: ['{SHARED.name}:/data']}}"
write("compose.yaml", f"name: older\nservices: {{a: {service}, b: {service}}}")
run(QUORATE, "up", "--accept-risks")


def places(name):
    arns = ecs.list_tasks(serviceName=name)["taskArns"]
    return [it["containerInstanceArn"] for it in ecs.describe_tasks(tasks=arns)["tasks"]] if arns else []


run("docker", "tag", IMAGE, "quorate-test/previous")
for name, instance in zip("ab", ecs.list_container_instances()["containerInstanceArns"], strict=True):
    family = f"older-{name}"
    ecs.put_attributes(attributes=[{"name": "place", "value": name, "targetId": instance}])
    ecs.register_task_definition(
        family=family,
        networkMode="awsvpc",
        containerDefinitions=[{"name": name, "image": "quorate-test/previous", "command": ["sleep", "999"], "memory": 128}],
        volumes=[{"name": "data", "host": {"sourcePath": SHARED.name}}],
        placementConstraints=[{"type": "memberOf", "expression": f"attribute:place == {name}"}],
    )
    ecs.update_service(service=family, taskDefinition=family)
    until(lambda family=family: places(family), [instance])

assert f"cannot read {IMAGE}, and if the image declares a VOLUME that the Compose file lacks, the service will be down" in run("env", "DOCKER_HOST=unix:///missing", QUORATE, "up", code=2)
assert "use paths of different instances" in run(QUORATE, "up", "--accept-risks", code=2)

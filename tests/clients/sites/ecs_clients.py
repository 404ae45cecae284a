"""Runs other projects' ECS clients, unchanged, against machines in namespaces. The argument names the check."""

import gzip
import json
import os
import pathlib
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest.mock import MagicMock

from machines import (
    BUSYBOX,
    HOME,
    OFFICE,
    SUBNET,
    Machine,
    boto3,
    create_subnet,
    found,
    main,
    make_first_node_leader,
    office,
    read_log,
    token,
    until,
)

REPOSITORY = pathlib.Path(__file__).parents[3]
NETWORK = {"awsvpcConfiguration": {"subnets": [SUBNET]}}
MINIO = f"http://{OFFICE}:9000"
# The application in the task. It has no setting of its own, and the same code would run on AWS.
APPLICATION = """
import boto3
secret = boto3.client("secretsmanager").get_secret_value(SecretId="pin")["SecretString"]
print(secret, boto3.client("s3").get_object(Bucket="shop", Key="price")["Body"].read().decode())
"""


def start(flags=""):
    ecs = found(f"quorate init --advertise {OFFICE} {flags}")
    create_subnet()
    return ecs


def worker(flags="", variables=""):
    machine = Machine("worker", has_nat=False)
    machine.run_agent(f"quorate join {token()}", flags, variables)
    until("the worker", machine.is_connected)
    return machine


def define_job(ecs):
    logs = {"logDriver": "awslogs", "options": {"awslogs-group": "jobs", "awslogs-stream-prefix": "ecs", "awslogs-region": "us-east-1"}}
    boto3.client("logs").create_log_group(logGroupName="jobs")
    container = {"name": "main", "image": BUSYBOX, "command": ["sleep", "3600"], "logConfiguration": logs}
    ecs.register_task_definition(family="job", requiresCompatibilities=["FARGATE"], networkMode="awsvpc", cpu="256", memory="512", containerDefinitions=[container])


def airflow():
    """Airflow's operator runs 50 Fargate jobs at once on a machine that fits three. It talks to a follower, and the leader is killed."""
    from airflow.providers.amazon.aws.operators.ecs import EcsRunTaskOperator

    ecs = start()
    for number in (2, 3):
        listeners = f"--api {OFFICE}:{number}570 --peer {OFFICE}:{number}571 --health 127.0.0.1:{number}572"
        office.start(f"node{number}", f"exec quorate join {token('quorate token create --role node')} --data-dir node{number} --blob-reserve-mib 0 {listeners}")
    until("three voters", lambda: office.sh("quorate node ls").lower().count("follower") == 2)
    worker("--cpu 768 --memory 4096")
    define_job(ecs)
    os.environ.update({name: f"https://{OFFICE}:2570" for name in os.environ if name.startswith("AWS_ENDPOINT_URL")})

    def run(number):
        overrides = {"containerOverrides": [{"name": "main", "command": ["sh", "-c", f"sleep 1; echo result {number}"]}]}
        operator = EcsRunTaskOperator(
            task_id=f"job{number}",
            aws_conn_id=None,
            cluster="default",
            task_definition="job",
            launch_type="FARGATE",
            overrides=overrides,
            network_configuration=NETWORK,
            awslogs_group="jobs",
            awslogs_stream_prefix="ecs/main",
            awslogs_fetch_interval=timedelta(seconds=5),
            waiter_delay=3,
        )
        return operator.execute(MagicMock())

    with ThreadPoolExecutor(50) as pool:
        results = [pool.submit(run, number) for number in range(50)]
        until("the queue in the status", lambda: "Tasks that wait for capacity" in office.attempt("quorate status").stdout)
        until("ten results", lambda: sum(result.done() for result in results) >= 10, 240)
        make_first_node_leader()
        office.sh("pkill -9 -f 'quorate [i]nit'")
        assert [result.result() for result in results] == [f"result {number}" for number in range(50)]


def lost_job():
    """Prometheus finds the machine. The machine then loses power during a Dagster run, and its job is given up."""
    import dagster
    from dagster_aws.pipes import PipesECSClient

    ecs = start("--lost-after 10s --give-up-after 5s")
    machine = worker()
    define_job(ecs)
    discovery = {"region": "us-east-1", "endpoint": os.environ["AWS_ENDPOINT_URL_EC2"], "refresh_interval": "2s"}
    (HOME / "prometheus.yml").write_text(json.dumps({"scrape_configs": [{"job_name": "machines", "ec2_sd_configs": [discovery]}]}))
    office.start("prometheus", f"exec {os.path.dirname(sys.executable)}/prometheus --web.listen-address 127.0.0.1:9090")
    target = f'"__address__":"{machine.address}:80"'
    until("Prometheus's target", lambda: target in office.attempt("curl -s 127.0.0.1:9090/api/v1/targets").stdout)

    @dagster.asset
    def report(context):
        request = {"taskDefinition": "job", "launchType": "FARGATE", "networkConfiguration": NETWORK, "count": 1}
        return PipesECSClient().run(context=context, run_task_params=request).get_materialize_result()

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(dagster.materialize, [report], raise_on_error=False)
        (task,) = until("the job", lambda: ecs.list_tasks()["taskArns"])
        until("the running job", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "RUNNING")
        machine.cut_power()
        until("the end of the run", result.done, 180)
    (stopped,) = ecs.describe_tasks(tasks=[task])["tasks"]
    assert (stopped["containers"][0]["exitCode"], result.result().success) == (137, False), stopped
    assert "non-zero exit code" in str(result.result().get_step_failure_events()[0].step_failure_data.error)


def start_minio(issuer):
    """Starts MinIO, which trusts the cluster's tokens. Returns an S3 client, and the ARN of the role for those tokens."""
    office.sh("mkdir -p minio .minio/certs/CAs; quorate ca show >.minio/certs/CAs/quorate.crt")
    openid = {"CONFIG_URL": f"{issuer}/.well-known/openid-configuration", "CLIENT_ID": "sts.amazonaws.com", "ROLE_POLICY": "readonly"}
    variables = " ".join(f"MINIO_IDENTITY_OPENID_{name}={value}" for name, value in openid.items())
    variables += " MINIO_ROOT_USER=operator MINIO_ROOT_PASSWORD=bucket-secret MINIO_UPDATE=off MINIO_BROWSER=off"
    office.start("minio", f"{variables} exec $QUORATE_IMAGE_TOOLS/minio server --address {OFFICE}:9000 minio")
    role = until("MinIO's role", lambda: re.search(r"arn:minio:iam:[\w:/-]+", read_log("minio")))[0]
    until("MinIO", lambda: not office.attempt(f"curl -f {MINIO}/minio/health/ready").returncode)
    return boto3.client("s3", endpoint_url=MINIO, aws_access_key_id="operator", aws_secret_access_key="bucket-secret"), role


def both_sides():
    """A task reads a secret of the cluster and an object of MinIO, which stands for AWS. A balancer's access log reaches MinIO."""
    ecs = start()
    issuer = os.environ["AWS_ENDPOINT_URL_ECS"]
    office.sh(f"quorate oidc issuer --url {issuer}; printf 1234 | quorate secret set pin")
    s3, role = start_minio(issuer)
    s3.create_bucket(Bucket="shop")
    s3.put_object(Bucket="shop", Key="price", Body=b"42")
    machine = worker(f"--s3-endpoint {MINIO}", "AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=bucket-secret")

    def policy(**statement):
        return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})

    iam = boto3.client("iam")
    iam.create_role(RoleName="app", AssumeRolePolicyDocument=policy(Action="sts:AssumeRole", Principal={"Service": "ecs-tasks.amazonaws.com"}))
    iam.put_role_policy(RoleName="app", PolicyName="pin", PolicyDocument=policy(Action="secretsmanager:GetSecretValue", Resource="*"))
    # The image has no Python, so the container gets the machine's. The two endpoints stand for AWS's own.
    paths = {f"v{number}": path for number, path in enumerate([sys.prefix, "/lib", "/lib64"])}
    variables = {"AWS_ROLE_ARN": role, "AWS_ENDPOINT_URL_STS": MINIO, "AWS_ENDPOINT_URL_S3": MINIO, "AWS_EC2_METADATA_DISABLED": "true"}
    container = {
        "name": "main",
        "image": BUSYBOX,
        "memory": 256,
        "command": [sys.executable, "-c", APPLICATION],
        "environment": [{"name": name, "value": value} for name, value in variables.items()],
        "mountPoints": [{"sourceVolume": name, "containerPath": path, "readOnly": True} for name, path in paths.items()],
    }
    volumes = [{"name": name, "host": {"sourcePath": path}} for name, path in paths.items()]
    ecs.register_task_definition(family="app", taskRoleArn="app", volumes=volumes, containerDefinitions=[container])
    task = ecs.run_task(taskDefinition="app")["tasks"][0]["taskArn"]
    until("the end of the task", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "STOPPED")
    printed = until("the task's output", lambda: office.sh(f"quorate logs {task.split('/')[-1]}"))
    assert "1234 42" in printed, printed

    balancers = boto3.client("elbv2")
    arn = balancers.create_load_balancer(Name="web")["LoadBalancers"][0]["LoadBalancerArn"]
    settings = {"enabled": "true", "bucket": "shop", "prefix": "logs"}
    balancers.modify_load_balancer_attributes(LoadBalancerArn=arn, Attributes=[{"Key": f"access_logs.s3.{name}", "Value": value} for name, value in settings.items()])
    answer = {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": "open"}}
    balancers.create_listener(LoadBalancerArn=arn, Protocol="HTTP", Port=80, DefaultActions=[answer])
    until("the balancer", lambda: office.page(machine.address) == "open")
    (delivered, *_) = until("the access log", lambda: s3.list_objects_v2(Bucket="shop", Prefix="logs/AWSLogs/").get("Contents"))
    line = gzip.decompress(s3.get_object(Bucket="shop", Key=delivered["Key"])["Body"].read()).decode()
    assert f'200 - 0 0 "GET http://{machine.address}:80/ HTTP/1.1" "curl/' in line, line


def ec2_stack():
    """Applies an EC2 stack whose group gets its machines from the shipped scaling provider."""
    provider = HOME / "provider"
    provider.write_text(f'#!/bin/sh\nQUORATE_MACHINES={HOME}/machines QUORATE_BIN={HOME}/quorate exec {REPOSITORY}/deploy/scaling/namespaces "$@"\n')
    provider.chmod(0o755)
    (HOME / "node.toml").write_text(f'[scaling-groups."shop-*"]\nprovider = "{provider}"\nmax = 5\n')
    ecs = start("--config node.toml")
    office.sh(f"mkdir stack .aws; cp {REPOSITORY}/tests/clients/terraform/ec2/main.tf stack; quorate oidc issuer --url $AWS_ENDPOINT_URL_ECS")
    # The state and a bucket are in MinIO, with the configuration from the guide.
    s3, _ = start_minio(os.environ["AWS_ENDPOINT_URL_ECS"])
    s3.create_bucket(Bucket="shop-state")
    (HOME / ".aws/credentials").write_text("[buckets]\naws_access_key_id = operator\naws_secret_access_key = bucket-secret\n")
    blocks = re.findall(r"```hcl\n(.*?)```", (REPOSITORY / "docs/how-to/aws.md").read_text(), re.DOTALL)
    bucket = 'resource "aws_s3_bucket" "logs" {\n  provider = aws.buckets\n  bucket = "logs"\n}\n'
    (HOME / "stack/buckets.tf").write_text("".join(blocks).replace("https://s3.example.com", MINIO) + bucket)

    def tofu(stage, arguments):
        # The endpoint of every service is set, so that no call leaves the namespace.
        return office.sh(f"cd stack; TF_VAR_stage={stage} AWS_ENDPOINT_URL=$AWS_ENDPOINT_URL_ECS TF_CLI_ARGS=-no-color CHECKPOINT_DISABLE=1 $QUORATE_TOFU {arguments}")

    def machines():
        return len(ecs.list_container_instances(cluster="shop")["containerInstanceArns"])

    tofu(1, "init")
    tofu(1, "plan -out plan")
    assert "do not protect machines" in tofu(1, "show -json plan | quorate check - --keep-in-aws aws.buckets")
    for stage in (1, 2):
        tofu(stage, "apply -auto-approve")
        assert machines() == stage, machines()
        tofu(stage, "plan -detailed-exitcode")
    assert s3.head_object(Bucket="shop-state", Key="quorate.tfstate") and s3.head_bucket(Bucket="logs")
    status = office.attempt("quorate status").stdout
    assert "--attribute 'quorate.auto-scaling-group=legacy'" in " ".join(status.split()) and not os.path.exists("/run/user-data-ran"), status
    tofu(2, "destroy -auto-approve")
    until("no machine", lambda: not list(HOME.glob("machines/quorate-*")))
    # The provider's retries must not hide a server error.
    codes = set(re.findall(r'^quorate_api_requests_total.*code="(\d+)"', office.sh("curl -f 127.0.0.1:6572/metrics"), re.MULTILINE))
    assert "200" in codes and max(codes) < "500", codes


if __name__ == "__main__":
    main({"airflow": airflow, "lost_job": lost_job, "both_sides": both_sides, "ec2_stack": ec2_stack})

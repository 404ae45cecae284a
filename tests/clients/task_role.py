"""With no argument, creates the roles of a task. As the task's command, uses the credentials that boto3 finds by itself."""

import json
import sys

import boto3
from botocore.exceptions import ClientError


def policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


if sys.argv[1:]:
    session = boto3.Session(region_name="us-east-1")
    assert session.get_credentials().method == "container-role"
    if sys.argv[1] == "call":
        assert ":assumed-role/app/" in session.client("sts").get_caller_identity()["Arn"]
        ecs = session.client("ecs")
        assert ecs.list_clusters()["clusterArns"]
        try:
            ecs.create_cluster(clusterName="mine")
            sys.exit("the role may not create a cluster")
        except ClientError as error:
            assert error.response["Error"]["Code"] == "AccessDeniedException"
else:
    iam = boto3.client("iam")
    trust = policy(Action="sts:AssumeRole", Principal={"Service": "ecs-tasks.amazonaws.com"})
    rights = {
        "app": policy(Action="ecs:ListClusters", Resource="*"),
        "execution": policy(Action="secretsmanager:GetSecretValue", Resource="arn:aws:secretsmanager:*:*:secret:db-??????"),
    }
    for name, document in rights.items():
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)
        iam.put_role_policy(RoleName=name, PolicyName="rights", PolicyDocument=document)
    for name in ("db", "other"):
        boto3.client("secretsmanager").create_secret(Name=name, SecretString="value")

"""Calls each kind of route as each kind of caller, and prints one row of allowed routes for each.

Arguments: the endpoint, the ARN of a task in the default cluster, and NAME=ID:SECRET for each caller.
"""

import http.client
import json
import os
import ssl
import sys

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

endpoint, task, *callers = sys.argv[1:]


def rpc(service, target, body, **headers):
    headers |= {"X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.1"}
    return service, "POST", "/", headers, json.dumps(body)


def ecs(operation, body, **headers):
    return rpc("ecs", f"AmazonEC2ContainerServiceV20141113.{operation}", body, **headers)


def own(operation, body):
    return rpc("ecs", f"Quorate_20261122.{operation}", body)


def query(service, text):
    return service, "POST", "/", {"Content-Type": "application/x-www-form-urlencoded"}, text


ROUTES = {
    "identity": query("sts", "Action=GetCallerIdentity&Version=2011-06-15"),
    "read": ecs("ListTasks", {}),
    "read-own": ecs("ListTasks", {"cluster": "own"}),
    "write": ecs("TagResource", {"resourceArn": task, "tags": [{"key": "a", "value": "b"}]}),
    "write-own": ecs("UpdateCluster", {"cluster": "own"}),
    "past": ecs("ListTasks", {}, **{"X-Quorate-At": "0s"}),
    "output": own("DescribeTaskOutput", {"tasks": [task]}),
    "events": ("ecs", "GET", "/events", {}, ""),
    "events-own": ("ecs", "GET", "/events?cluster=own", {}, ""),
    "backup": ("ecs", "GET", "/backup", {}, ""),
    "token": own("CreateJoinToken", {"role": "node"}),
    "secret": rpc("secretsmanager", "secretsmanager.GetSecretValue", {"SecretId": "db"}),
    "parameter": rpc("ssm", "AmazonSSM.GetParametersByPath", {"Path": "/"}),
    "iam": query("iam", "Action=ListUsers&Version=2010-05-08"),
    "ec2": query("ec2", "Action=DescribeInstances&Version=2016-11-15"),
    "rest": ("scheduler", "GET", "/schedule-groups", {}, ""),
}


def is_allowed(key, service, method, path, headers, body):
    request = AWSRequest(method, f"https://{endpoint}{path}", dict(headers), body)
    if key:
        SigV4Auth(Credentials(*key.split(":")), service, "us-east-1").add_auth(request)
    context = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    connection = http.client.HTTPSConnection(endpoint, context=context)
    connection.request(method, path, body, dict(request.headers))
    response = connection.getresponse()
    if response.status != 200:
        text = response.read().decode()
        assert "is not authorized to perform" in text if key else 400 <= response.status < 500, (path, headers, text)
    connection.close()
    return response.status == 200


for caller in callers:
    name, _, key = caller.partition("=")
    allowed = [route for route, request in ROUTES.items() if is_allowed(key, *request)]
    print(f"{name}: {'all' if len(allowed) == len(ROUTES) else ' '.join(allowed)}".strip())

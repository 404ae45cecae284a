"""`network.py create` makes a VPC, three groups and a Cloud Map service, and prints their ids. `network.py SERVICE OPERATION JSON` makes one call."""

import json
import sys
import time

import boto3


def create():
    ec2, cloud_map = boto3.client("ec2"), boto3.client("servicediscovery")
    vpc = ec2.create_vpc(CidrBlock="10.20.0.0/16")["Vpc"]["VpcId"]
    ids = {name: ec2.create_security_group(VpcId=vpc, GroupName=name, Description=name)["GroupId"] for name in ("app", "db", "other")}
    ids["subnet"] = ec2.create_subnet(VpcId=vpc, CidrBlock="10.20.1.0/24")["Subnet"]["SubnetId"]
    from_app = {"UserIdGroupPairs": [{"GroupId": ids["app"]}]}
    allowed = [{"IpProtocol": "tcp", "FromPort": 8080, "ToPort": 8081}, {"IpProtocol": "icmp", "FromPort": 8, "ToPort": -1}]
    ec2.authorize_security_group_ingress(GroupId=ids["db"], IpPermissions=[{**one, **from_app} for one in allowed])
    operation = cloud_map.create_private_dns_namespace(Name="shop.local", Vpc=vpc)["OperationId"]
    namespace = cloud_map.get_operation(OperationId=operation)["Operation"]["Targets"]["NAMESPACE"]
    records = [{"Type": kind, "TTL": 5} for kind in ("A", "SRV")]
    ids["registry"] = cloud_map.create_service(Name="db", NamespaceId=namespace, DnsConfig={"DnsRecords": records})["Service"]["Arn"]
    return ids


def call(service, operation, parameters):
    method = getattr(boto3.client(service), operation)
    return {"SentAt": time.time(), **method(**json.loads(parameters))}


print(json.dumps(create() if sys.argv[1] == "create" else call(*sys.argv[1:]), default=str))

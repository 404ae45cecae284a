"""Schedule groups through boto3: the REST JSON protocol from a real client to the handlers and back."""

import boto3
from botocore.exceptions import ClientError

scheduler = boto3.client("scheduler")


def refusal(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"], error.response["ResponseMetadata"]["HTTPStatusCode"]
    raise AssertionError(f"{arguments} was accepted")


arn = scheduler.create_schedule_group(Name="nightly", ClientToken="a", Tags=[{"Key": "a b", "Value": "1"}])["ScheduleGroupArn"]
assert scheduler.create_schedule_group(Name="nightly", ClientToken="a")["ScheduleGroupArn"] == arn
assert refusal(scheduler.create_schedule_group, Name="nightly") == ("ConflictException", 409)
group = scheduler.get_schedule_group(Name="nightly")
assert (group["Arn"], group["State"]) == (arn, "ACTIVE") and group["CreationDate"].year > 2000

pages = scheduler.get_paginator("list_schedule_groups").paginate(PaginationConfig={"PageSize": 1})
assert [[one["Name"] for one in page["ScheduleGroups"]] for page in pages] == [["default"], ["nightly"]]

scheduler.tag_resource(ResourceArn=arn, Tags=[{"Key": "c", "Value": "2"}, {"Key": "d", "Value": "3"}])
scheduler.untag_resource(ResourceArn=arn, TagKeys=["a b", "c"])
assert scheduler.list_tags_for_resource(ResourceArn=arn)["Tags"] == [{"Key": "d", "Value": "3"}]

scheduler.delete_schedule_group(Name="nightly")
assert refusal(scheduler.get_schedule_group, Name="nightly") == ("ResourceNotFoundException", 404)
assert refusal(scheduler.delete_schedule_group, Name="default") == ("ValidationException", 400)
assert scheduler.list_schedules()["Schedules"] == []
print("schedule groups done")

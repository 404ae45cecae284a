"""Calls CloudWatch with botocore in each of its three protocols, and prints those that worked."""

import datetime
import os

import botocore.args
import botocore.model
import botocore.session

NOW = datetime.datetime.now(datetime.UTC).replace(second=0, microsecond=0)


def check(protocol):
    botocore.args.PRIORITY_ORDERED_SUPPORTED_PROTOCOLS = botocore.model.PRIORITY_ORDERED_SUPPORTED_PROTOCOLS = (protocol,)
    client = botocore.session.get_session().create_client("cloudwatch", endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"])
    sent = []
    client.meta.events.register("before-send", lambda request, **_: sent.append(request.headers))
    # Large enough to be compressed.
    data = [{"MetricName": f"metric-{number}", "Value": number + 0.1, "Timestamp": NOW, "Unit": "Count"} for number in range(300)]
    client.put_metric_data(Namespace=protocol, MetricData=data)
    kind = {"json": b"json", "query": b"form", "smithy-rpc-v2-cbor": b"cbor"}[protocol]
    assert sent[0]["Content-Encoding"] == b"gzip" and kind in sent[0]["Content-Type"], sent[0]

    metric = {"Namespace": protocol, "MetricName": "metric-7"}
    query = {"Id": "a", "MetricStat": {"Metric": metric, "Period": 60, "Stat": "Sum"}}
    found = client.get_metric_data(MetricDataQueries=[query], StartTime=NOW, EndTime=NOW + datetime.timedelta(minutes=1))["MetricDataResults"][0]
    assert (found["Timestamps"], found["Values"]) == ([NOW], [7.1]), found

    client.put_metric_alarm(AlarmName=protocol, Statistic="Sum", Period=60, EvaluationPeriods=1, Threshold=1, ComparisonOperator="LessThanThreshold", **metric)
    alarm = client.describe_alarms(AlarmNames=[protocol])["MetricAlarms"][0]
    assert (alarm["Threshold"], alarm["Period"], alarm["AlarmConfigurationUpdatedTimestamp"] >= NOW) == (1.0, 60, True), alarm
    try:
        client.put_metric_data(Namespace="AWS/ECS", MetricData=data[:1])
    except client.exceptions.InvalidParameterValueException as error:
        assert error.response["Error"]["Code"] == "InvalidParameterValue", error.response
        return protocol
    raise AssertionError("a reserved namespace was accepted")


print(*map(check, ["json", "smithy-rpc-v2-cbor", "query"]))

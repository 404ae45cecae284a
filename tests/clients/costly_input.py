"""Sends generated input that multiplies its own work, and checks what each input costs.

usage: costly_input.py SEED NODE_PID QUORATE

The caps count processor time, so a busy machine does not change the result. They allow for a build without optimization.
"""

import collections
import json
import os
import random
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

SEED, NODE, QUORATE = sys.argv[1:]
NODE_MIB, CLI_MIB, SECONDS = 700, 1000, 20
rng = random.Random(SEED)
is_smallest = False
config = Config(retries={"total_max_attempts": 1}, read_timeout=300, parameter_validation=False)
cloudwatch, events, logs, iam, ecs = (
    boto3.client(name, endpoint_url=os.environ["AWS_ENDPOINT_URL_ECS"], config=config) for name in ("cloudwatch", "events", "logs", "iam", "ecs")
)


def size(most):
    """Some sizes are near the limit, and the others are spread over all orders of magnitude."""
    if is_smallest:
        return 1
    return max(1, int(most * rng.uniform(0.7, 1) if rng.random() < 0.3 else most ** rng.random()))


def queries(count):
    search = " OR ".join(["load"] * size(100))
    made = [
        {"Id": "m", "MetricStat": {"Metric": {"Namespace": "Costly", "MetricName": "load"}, "Period": 60, "Stat": "Sum"}},
        {"Id": "s", "Expression": f"SEARCH('{search}', 'Sum', 60)"},
    ]
    for number in range(count):
        last = made[-1]["Id"]
        array = ",".join([last] * size(120))
        forms = [f"[{array}]", f"SUM([{array}])", f"REMOVE_EMPTY([{last}])", f"FILL({last},LINEAR)", f"[{last},s,METRICS()]", f"m*SUM([{last}])"]
        made.append({"Id": f"e{number}", "Expression": rng.choice(forms)})
    made = [{**one, "ReturnData": False} for one in made]
    return [*made, {"Id": "result", "Expression": rng.choice(["SUM([#])", "SUM([#])", "[#]"]).replace("#", made[-1]["Id"]), "Label": "${LABEL}" * size(600)}]


def metric_data():
    cloudwatch.get_metric_data(MetricDataQueries=queries(size(490) - 1), StartTime=time.time() - 60 * size(1440), EndTime=time.time())


def alarm():
    cloudwatch.put_metric_alarm(
        AlarmName="costly", Metrics=queries(size(17) - 1), EvaluationPeriods=size(180), Threshold=1, ComparisonOperator="GreaterThanThreshold"
    )


def event_pattern():
    test = rng.choice([{"wildcard": "*a" * size(20) + "b"}, {"suffix": {"equals-ignore-case": "b"}}, {"anything-but": {"prefix": "a"}}, 1])
    pattern = {"a": [test] * size(3500 // (len(json.dumps(test)) + 2))}
    count = size(60_000)
    detail = {"a": ["a" * (250_000 // count - 3)] * count}
    for _ in range(size(20) - 1):
        pattern, detail = {"n": pattern}, {"n": [detail]}
    event = {"id": "1", "account": "1" * 12, "source": "s", "time": "2026-01-01T00:00:00Z", "region": "r", "resources": [], "detail-type": "t"}
    events.test_event_pattern(EventPattern=json.dumps({"detail": pattern}), Event=json.dumps({**event, "detail": detail}))


def log_pattern():
    pattern = rng.choice([
        "[" + ", ".join(f"..., f{number}=a*" for number in range(size(60))) + ", last=b]",
        "[..., " + ", ".join(f"f{number}=*a*" for number in range(size(80))) + ", last=b]",
        "{" + " || ".join(["$.*[*].a = *b*"] * size(50)) + "}",
        "{" + "(" * (depth := size(500)) + "$.a = 1" + ")" * depth + "}",
        "%" + "a{1,30}" * size(100) + "b%",
        " ".join(f"?b{number}" for number in range(size(150))),
    ])
    message = rng.choice(["a " * size(8000), "a" * size(16_000), json.dumps({"k": [{"a": "a"}] * size(1000)})])
    logs.test_metric_filter(filterPattern=pattern, logEventMessages=[message] * size(50))


def policy_pattern():
    part = rng.choice(["*a", "a", "?", "${aws:username}"])
    resources = ["arn:aws:s3:::*" + part * size(2000 // len(part)) + "b"] * size(60)
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": resources}]}
    iam.simulate_custom_policy(
        PolicyInputList=[json.dumps(policy)],
        ActionNames=["s3:GetObject"] * size(100),
        ResourceArns=["arn:aws:s3:::" + "a" * size(2000)] * size(100),
        ContextEntries=[{"ContextKeyName": "aws:username", "ContextKeyValues": ["a" * size(2000)], "ContextKeyType": "string"}],
    )


def placement():
    term = f"task:group !~ '{rng.choice([f'(.*){{{size(300)}}}x', '.*' * size(100), 'web'])}'"
    expression = " and ".join([term] * size(min(60, 1900 // (len(term) + 5))))
    ecs.register_task_definition(
        family="costly",
        containerDefinitions=[{"name": "a", "image": "a", "memory": 8}],
        placementConstraints=[{"type": "memberOf", "expression": expression}] * size(10),
    )


def node_seconds():
    fields = Path(f"/proc/{NODE}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def on_node(call):
    before, is_answered = node_seconds(), True
    try:
        call()
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] < 500, error
        is_answered = False
    peak_kib = int(Path(f"/proc/{NODE}/status").read_text().partition("VmHWM:")[2].split()[0])
    return is_answered, node_seconds() - before, peak_kib >> 10, NODE_MIB


def compose_files():
    def items(form, most):
        return ",".join(form.replace("#", str(number)) for number in range(size(most)))

    members = [
        f"environment: [{items('LARGE', 3)},{items('V#=$LARGE', 5000)}]",
        f"env_file: [{items('more.env', 2000)}]",
        f"volumes: [{items('./a#:/a#', 5000)}]",
        f"ports: [{items('1-65535:1-65535', 5000)}]",
        f"labels: {{{items('k#: v', 5000)}}}",
        f"x-deep: {{? {'k' * size(100_000)} : [{items('{a}', 50_000)}]}}",
    ]
    service = f"x-service: &service {{image: app, {', '.join(rng.sample(members, size(2)))}}}"
    use = rng.choice(["*service", "{extends: first}", "{extends: {file: part.yaml, service: first}}"])
    part = f"{service}\nservices: {{first: *service}}\n"
    main = f"{service}\nservices: {{first: *service, {items('s#: ' + use, 99)}}}\n"
    return {
        "compose.yaml": rng.choice([main, f"include: [{items('part.yaml', 3000)}]\n"]),
        "part.yaml": part,
        ".env": f"LARGE={'x' * size(60_000)}\n",
        "more.env": items(rng.choice(["E#=$LARGE", "E#=1"]), 20_000).replace(",", "\n"),
    }


def compose():
    before = node_seconds()
    with tempfile.TemporaryDirectory() as directory:
        for name, text in compose_files().items():
            Path(directory, name).write_text(text)
        process = subprocess.Popen(
            [QUORATE, "up", "--dry-run", "--accept-risks", "-p", "costly"], cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        resource.prlimit(process.pid, resource.RLIMIT_CPU, (2 * SECONDS, 2 * SECONDS))
        _, status, used = os.wait4(process.pid, 0)
    code = os.waitstatus_to_exitcode(status)
    seconds = max(used.ru_utime + used.ru_stime, node_seconds() - before)
    return code == 0 if code in (0, 1, 2) else None, seconds, used.ru_maxrss >> 10, CLI_MIB


def main():
    global is_smallest
    ecs.create_cluster(clusterName="default")
    data = [{"MetricName": "load", "Dimensions": [{"Name": "n" * 200, "Value": f"{number:0200}"}], "Value": 1} for number in range(500)]
    cloudwatch.put_metric_data(Namespace="Costly", MetricData=[*data, {"MetricName": "load", "Value": 1}])
    kinds = {call.__name__: lambda call=call: on_node(call) for call in (metric_data, alarm, event_pattern, log_pattern, policy_pattern, placement)}
    faults = []
    for name, run in {**kinds, "compose": compose}.items():
        is_smallest = True
        assert any(run()[0] for _ in range(20)), f"{name}: even the smallest input is refused"
        is_smallest = False
        outcomes, worst = collections.Counter(), (0, 0)
        for number in range(int(os.environ.get("QUORATE_TEST_INPUTS", "12"))):
            is_answered, seconds, mib, cap_mib = run()
            outcomes[is_answered] += 1
            worst = (max(worst[0], seconds), max(worst[1], mib))
            if is_answered is None or seconds > SECONDS or mib > cap_mib:
                faults.append(f"{name} {number} of seed {SEED}: answered {is_answered}, {seconds:.1f} s, {mib} MiB")
        print(f"{name}: {outcomes[True]} answered, {outcomes[False]} refused, at most {worst[0]:.1f} s and {worst[1]} MiB", flush=True)
    assert not faults, faults


main()

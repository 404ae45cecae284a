// Prints COUNT random requests with policies, one JSON line each, and what iam-simulate decides.
// usage: policy_oracle.cjs SEED COUNT
/* global process, console */
const { runUnsafeSimulation } = require("@cloud-copilot/iam-simulate");

let state = Number(process.argv[2]) >>> 0;
function below(limit) {
  state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
  return Math.floor((state / 2 ** 32) * limit);
}
const pick = (items) => items[below(items.length)];
const several = (make, most) => Array.from({ length: 1 + below(most) }, make);

const account = "111111111111";
const ecs = `arn:aws:ecs:us-east-1:${account}`;
const actions = ["ecs:RunTask", "ecs:StopTask", "ecs:DescribeTasks", "ssm:GetParameter"];
const actionPatterns = [...actions, "*", "ecs:*", "ECS:run*", "ecs:*Task", "ecs:St?pTask", "ssm:Get*", "ecs:*Task?"];
const resources = [`${ecs}:cluster/web`, `${ecs}:cluster/Web`, `${ecs}:service/web/ann`, `${ecs}:task/db/1`, `${ecs}:task-definition/app:3`];
// No pattern has a wildcard for its resource type alone, as in `*/web`. AWS does not define it; Quorate matches it, and iam-simulate never does.
const resourcePatterns = [
  ...resources, "*", "*", "*", "arn:aws:ecs:*:*:*", `${ecs}:service/*b*`, `${ecs}:cluster/?eb`, `${ecs}:task-definition/app:*`,
  "arn:aws:ecs:us-*:*:service/*/${aws:username}", "arn:aws:ecs:*:222222222222:*", "arn:aws:ssm:*:*:*",
];
const comparisons = ["Equals", "NotEquals", "LessThan", "LessThanEquals", "GreaterThan", "GreaterThanEquals"];
const strings = ["StringEquals", "StringNotEquals", "StringEqualsIgnoreCase", "StringNotEqualsIgnoreCase", "StringLike", "StringNotLike"];
const times = ["2026-01-01T00:00:00Z", "2026-06-01T12:00:00Z", "2027-01-01T00:00:00Z"];
// For each key: the values of requests, the values of policies, and its operators.
const keys = {
  "aws:ResourceTag/team": [["ann", "Ann", "bob"], ["ann", "BOB", "a*", "?ob", "${aws:username}"], strings],
  "aws:TagKeys": [[["a"], ["a", "b"], ["b", "cc"]], ["a", "b", "c*"], strings],
  "ecs:cluster": [resources, [...resources, "arn:aws:ecs:*:*:cluster/*", `${ecs}:t*`], ["ArnEquals", "ArnLike", "ArnNotEquals", "ArnNotLike"]],
  "aws:EpochTime": [["1", "20", "300"], ["1", "20", "100"], comparisons.map((name) => `Numeric${name}`)],
  "aws:CurrentTime": [times, times, comparisons.map((name) => `Date${name}`)],
  "aws:SecureTransport": [["true", "false"], ["true", "false"], ["Bool"]],
  "aws:SourceIp": [["10.0.0.1", "10.0.1.9", "192.168.0.1"], ["10.0.0.0/24", "10.0.0.0/8", "192.168.0.1/32"], ["IpAddress", "NotIpAddress"]],
};

function condition() {
  const key = pick(Object.keys(keys));
  if (below(8) === 0) return ["Null", { [key]: pick(["true", "false"]) }];
  const [, values, operators] = keys[key];
  const operator = key === "aws:TagKeys" ? pick(["ForAllValues:", "ForAnyValue:"]) + pick(operators) : pick(operators) + pick(["", "", "IfExists"]);
  return [operator, { [key]: several(() => pick(values), 2) }];
}

function statement() {
  return {
    Effect: pick(["Allow", "Allow", "Deny"]),
    [pick(["Action", "Action", "Action", "NotAction"])]: several(() => pick(actionPatterns), 3),
    [pick(["Resource", "Resource", "Resource", "NotResource"])]: several(() => pick(resourcePatterns), 3),
    ...(below(4) > 0 && { Condition: Object.fromEntries(several(condition, 2)) }),
  };
}

for (let left = Number(process.argv[3]); left > 0; left--) {
  const policies = several(() => ({ Version: "2012-10-17", Statement: several(statement, 2) }), 2);
  const present = Object.entries(keys).filter(() => below(4) > 0);
  const context = { "aws:username": pick(["ann", "bob"]), ...Object.fromEntries(present.map(([key, [values]]) => [key, pick(values)])) };
  const [action, resource] = [pick(actions), pick(resources)];
  const request = { principal: `arn:aws:iam::${account}:user/ann`, action, resource: { resource, accountId: account }, contextVariables: context };
  const identityPolicies = policies.map((policy, name) => ({ name: `${name}`, policy }));
  const decision = runUnsafeSimulation({ request, identityPolicies, serviceControlPolicies: [], resourceControlPolicies: [] }, {});
  console.log(JSON.stringify({ policies, action, resource, keys: context, decision }));
}

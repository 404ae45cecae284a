//! Tests lists that resume at their pagination token without reading the earlier pages.

use super::*;

/// Pages of two give the same seven items as one page.
pub(crate) fn check(api: &mut TestApi, call: &str, mut input: Value) {
    let [service, operation, member, size, token] = Vec::from_iter(call.split(' '))[..] else {
        panic!("{call}")
    };
    let (whole, mut paged) = (
        api.call_service(service, operation, input.clone()).unwrap(),
        Vec::new(),
    );
    input[size] = 2.into();
    for _ in 0..4 {
        let page = api.call_service(service, operation, input.clone()).unwrap();
        paged.extend_from_slice(items(&page[member]));
        input[token] = page[token].clone();
    }
    assert_eq!((paged.len(), &input[token]), (7, &Value::Null), "{call}");
    assert_eq!(json!(paged), whole[member], "{call}");
}

#[test]
fn pages_of_secrets_policies_and_revisions_miss_and_repeat_nothing() {
    let mut api = TestApi::today();
    let document = json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "ecs:*", "Resource": "*"}});
    for name in ["g", "B", "a", "ab", "F", "c", "e"] {
        api.call_service("secretsmanager", "CreateSecret", json!({"Name": name}))
            .unwrap();
        api.call_service(
            "iam",
            "CreatePolicy",
            json!({"PolicyName": name, "PolicyDocument": document.to_string()}),
        )
        .unwrap();
        api.register(
            &json!({"family": "paged", "containerDefinitions": web()["containerDefinitions"]}),
        );
    }
    check(
        &mut api,
        "iam ListPolicies Policies MaxItems Marker",
        json!({"Scope": "Local"}),
    );
    for order in ["asc", "desc"] {
        check(
            &mut api,
            "secretsmanager ListSecrets SecretList MaxResults NextToken",
            json!({"SortOrder": order}),
        );
        check(
            &mut api,
            "ecs ListTaskDefinitions taskDefinitionArns maxResults nextToken",
            json!({"familyPrefix": "paged", "sort": order.to_uppercase()}),
        );
    }
}

//! Parameter Store through the registry, with every request and response checked against the model.

use serde_json::{Value, json};

use super::TestApi;

fn ok(api: &mut TestApi, operation: &str, input: Value) -> Value {
    api.call_service("ssm", operation, input).unwrap()
}

fn refused(api: &mut TestApi, operation: &str, input: Value) -> &'static str {
    api.call_service("ssm", operation, input)
        .unwrap_err()
        .kind()
        .name()
}

fn put(api: &mut TestApi, name: &str, value: &str) {
    ok(
        api,
        "PutParameter",
        json!({"Name": name, "Value": value, "Type": "SecureString", "Overwrite": true}),
    );
}

#[test]
fn a_version_is_selected_by_number_or_label() {
    let mut api = TestApi::new();
    put(&mut api, "/app/key", "hunter1");
    ok(
        &mut api,
        "LabelParameterVersion",
        json!({"Name": "/app/key", "Labels": ["stable"]}),
    );
    put(&mut api, "/app/key", "hunter2");
    let arn = "arn:aws:ssm:us-east-1:000000000000:parameter/app/key";
    let values = [arn, &format!("{arn}:1"), "/app/key:stable"]
        .map(|reference| api.secret(reference).unwrap());
    assert_eq!(values, ["hunter2", "hunter1", "hunter1"]);
    assert_eq!(
        refused(&mut api, "GetParameter", json!({"Name": "/app/key:3"})),
        "ParameterVersionNotFound"
    );
    let plain = ok(&mut api, "GetParameter", json!({"Name": "/app/key"}));
    assert!(
        !plain.to_string().contains("hunter"),
        "not decrypted unless asked"
    );
    assert!(!String::from_utf8_lossy(&api.snapshot()).contains("hunter"));
    let history = ok(
        &mut api,
        "GetParameterHistory",
        json!({"Name": "/app/key", "WithDecryption": true}),
    );
    assert_eq!(history["Parameters"][0]["Labels"], json!(["stable"]));
    ok(&mut api, "DeleteParameter", json!({"Name": "/app/key"}));
    assert_eq!(
        refused(&mut api, "GetParameter", json!({"Name": "/app/key:1"})),
        "ParameterNotFound"
    );
}

#[test]
fn a_path_lists_one_level_or_all() {
    let mut api = TestApi::new();
    for name in ["/app/a", "/app/db/b", "/apple", "plain"] {
        put(&mut api, name, "x");
    }
    let mut names = |operation: &str, request: Value| -> Vec<Value> {
        let found = ok(&mut api, operation, request);
        found["Parameters"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["Name"].clone())
            .collect()
    };
    assert_eq!(
        names("GetParametersByPath", json!({"Path": "/app"})),
        ["/app/a"]
    );
    assert_eq!(
        names(
            "GetParametersByPath",
            json!({"Path": "/app/", "Recursive": true})
        ),
        ["/app/a", "/app/db/b"]
    );
    assert_eq!(
        names("GetParametersByPath", json!({"Path": "/"})),
        ["/apple", "plain"]
    );
    let filter =
        json!({"ParameterFilters": [{"Key": "Name", "Option": "Equals", "Values": ["/app/a"]}]});
    assert_eq!(names("DescribeParameters", filter), ["/app/a"]);
    assert_eq!(
        names("GetParameters", json!({"Names": ["plain", "missing"]})),
        ["plain"]
    );
}

#[test]
fn bad_parameters_get_the_errors_of_parameter_store() {
    let mut api = TestApi::new();
    put(&mut api, "taken", "x");
    let cases = [
        (json!({"Name": "taken"}), "ParameterAlreadyExists"),
        (json!({"Name": "a/b"}), "ValidationException"),
        (json!({"Name": "/aws/x"}), "ValidationException"),
        (json!({"Value": "x".repeat(4097)}), "ValidationException"),
        (
            json!({"AllowedPattern": "\\d+"}),
            "ParameterPatternMismatchException",
        ),
        (
            json!({"AllowedPattern": "("}),
            "InvalidAllowedPatternException",
        ),
        (
            json!({"Policies": "[{\"Type\":\"Expiration\"}]"}),
            "UnsupportedFeatureException",
        ),
    ];
    for (change, code) in cases {
        let mut request = json!({"Name": "new", "Value": "x", "Type": "String"});
        request
            .as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        assert_eq!(refused(&mut api, "PutParameter", request), code, "{change}");
    }
}

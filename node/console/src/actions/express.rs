//! From an image to a URL: creates an Express service.

use maud::html;
use quorate_resources::elbv2::URL_TAG;
use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_responses::admin;
use serde_json::{Value, json};

use super::Outcome;
use super::form::{Form, count, number_field, text_field, value};
use crate::api::{ApiCall, Result, ecs, quorate};
use crate::context::Context;
use crate::ui::widgets::shell;

/// The port of the balancer under `quorate dev`, whose domain ends in `.localhost`.
const DEV_PORT: &str = "6578";
const RESERVED_MIB: u32 = 64;

pub(crate) fn create_call(cx: &Context, name: &str) -> ApiCall {
    let role = format!(
        "arn:aws:iam::{}:role/ecsInfrastructureRoleForExpressServices",
        cx.request.principal.split(':').nth(4).unwrap_or_default()
    );
    ecs(
        "CreateExpressGatewayService",
        json!({"cluster": cx.cluster, "serviceName": name, "infrastructureRoleArn": role, "healthCheckPath": "/"}),
    )
}

pub(super) async fn launch(cx: &Context) -> Result<Outcome> {
    let settings: admin::LoadBalancing = cx
        .send_if_allowed(quorate("DescribeLoadBalancing", json!({})))
        .await
        .unwrap_or_default();
    let is_dev = settings.domain.ends_with(".localhost");
    let [
        image,
        typed_name,
        typed_port,
        typed_count,
        variables,
        volume,
        host,
        outer,
        tls,
    ] = [
        ("image", ""),
        ("name", ""),
        ("container-port", "80"),
        ("count", "1"),
        ("env", ""),
        ("volume", ""),
        ("host", ""),
        ("port", if is_dev { DEV_PORT } else { "" }),
        ("tls", ""),
    ]
    .map(|(name, default)| value(cx, name, default));
    let of_image = image
        .rsplit('/')
        .next()
        .and_then(|it| it.split([':', '@']).next())
        .unwrap_or_default()
        .replace(['.', '_'], "-");
    let (name, lines, (tasks, problem)) = (
        if typed_name.is_empty() {
            &of_image
        } else {
            typed_name
        },
        Vec::from_iter(variables.lines().map(str::trim).filter(|it| !it.is_empty())),
        count(typed_count),
    );
    let (port, pairs) = (
        typed_port.parse::<u16>().ok(),
        lines
            .iter()
            .map(|it| it.split_once('='))
            .collect::<Option<Vec<_>>>(),
    );
    let problem = problem
        .or(port
            .is_none()
            .then_some("The port is a number up to 65535."))
        .or(pairs
            .is_none()
            .then_some("Each variable is a line NAME=VALUE."));
    let paths = Vec::from_iter(volume.split(',').map(str::trim).filter(|it| !it.is_empty()));
    let problem = problem.or(paths
        .iter()
        .any(|it| !it.starts_with('/'))
        .then_some("The data directory starts with /."));
    let fields = html! {
        (text_field("Image", "image", image, true, "One that the instances can pull, such as nginx:1.27."))
        (text_field("Port in the container", "container-port", typed_port, true, "Where it serves HTTP. It is also in $PORT."))
        (text_field("Name", "name", typed_name, false, "By default the image's."))
        label { span { "Variables" } textarea name="env" rows="3" spellcheck="false" placeholder="NAME=VALUE" { (variables) } }
        (text_field("Data directory", "volume", volume, false, "It is kept in a volume; all else is lost with a task. Name each VOLUME of the image, with commas between them."))
        details open[!host.is_empty() || !tls.is_empty()] { summary { "Address and number of tasks" } div.fields {
            (text_field("Host name", "host", host, false, "By default one below the load balancer's."))
            label { span { "Scheme" } select name="tls" { option value="" { "http" } option value="on" selected[!tls.is_empty()] { "https" } } }
            (text_field("Port in the URL", "port", outer, false, "By default 80 or 443."))
            (number_field("Tasks", typed_count, 1))
        } }
    };
    let mut flags = vec![
        ("--name", typed_name),
        ("--container-port", typed_port),
        ("--host", host),
        ("--port", outer),
        ("--count", if tasks == 1 { "" } else { typed_count }),
    ];
    flags.extend(paths.iter().map(|it| ("--volume", *it)));
    flags.extend(lines.iter().map(|it| ("--env", *it)));
    let command = shell(
        &cx.cluster,
        &[
            "quorate",
            "launch",
            if image.is_empty() { "IMAGE" } else { image },
            "--tls",
        ][..3 + usize::from(!tls.is_empty())],
        &flags,
    );
    let environment: Value = std::collections::BTreeMap::from_iter(
        [("PORT", typed_port)]
            .into_iter()
            .chain(pairs.unwrap_or_default()),
    )
    .iter()
    .map(|(name, value)| json!({"name": name, "value": value}))
    .collect();
    let names = (0..paths.len()).map(|index| {
        if index == 0 {
            format!("{name}_data")
        } else {
            format!("{name}_data{index}")
        }
    });
    let sticky =
        json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
    let container = json!({
        "name": "Main", "image": image, "memoryReservation": RESERVED_MIB, "environment": environment,
        "portMappings": [{"containerPort": port}], "dockerLabels": {REQUIRE_MOUNTS_LABEL: "true"},
        "mountPoints": Vec::from_iter(names.clone().zip(&paths).map(|(name, path)| json!({"sourceVolume": name, "containerPath": path}))),
    });
    let definition = json!({
        "family": format!("{}-{name}", cx.cluster), "networkMode": if is_dev { "bridge" } else { "awsvpc" }, "containerDefinitions": [container],
        "volumes": Vec::from_iter(names.map(|name| json!({"name": name, "dockerVolumeConfiguration": sticky}))),
    });
    let (mut call, url) = (
        create_call(cx, name),
        format!(
            "{}://{host}:{outer}",
            if tls.is_empty() { "http" } else { "https" }
        ),
    );
    (call.input["tags"], call.input["scalingTarget"]) = (
        json!([{"key": URL_TAG, "value": url.trim_end_matches(':')}]),
        json!({"minTaskCount": tasks, "maxTaskCount": tasks}),
    );
    let submit = async {
        create(cx, definition, call)
            .await
            .map(|()| Outcome::Redirect(cx.url(&["services", name]).with("done", "create")))
    };
    Form::new(
        "services",
        "Launch an image".to_owned(),
        "Launch",
        cx.url(&["services"]),
    )
    .fields(fields)
    .command(command)
    .problem(problem)
    .run(cx, &[create_call(cx, "*")], submit)
    .await
}

async fn create(cx: &Context, definition: Value, mut call: ApiCall) -> Result<()> {
    let arn = cx
        .send::<quorate_responses::ecs::DescribeTaskDefinitionResponse>(ecs(
            "RegisterTaskDefinition",
            definition,
        ))
        .await?
        .task_definition
        .task_definition_arn;
    call.input["taskDefinitionArn"] = json!(arn);
    let created = cx.execute(call).await;
    if created.as_ref().is_err_and(|it| !it.is_unavailable()) {
        let _ = cx
            .execute(ecs(
                "DeregisterTaskDefinition",
                json!({"taskDefinition": arn}),
            ))
            .await;
    }
    created.map(drop)
}

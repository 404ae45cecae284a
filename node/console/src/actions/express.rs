//! The "Launch an image" form. It creates an ECS Express service, which runs an image behind a URL.

use maud::{Markup, html};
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

/// The fields of the launch form, as the user typed them.
struct LaunchInput<'a> {
    image: &'a str,
    name: &'a str,
    container_port: &'a str,
    count: &'a str,
    variables: &'a str,
    volume: &'a str,
    host: &'a str,
    url_port: &'a str,
    tls: &'a str,
}

impl<'a> LaunchInput<'a> {
    fn read(cx: &'a Context, is_dev: bool) -> Self {
        Self {
            image: value(cx, "image", ""),
            name: value(cx, "name", ""),
            container_port: value(cx, "container-port", "80"),
            count: value(cx, "count", "1"),
            variables: value(cx, "env", ""),
            volume: value(cx, "volume", ""),
            host: value(cx, "host", ""),
            url_port: value(cx, "port", if is_dev { DEV_PORT } else { "" }),
            tls: value(cx, "tls", ""),
        }
    }

    /// The typed name, or by default the name of the image.
    fn service_name(&self) -> String {
        if !self.name.is_empty() {
            return self.name.to_owned();
        }
        self.image
            .rsplit('/')
            .next()
            .and_then(|it| it.split([':', '@']).next())
            .unwrap_or_default()
            .replace(['.', '_'], "-")
    }

    fn fields(&self) -> Markup {
        html! {
            (text_field("Image", "image", self.image, true, "An image that the instances can pull, such as nginx:1.27."))
            (text_field("Port in the container", "container-port", self.container_port, true, "The port on which the container serves HTTP. The container gets it as $PORT."))
            (text_field("Name", "name", self.name, false, "Defaults to the name of the image."))
            label { span { "Variables" } textarea name="env" rows="3" spellcheck="false" placeholder="NAME=VALUE" { (self.variables) } }
            (text_field("Data directory", "volume", self.volume, false, "This directory is kept in a volume. All other files are lost when a task stops. List each VOLUME of the image, separated by commas."))
            details open[!self.host.is_empty() || !self.tls.is_empty()] { summary { "Address and number of tasks" } div.fields {
                (text_field("Host name", "host", self.host, false, "Defaults to a subdomain of the load balancer."))
                label { span { "Scheme" } select name="tls" { option value="" { "http" } option value="on" selected[!self.tls.is_empty()] { "https" } } }
                (text_field("Port in the URL", "port", self.url_port, false, "By default 80 or 443."))
                (number_field("Tasks", self.count, 1))
            } }
        }
    }

    /// The equivalent `quorate launch` command.
    fn command(&self, cx: &Context, tasks: u32, paths: &[&str], lines: &[&str]) -> String {
        let mut flags = vec![
            ("--name", self.name),
            ("--container-port", self.container_port),
            ("--host", self.host),
            ("--port", self.url_port),
            ("--count", if tasks == 1 { "" } else { self.count }),
        ];
        flags.extend(paths.iter().map(|it| ("--volume", *it)));
        flags.extend(lines.iter().map(|it| ("--env", *it)));
        shell(
            &cx.cluster,
            &[
                "quorate",
                "launch",
                if self.image.is_empty() {
                    "IMAGE"
                } else {
                    self.image
                },
                "--tls",
            ][..3 + usize::from(!self.tls.is_empty())],
            &flags,
        )
    }

    fn task_definition(
        &self,
        cx: &Context,
        port: Option<u16>,
        pairs: Vec<(&str, &str)>,
        paths: &[&str],
        is_dev: bool,
    ) -> Value {
        let name = self.service_name();
        let environment: Value = std::collections::BTreeMap::from_iter(
            [("PORT", self.container_port)].into_iter().chain(pairs),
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
            "name": "Main", "image": self.image, "memoryReservation": RESERVED_MIB, "environment": environment,
            "portMappings": [{"containerPort": port}], "dockerLabels": {REQUIRE_MOUNTS_LABEL: "true"},
            "mountPoints": Vec::from_iter(names.clone().zip(paths).map(|(name, path)| json!({"sourceVolume": name, "containerPath": path}))),
        });
        json!({
            "family": format!("{}-{name}", cx.cluster), "networkMode": if is_dev { "bridge" } else { "awsvpc" }, "containerDefinitions": [container],
            "volumes": Vec::from_iter(names.map(|name| json!({"name": name, "dockerVolumeConfiguration": sticky}))),
        })
    }
}

pub(super) async fn launch(cx: &Context) -> Result<Outcome> {
    let settings: admin::LoadBalancing = cx
        .send_if_allowed(quorate("DescribeLoadBalancing", json!({})))
        .await
        .unwrap_or_default();
    let is_dev = settings.domain.ends_with(".localhost");
    let input = LaunchInput::read(cx, is_dev);
    let name = input.service_name();
    let lines = trimmed(input.variables.lines());
    let (tasks, problem) = count(input.count);
    let port = input.container_port.parse::<u16>().ok();
    let pairs: Option<Vec<_>> = lines.iter().map(|it| it.split_once('=')).collect();
    let problem = problem
        .or(port
            .is_none()
            .then_some("The port must be a number up to 65535."))
        .or(pairs
            .is_none()
            .then_some("Write each variable on its own line, as NAME=VALUE."));
    let paths = trimmed(input.volume.split(','));
    let problem = problem.or(paths
        .iter()
        .any(|it| !it.starts_with('/'))
        .then_some("The data directory must be an absolute path, such as /data."));
    let fields = input.fields();
    let command = input.command(cx, tasks, &paths, &lines);
    let definition = input.task_definition(cx, port, pairs.unwrap_or_default(), &paths, is_dev);
    let mut call = create_call(cx, &name);
    let scheme = if input.tls.is_empty() {
        "http"
    } else {
        "https"
    };
    let url = format!("{scheme}://{}:{}", input.host, input.url_port);
    (call.input["tags"], call.input["scalingTarget"]) = (
        json!([{"key": URL_TAG, "value": url.trim_end_matches(':')}]),
        json!({"minTaskCount": tasks, "maxTaskCount": tasks}),
    );
    let submit = async {
        create(cx, definition, call).await.map(|()| {
            Outcome::Redirect(cx.url(&["services", name.as_str()]).with("done", "create"))
        })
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

/// Trims each part and drops the empty parts.
fn trimmed<'a>(parts: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    parts.map(str::trim).filter(|it| !it.is_empty()).collect()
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

//! The "Launch an image" form. It creates an ECS Express service, which runs an image behind a URL.

use maud::{Markup, html};
use quorate_operations::Request as _;
use quorate_operations::admin;

use super::Outcome;
use super::form::{Form, count, number_field, text_field, value};
use crate::api::Result;
use crate::context::Context;
use crate::ui::widgets::shell;

pub(crate) fn create_call(cx: &Context, name: &str) -> admin::LaunchService {
    admin::LaunchService(admin::LaunchRequest {
        cluster: Some(cx.cluster.clone()),
        service: name.to_owned(),
        ..Default::default()
    })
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
    fn read(cx: &'a Context) -> Self {
        Self {
            image: value(cx, "image", ""),
            name: value(cx, "name", ""),
            container_port: value(cx, "container-port", "80"),
            count: value(cx, "count", "1"),
            variables: value(cx, "env", ""),
            volume: value(cx, "volume", ""),
            host: value(cx, "host", ""),
            url_port: value(cx, "port", ""),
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
                (text_field("Port in the URL", "port", self.url_port, false, "By default 80 or 443, and 6578 or 6579 under quorate dev."))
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
}

pub(super) async fn launch(cx: &Context) -> Result<Outcome> {
    let settings: admin::LoadBalancing = cx
        .send_if_allowed(admin::DescribeLoadBalancing)
        .await
        .unwrap_or_default();
    let is_dev = settings.domain.ends_with(".localhost");
    let input = LaunchInput::read(cx);
    let name = input.service_name();
    let lines = trimmed(input.variables.lines());
    let (tasks, problem) = count(input.count);
    let port = input.container_port.parse::<u16>().ok();
    let url_port = input.url_port.parse::<u16>().ok();
    let has_ports = port.is_some() && (url_port.is_some() || input.url_port.is_empty());
    let pairs: Option<Vec<_>> = lines.iter().map(|it| it.split_once('=')).collect();
    let problem = problem
        .or((!has_ports).then_some("The port must be a number up to 65535."))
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
    let variables = pairs.into_iter().flatten();
    let request = admin::LaunchRequest {
        cluster: Some(cx.cluster.clone()),
        service: name.clone(),
        image: input.image.to_owned(),
        container_port: port.unwrap_or_default(),
        environment: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        volumes: paths.into_iter().map(str::to_owned).collect(),
        count: Some(tasks),
        host: Some(input.host.to_owned()),
        port: url_port,
        tls: Some(!input.tls.is_empty()),
        is_dev,
        must_be_new: true,
        ..Default::default()
    };
    let submit = async {
        cx.send(admin::LaunchService(request))
            .await
            .map(|_| Outcome::Redirect(cx.url(&["services", name.as_str()]).with("done", "create")))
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
    .run(cx, &[create_call(cx, "*").to_call()], submit)
    .await
}

/// Trims each part and drops the empty parts.
fn trimmed<'a>(parts: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    parts.map(str::trim).filter(|it| !it.is_empty()).collect()
}

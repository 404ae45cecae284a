//! Generates the configuration of a FireLens log router, for Fluent Bit or Fluentd. Does no I/O.

use std::collections::BTreeMap;

use crate::runtime::options::Firelens;
use crate::runtime::{ContainerSpec, NetworkMode};

/// Where the router listens for Docker's `fluentd` log driver.
pub(crate) const SOCKET_DIRECTORY: &str = "/var/run";
pub(crate) const SOCKET_NAME: &str = "fluent.sock";
/// Where the router listens for applications that send logs themselves.
pub(crate) const FORWARD_PORT: &str = "24224";
/// The option that sizes the log driver's buffer. It is not passed to the output plugin.
pub(crate) const BUFFER_LIMIT: &str = "log-driver-buffer-limit";

/// The options of each routed container, with the values of its `secretOptions`.
pub(crate) type Outputs = BTreeMap<String, BTreeMap<String, String>>;

/// The two configuration languages.
#[derive(Clone, Copy, PartialEq)]
enum Dialect {
    FluentBit,
    Fluentd,
}

impl Dialect {
    fn of(firelens: &Firelens) -> Self {
        if firelens.configuration.r#type == "fluentd" {
            Self::Fluentd
        } else {
            Self::FluentBit
        }
    }

    fn pick<T>(self, fluent_bit: T, fluentd: T) -> T {
        if self == Self::FluentBit {
            fluent_bit
        } else {
            fluentd
        }
    }
}

/// Where the router's image reads its configuration, and where a file from S3 is put beside it.
pub(crate) fn paths(firelens: &Firelens) -> (&'static str, &'static str) {
    Dialect::of(firelens).pick(
        (
            "/fluent-bit/etc/fluent-bit.conf",
            "/fluent-bit/etc/external.conf",
        ),
        ("/fluentd/etc/fluent.conf", "/fluentd/etc/external.conf"),
    )
}

/// The configuration file. `router` is the router's own container.
pub(crate) fn configuration(
    firelens: &Firelens,
    router: &ContainerSpec,
    outputs: &Outputs,
) -> Result<String, String> {
    let dialect = Dialect::of(firelens);
    let options = &firelens.configuration.options;
    let mut texts = outputs.values().chain([options]).flatten();
    if let Some((name, _)) = texts
        .find(|(name, value)| name.contains(char::is_control) || value.contains(char::is_control))
    {
        return Err(format!(
            "the log option {name:?} contains a line break or another control character"
        ));
    }
    let mut text = inputs(dialect, &router.network);
    for (container, options) in outputs {
        text += &pattern_filters(dialect, container, options);
    }
    if options
        .get("enable-ecs-log-metadata")
        .is_none_or(|value| value != "false")
    {
        text += &metadata_filter(dialect, router);
    }
    let included = match options.get("config-file-type").map(String::as_str) {
        Some("s3") => Some(paths(firelens).1),
        Some(_) => options.get("config-file-value").map(String::as_str),
        None => None,
    };
    if let Some(path) = included {
        text += &format!("{} {path}\n\n", dialect.pick("@INCLUDE", "@include"));
    }
    for (container, options) in outputs {
        text += &output(dialect, container, options)?;
    }
    Ok(text)
}

fn lines<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    pairs
        .into_iter()
        .map(|(name, value)| ["    ", name, " ", value, "\n"].concat())
        .collect()
}

fn inputs(dialect: Dialect, network: &NetworkMode) -> String {
    let socket = format!("{SOCKET_DIRECTORY}/{SOCKET_NAME}");
    let mut text = dialect.pick(
        format!(
            "[INPUT]\n{}\n",
            lines([("Name", "forward"), ("unix_path", &socket)])
        ),
        format!(
            "<source>\n{}</source>\n\n",
            lines([("@type", "unix"), ("path", &socket)])
        ),
    );
    let address = match network {
        NetworkMode::Bridge => "0.0.0.0",
        NetworkMode::Awsvpc(_) => "127.0.0.1",
        NetworkMode::Host | NetworkMode::None => return text,
    };
    text += &dialect.pick(
        format!(
            "[INPUT]\n{}\n",
            lines([
                ("Name", "forward"),
                ("Listen", address),
                ("Port", FORWARD_PORT)
            ])
        ),
        format!(
            "<source>\n{}</source>\n\n",
            lines([
                ("@type", "forward"),
                ("bind", address),
                ("port", FORWARD_PORT)
            ])
        ),
    );
    // The health check that AWS documents for its Fluent Bit image writes to this port.
    if dialect == Dialect::FluentBit {
        let tag = "firelens-healthcheck";
        text += &format!(
            "[INPUT]\n{}\n[OUTPUT]\n{}\n",
            lines([
                ("Name", "tcp"),
                ("Tag", tag),
                ("Listen", "127.0.0.1"),
                ("Port", "8877")
            ]),
            lines([("Name", "null"), ("Match", tag)])
        );
    }
    text
}

fn tag_pattern(dialect: Dialect, container: &str) -> String {
    format!("{container}-firelens{}", dialect.pick("*", "**"))
}

fn pattern_filters(
    dialect: Dialect,
    container: &str,
    options: &BTreeMap<String, String>,
) -> String {
    let tag = tag_pattern(dialect, container);
    let kinds = [
        ("include-pattern", "Regex", "regexp"),
        ("exclude-pattern", "Exclude", "exclude"),
    ];
    let filters = kinds.into_iter().filter_map(|(option, fluent_bit, fluentd)| {
        let pattern = options.get(option)?;
        Some(dialect.pick(
            format!("[FILTER]\n{}\n", lines([("Name", "grep"), ("Match", &tag), (fluent_bit, &format!("log {pattern}"))])),
            format!("<filter {tag}>\n    @type grep\n    <{fluentd}>\n{}    </{fluentd}>\n</filter>\n\n", lines([("key", "log"), ("pattern", pattern)])),
        ))
    });
    filters.collect()
}

fn metadata_filter(dialect: Dialect, router: &ContainerSpec) -> String {
    let tag = &router.tag;
    let definition = format!("{}:{}", tag.family, tag.revision);
    let cluster = tag.cluster_arn.rsplit('/').next().unwrap_or_default();
    let fields = [
        ("ecs_cluster", cluster),
        ("ecs_task_arn", &tag.task_arn),
        ("ecs_task_definition", &definition),
    ];
    let records = fields
        .map(|(name, value)| format!("    Record {name} {value}\n"))
        .concat();
    dialect.pick(
        format!("[FILTER]\n{}{records}\n", lines([("Name", "record_modifier"), ("Match", "*")])),
        format!("<filter **>\n    @type record_transformer\n    <record>\n{}    </record>\n</filter>\n\n", lines(fields)),
    )
}

/// The output section for `container`. It is empty if the container has no options, because the included file then defines the output.
fn output(
    dialect: Dialect,
    container: &str,
    options: &BTreeMap<String, String>,
) -> Result<String, String> {
    let plugin_key = dialect.pick("Name", "@type");
    let own = [BUFFER_LIMIT, "include-pattern", "exclude-pattern"];
    let pairs = options
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| !own.contains(name));
    let (plugin, others): (Vec<_>, Vec<_>) =
        pairs.partition(|(name, _)| name.eq_ignore_ascii_case(plugin_key));
    match (plugin.is_empty(), others.is_empty()) {
        (true, true) => return Ok(String::new()),
        (true, false) => {
            return Err(format!(
                "the log options of container {container} lack {plugin_key}, which names the output plugin"
            ));
        }
        _ => {}
    }
    let (tag, plugin, others) = (
        tag_pattern(dialect, container),
        lines(plugin),
        lines(others),
    );
    Ok(dialect.pick(
        format!("[OUTPUT]\n{plugin}    Match {tag}\n{others}\n"),
        format!("<match {tag}>\n{plugin}{others}</match>\n\n"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::gpus::tests::asking;

    fn generated(kind: &str, options: &[(&str, &str)]) -> Result<String, String> {
        let mut firelens = Firelens::default();
        firelens.configuration.r#type = kind.to_owned();
        let options = options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        configuration(
            &firelens,
            &asking("a", 0),
            &[("app".to_owned(), options.collect())].into(),
        )
    }

    #[test]
    fn each_container_gets_its_filters_and_its_output() {
        let text = generated(
            "fluentbit",
            &[
                ("Name", "loki"),
                ("host", "logs"),
                ("exclude-pattern", "^ping"),
            ],
        )
        .unwrap();
        assert!(
            text.contains("    Match app-firelens*\n    Exclude log ^ping\n"),
            "{text}"
        );
        assert!(
            text.ends_with("[OUTPUT]\n    Name loki\n    Match app-firelens*\n    host logs\n\n"),
            "{text}"
        );
        let text = generated("fluentd", &[("@type", "stdout")]).unwrap();
        assert!(
            text.starts_with("<source>\n    @type unix\n    path /var/run/fluent.sock\n"),
            "{text}"
        );
        assert!(
            text.ends_with("<match app-firelens**>\n    @type stdout\n</match>\n\n"),
            "{text}"
        );
    }

    #[test]
    fn an_option_cannot_add_a_section() {
        assert!(
            generated("fluentbit", &[("Name", "null\n[INPUT]")])
                .unwrap_err()
                .contains("line break")
        );
        assert!(
            generated("fluentbit", &[("host", "logs")])
                .unwrap_err()
                .contains("lack Name")
        );
    }
}

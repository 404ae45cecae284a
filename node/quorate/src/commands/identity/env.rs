//! `quorate env`: the variables that point AWS tools at a `quorate dev`, for the shell, as JSON, or as a Terraform provider block.

use clap::{Args, ValueEnum};
use quorate_services::ENDPOINT_NAMES;
use serde_json::{Map, Value};

use crate::dev::defaults;
use crate::failure::Failure;
use crate::render::print;

/// The arguments of `quorate env`.
#[derive(Args, Debug)]
pub(crate) struct EnvArgs {
    /// Syntax of the output. auto chooses by the SHELL variable
    #[arg(long, value_enum, default_value_t)]
    shell: Shell,
    /// Print a provider block for Terraform and OpenTofu instead. The block points to `quorate dev` unless you give --endpoint
    #[arg(long, conflicts_with = "shell")]
    terraform: bool,
    /// Number of the `quorate dev` node to use as the endpoint
    #[arg(long, value_name = "K", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=99))]
    node: u16,
    /// The --base-port that `quorate dev` was given
    #[arg(long, value_name = "PORT", default_value_t = defaults::BASE_PORT)]
    base_port: u16,
    /// API address to use instead of a `quorate dev` node
    #[arg(long, value_name = "URL", conflicts_with_all = ["node", "base_port"])]
    endpoint: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Shell {
    #[default]
    Auto,
    Sh,
    Fish,
    Json,
}

pub(crate) fn run(args: &EnvArgs) -> Result<(), Failure> {
    let endpoint = args
        .endpoint
        .clone()
        .unwrap_or_else(|| defaults::endpoint(args.base_port, args.node));
    let secret = crate::dev::key::read_or_create;
    if args.terraform {
        let secret = args.endpoint.is_none().then(secret).transpose()?;
        return print(&provider_block(&endpoint, secret.as_deref()));
    }
    let shell = match args.shell {
        Shell::Auto if std::env::var("SHELL").is_ok_and(|shell| shell.ends_with("/fish")) => {
            Shell::Fish
        }
        Shell::Auto => Shell::Sh,
        chosen => chosen,
    };
    let mut variables = variables(&endpoint, secret()?);
    if args.endpoint.is_none() {
        let nodes = (1..=args.node.max(defaults::NODES))
            .map(|node| defaults::endpoint(args.base_port, node));
        variables.push((
            "QUORATE_ENDPOINTS".to_owned(),
            nodes.collect::<Vec<_>>().join(","),
        ));
    }
    print(&rendered(shell, &variables))
}

/// Renders the Terraform provider block. It includes keys only for `quorate dev`; other clusters' keys come from the environment.
fn provider_block(endpoint: &str, dev_secret: Option<&str>) -> String {
    let keys = dev_secret.map(|secret| {
        [
            ("access_key", defaults::ACCESS_KEY_ID),
            ("secret_key", secret),
        ]
    });
    let settings = [("region", defaults::REGION)]
        .into_iter()
        .chain(keys.into_iter().flatten());
    let settings: Vec<String> = settings
        .map(|(name, value)| {
            format!(
                "  {name:<23} = \"{value}\"
"
            )
        })
        .collect();
    let quoted = Value::from(endpoint)
        .to_string()
        .replace("${", "$${")
        .replace("%{", "%%{");
    let endpoints = ENDPOINT_NAMES.map(|(_, name)| {
        format!(
            "    {name:<16} = {quoted}
"
        )
    });
    format!(
        "provider \"aws\" {{
{}  skip_metadata_api_check = true

  endpoints {{
{}  }}
}}
",
        settings.concat(),
        endpoints.concat()
    )
}

/// Sets an endpoint for each service that Quorate implements. The general `AWS_ENDPOINT_URL` would also redirect the user's S3 calls.
fn variables(endpoint: &str, secret: String) -> Vec<(String, String)> {
    let endpoints =
        ENDPOINT_NAMES.map(|(name, _)| (format!("AWS_ENDPOINT_URL_{name}"), endpoint.to_owned()));
    let others = [
        // Otherwise clients send DiscoverInstances to `data-HOST`.
        ("AWS_DISABLE_HOST_PREFIX_INJECTION", "true".to_owned()),
        ("AWS_ACCESS_KEY_ID", defaults::ACCESS_KEY_ID.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", secret),
        ("AWS_REGION", defaults::REGION.to_owned()),
        ("AWS_DEFAULT_REGION", defaults::REGION.to_owned()),
    ];
    endpoints
        .into_iter()
        .chain(others.map(|(name, value)| (name.to_owned(), value)))
        .collect()
}

fn rendered(shell: Shell, variables: &[(String, String)]) -> String {
    let lines = |line: fn(&str, &str) -> String| {
        variables
            .iter()
            .map(|(name, value)| line(name, value))
            .collect()
    };
    match shell {
        Shell::Auto | Shell::Sh => {
            lines(|name, value| format!("export {name}='{}'\n", value.replace('\'', r"'\''")))
        }
        Shell::Fish => lines(|name, value| {
            let quoted = value.replace('\\', r"\\").replace('\'', r"\'");
            format!("set -gx {name} '{quoted}';\n")
        }),
        Shell::Json => {
            let object: Map<String, Value> = variables
                .iter()
                .map(|(name, value)| (name.clone(), value.clone().into()))
                .collect();
            format!("{:#}\n", Value::Object(object))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shell_gets_its_own_syntax() {
        let variables = [("AWS_REGION".to_owned(), "it's".to_owned())];
        assert_eq!(
            rendered(Shell::Sh, &variables),
            "export AWS_REGION='it'\\''s'\n"
        );
        assert_eq!(
            rendered(Shell::Fish, &variables),
            "set -gx AWS_REGION 'it\\'s';\n"
        );
        assert_eq!(
            rendered(Shell::Json, &variables),
            "{\n  \"AWS_REGION\": \"it's\"\n}\n"
        );
    }

    #[test]
    fn every_service_has_a_variable_and_no_other_service_is_concerned() {
        let (variables, services) = (
            variables("http://127.0.0.1:6570", String::new()),
            quorate_services::Service::all(),
        );
        assert!(variables.iter().all(|(name, _)| name != "AWS_ENDPOINT_URL"));
        assert_eq!(
            ENDPOINT_NAMES.len(),
            services
                .filter(|one| *one != quorate_services::Service::Quorate)
                .count()
        );
    }
}

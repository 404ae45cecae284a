//! Generates the manual's command reference and settings reference from the help texts. The tests fail if a page is out of date.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use clap::{Arg, Args as _, Command, CommandFactory as _};

use crate::commands::ClientArgs;
use crate::commands::daemons::{agent, server};
use crate::settings::Role;

const UPDATE: &str = "UPDATE_OPERATIONS=1 tests/run -E 'test(reference::)'";
const OPTIONS_HEADER: &str = "\n| Argument | Meaning |\n| --- | --- |\n";

/// Escapes the characters that Markdown would interpret outside code spans.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        if !is_code && "<*".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Formats a help text. A paragraph of several lines is a list or an example, and keeps its layout.
fn paragraphs(text: &str) -> String {
    let format = |paragraph: &str| {
        if paragraph.contains('\n') {
            format!("\n```text\n{paragraph}\n```\n")
        } else {
            format!("\n{}.\n", escape(paragraph).trim_end_matches('.'))
        }
    };
    text.trim().split("\n\n").map(format).collect()
}

fn row(cells: &[String]) -> String {
    let cells = Vec::from_iter(
        cells
            .iter()
            .map(|it| it.replace('|', "\\|").replace('\n', " ")),
    );
    format!("| {} |\n", cells.join(" | "))
}

/// The help of an argument, with its possible values, its default and its environment variable.
fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = escape(&help.map(ToString::to_string).unwrap_or_default());
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let names = Vec::from_iter(
            values
                .iter()
                .filter(|it| !it.is_hide_set())
                .map(|it| format!("`{}`", it.get_name())),
        );
        if !names.is_empty() {
            text += &format!(" [values: {}]", names.join(", "));
        }
        for default in argument.get_default_values() {
            text += &format!(" [default: {}]", escape(&default.to_string_lossy()));
        }
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" [env: {}]", variable.display());
    }
    text
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|it| !it.is_hide_set() && it.get_id() != "help")
}

fn option_rows(command: &Command) -> Vec<String> {
    let option_row = |argument: &Arg| {
        let short = argument.get_short().map(|it| format!("`-{it}`, "));
        row(&[
            format!("{}`{argument}`", short.unwrap_or_default()),
            meaning(argument),
        ])
    };
    arguments(command).map(option_row).collect()
}

/// The sections of all subcommands of `parent`, without the rows of the `common` options.
fn sections(parent: &Command, level: usize, common: &[String]) -> String {
    let mut commands = Vec::from_iter(
        parent
            .get_subcommands()
            .filter(|it| !it.is_hide_set() && it.get_name() != "help"),
    );
    commands.sort_by_key(|it| it.get_name());
    let mut page = String::new();
    for command in commands {
        let name = command.get_bin_name().unwrap();
        page += &format!("\n{} {name}\n", "#".repeat(level));
        page += &paragraphs(
            &command
                .get_long_about()
                .or(command.get_about())
                .unwrap()
                .to_string(),
        );
        page += &format!("\n```text\n{}\n```\n", command.clone().render_usage());
        let mut rows = option_rows(command);
        rows.retain(|it| !common.contains(it));
        if ["quorate server", "quorate init", "quorate agent"].contains(&name) {
            page += "\n[Settings](settings.md) lists the options.\n";
        } else if !rows.is_empty() {
            page += &(OPTIONS_HEADER.to_owned() + &rows.concat());
        }
        if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
            page += &paragraphs(&notes.to_string());
        }
        page += &sections(command, level + 1, common);
    }
    page
}

fn settings_table(command: &Command, role: &Role) -> String {
    let mut table = "| Setting | Flag | Meaning |\n| --- | --- | --- |\n".to_owned();
    for argument in arguments(command).filter(|it| it.get_id() != "config") {
        let long = argument.get_long().unwrap();
        let flag = format!("--{long}");
        let key = role.keys.iter().find(|key| key.flag == Some(&flag));
        let name = key.map_or(long, |key| key.name);
        table += &row(&[
            format!("`{name}`"),
            format!("`{argument}`"),
            meaning(argument),
        ]);
    }
    table
}

fn built(mut command: Command) -> Command {
    command.build();
    command
}

fn assert_current(name: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/reference")
        .join(name);
    let page = format!("{page}\n<!-- Generated from the help texts by: {UPDATE} -->\n");
    if std::env::var_os("UPDATE_OPERATIONS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|stored| stored == page),
        "{name} is out of date. Run: {UPDATE}"
    );
}

#[test]
fn the_command_reference_is_current() {
    let common = option_rows(&built(ClientArgs::augment_args(Command::new("common"))));
    let page = format!(
        "# Commands\n\nThis page lists every `quorate` command, in alphabetical order. [The CLI](cli.md) explains connections, output and exit codes.\n\n\
         ## Common options\n\nThe commands that call a running control plane accept these options.\n{OPTIONS_HEADER}{}{}",
        common.concat(),
        sections(&built(crate::Cli::command()), 2, &common)
    );
    assert!(
        !page.contains("|  |") && !page.contains("|  ["),
        "an argument has no help text: {:?}",
        Vec::from_iter(page.lines().filter(|it| it.contains("` |  ")))
    );
    assert_current("commands.md", &page);
}

#[test]
fn the_settings_reference_is_current() {
    let cli = built(crate::Cli::command());
    let page = format!(
        "# Settings\n\nThis page lists the settings of nodes and agents. You can give each setting as a flag, as an environment variable or in a TOML file.\n\
         [Configuration](configuration.md) explains those three forms. It also describes the settings that have no flag.\n\n\
         ## Node settings\n\nThese settings apply to `quorate server`, to `quorate init`, and to `quorate join` with a node token.\n\n{}\n\
         ## Agent settings\n\nThese settings apply to `quorate agent`, and to `quorate join` with an agent token.\n\n{}",
        settings_table(cli.find_subcommand("server").unwrap(), &server::ROLE),
        settings_table(cli.find_subcommand("agent").unwrap(), &agent::ROLE),
    );
    assert_current("settings.md", &page);
}
